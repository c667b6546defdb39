"""The rollout by which zones return to the CA of a restored Global, for `raftmesh zone confirm` (ADR 69).

Global lacks the CA that the zones use, so they report its certificate. The record of the rollout is the only
resource that changes on Global: the zones get the CA itself when their held differences are released, between the
first two steps.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from kds.rules.held_changes import RETURN
from mesh.formats.pem import certificates_in
from mesh.kinds.security.rollout import RECORD, Issuer, Rollout, Step, rollout_of
from raftmesh.cli.errors import CommandError
from raftmesh.cli.identity.beginnings import has_cross_mesh_gateway
from raftmesh.cli.identity.driver import Driver
from raftmesh.client.client import Client
from xds.model.inputs.cross_mesh_listeners import enabled_roots

_TITLES = {
    "trust": "step 1 of 3 (trust): all proxies trust both CAs",
    "issue": "step 2 of 3 (issue): all proxies get certificates from Global's CA",
    "drop": "step 3 of 3 (drop): no proxy trusts the other CA",
}


@dataclass(frozen=True, slots=True)
class Return:
    """The change of the CA of one mesh. zones: those that hold another CA. All methods raise CommandError."""

    mesh: str
    zones: frozenset[str]
    rollout: Rollout
    driver: Driver

    def trust(self, timeout_s: float, *, force: bool) -> None:
        """Do the step before the differences are released."""
        if self.zones:
            self._apply("trust", timeout_s, force)

    def finish(self, timeout_s: float, *, force: bool) -> None:
        """Do the steps after that."""
        if self.zones or not self.rollout.has_dropped:
            self._apply("issue", timeout_s, force)
        self._apply("drop", timeout_s, force)
        self.driver.write(self.driver.read(()), None)

    def _apply(self, step: Step, timeout_s: float, force: bool) -> None:
        print(f"mesh {self.mesh!r}, {_TITLES[step]}", file=sys.stderr, flush=True)
        written = self.driver.write(self.driver.read(()), replace(self.rollout, step=step))
        assert written is not None
        self.driver.wait(written, timeout_s, "all" if force else "offline")


def returns_of(client: Client, links: Sequence[Mapping[str, Any]]) -> list[Return]:
    """Return the meshes in which zones hold another CA than Global has, or in which an earlier command was interrupted.

    links: documents of all links of Global. Raises CommandError.
    """
    of_kuma = [link["zone"] for link in links if link["language"] == "kds"]  # their proxies report no steps
    returns = []
    for mesh in (str(each["name"]) for each in client.items("/meshes")):
        held = {link["zone"]: link["roots"][mesh].encode() for link in links if mesh in link.get("roots", {})}
        if not held and client.call("GET", f"/meshes/{mesh}/secrets/{RECORD}", missing_ok=True).status == 404:
            continue
        driver = Driver(client, mesh, of_kuma)
        state = driver.read(("MeshGateway",))
        own, running = certificates_in(enabled_roots(state.view, mesh)), rollout_of(state.view, mesh)
        zones = frozenset(zone for zone, pem in held.items() if certificates_in(pem) != own)
        if running is not None and running.command != RETURN:
            if zones:
                raise CommandError(
                    f"mesh {mesh!r}: `raftmesh mesh {running.command}` is under way on Global; finish it with --force "
                    "first. The zones hold its steps, so their proxies are not affected"
                )
        elif own and (zones or running is not None):
            known = running or Rollout(RETURN, Issuer(), Issuer(), cross_mesh=has_cross_mesh_gateway(state))
            roots = certificates_in(known.roots.encode(), *held.values(), *own)
            returns.append(Return(mesh, zones, replace(known, roots=b"".join(roots).decode()), driver))
    return returns
