"""`raftmesh cluster held|confirm`: the changes that proxies are not sent after a restore or an empty start."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator
from typing import Any

from raftmesh.cli.common import client_of, render
from raftmesh.cli.resources.rollback import confirmed

NAMED_MAX = 5
_HEADINGS = {
    "differs": "would get a configuration that may be older",
    "endpoints": "would get endpoints that have not reconnected, or none",
    "waits": "started meanwhile",
}
_NOTHING = "nothing is held"


def held(args: argparse.Namespace) -> int:
    plan = client_of(args).call("GET", "/cluster/held").body
    if args.output != "table":
        sys.stdout.write(render(plan, args.output))
    elif plan["items"]:
        print(*_lines(plan["items"]), sep="\n")
        print(
            "Apply again what was changed after the backup, or send these changes with `raftmesh cluster confirm`."
        )
    else:
        print(_NOTHING)
    return 0


def confirm(args: argparse.Namespace) -> int:
    client = client_of(args)
    items = client.call("GET", "/cluster/held").body["items"]
    print(*_lines(items) if items else [_NOTHING], sep="\n")
    tokens = sorted({each["token"] for each in items} - {""})
    if not tokens:
        return 0
    if not confirmed(args):
        return 1
    count = client.call("POST", "/cluster/held/confirm", body={"tokens": tokens}).body["confirmed"]
    print(
        "confirmed; the changes are sent once proxies have had the time to reconnect, at most 90 s after the start"
    )
    if count < len(tokens):
        print("some changes were no longer the same, and are not confirmed; see `raftmesh cluster held`")
    return 0


def _lines(items: list[dict[str, Any]]) -> Iterator[str]:
    """The plan, with proxies that have the same changes together."""
    groups: dict[tuple[str, int, bool, tuple[str, ...]], list[str]] = {}
    for each in items:
        name = f"{each['mesh']}/{each['name']}" if each["mesh"] else f"{each['type']} {each['name']}"
        groups.setdefault((each["reason"], each["count"], each["renews"], tuple(each["changes"])), []).append(
            name
        )
    for (reason, count, renews, changes), names in sorted(groups.items()):
        more = f" and {len(names) - NAMED_MAX} more" if len(names) > NAMED_MAX else ""
        yield f"{', '.join(names[:NAMED_MAX])}{more}: {_HEADINGS.get(reason, reason)}"
        yield from (f"    {each}" for each in changes)
        if count > len(changes):
            yield f"    and {count - len(changes)} more changes"
        if reason == "differs" and not renews:
            yield "    certificates are not renewed until this is resolved"
