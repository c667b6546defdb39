"""`raftmesh cluster held|confirm`: the changes that proxies are not sent after a restore or an empty start."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any

from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.output import confirm_write, narration, render, show
from raftmesh.cli.parameters import TABLE, output_option, yes_option

NAMED_MAX = 5
_HEADINGS = {
    "differs": "would get a configuration that may be older",
    "endpoints": "would get endpoints that have not reconnected, or none",
    "waits": "started meanwhile",
    "missing": "lacks these resources, which would be deleted",
}
_NOTHING = "nothing is held"


@command()
@output_option(TABLE)
@connection_options
def held(output: str, connection: Connection) -> None:
    """Show the changes that proxies are not sent after a restore, also of Kubernetes."""
    plan = connection.client().call("GET", "/cluster/held").body
    if output != "table":
        sys.stdout.write(render(plan, output))
    elif plan["items"]:
        print(*_lines(plan["items"]), sep="\n")
        print(
            "Reapply the changes made after the backup, or send these changes with `raftmesh cluster confirm`."
        )
    else:
        print(_NOTHING)


@command()
@yes_option
@output_option()
@connection_options
def confirm(yes: bool, output: str, connection: Connection) -> int:
    """Show the held changes, and send them."""
    client = connection.client()
    items = client.call("GET", "/cluster/held").body["items"]
    tokens = sorted({each["token"] for each in items} - {""})
    with narration(output):
        print(*_lines(items) if items else [_NOTHING], sep="\n")
        is_confirmed = bool(tokens) and confirm_write(yes)
    if not is_confirmed:
        show(output, {"confirmed": 0})
        return 1 if tokens else 0
    count = client.call("POST", "/cluster/held/confirm", body={"tokens": tokens}).body["confirmed"]
    lines = [
        "confirmed; the changes are sent once proxies have had time to reconnect, at most 90 s after the start"
    ]
    if all(each["reason"] == "missing" for each in items):
        lines = ["confirmed; the resources are deleted"]
    if count < len(tokens):
        lines.append(
            "some changes were no longer the same, and are not confirmed; see `raftmesh cluster held`"
        )
    show(output, {"confirmed": count}, *lines)
    return 0


def _lines(items: list[dict[str, Any]]) -> Iterator[str]:
    """The plan, with proxies that have the same changes together."""
    groups: dict[tuple[str, int, bool, tuple[str, ...]], list[str]] = {}
    for item in items:
        name = f"{item['mesh']}/{item['name']}" if item["mesh"] else f"{item['type']} {item['name']}"
        groups.setdefault((item["reason"], item["count"], item["renews"], tuple(item["changes"])), []).append(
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
