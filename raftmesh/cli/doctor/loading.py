"""Recommends loading destinations on demand where that saves much memory (ADR 118)."""

from __future__ import annotations

from collections.abc import Iterator

from raftmesh.cli.doctor.results import CheckResult
from raftmesh.cli.output import pluralize
from raftmesh.client.client import Client

SAVED_MB_MIN = 10  # for each proxy: about as much as one needs that has few destinations


def of_meshes(client: Client, mesh: str) -> Iterator[CheckResult]:
    """Yield a warning for each large mesh whose proxies load all of it. mesh: "" for all. Raises CommandError."""
    for each in client.call("GET", "/loading", missing_ok=True).body.get("items", ()):
        if mesh in ("", each["mesh"]) and each["proxies"] and each["savedMb"] >= SAVED_MB_MIN:
            proxies = pluralize(each["proxies"], "proxy", "proxies")
            message = (
                f"all {each['destinations']:,} destinations are loaded by {proxies}; set "
                f"`networking.outbound.loading: OnDemand` in the Mesh to save roughly {each['savedMb']:,} MB in each, "
                f"{each['savedMb'] * each['proxies']:,} MB in all; see `raftmesh docs on-demand`"
            )
            yield CheckResult(each["mesh"], "loads-all", "warning", message)
