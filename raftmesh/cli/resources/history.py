"""`raftmesh history` and `raftmesh diff`: who changed a resource, when, why, and what.

The history is the audit log. As text it is newest first; as JSON lines it is oldest first and complete, and
`--follow` continues where the export ends, across broken connections.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import click
import orjson

from cp.net.headers import OLDEST_HEADER
from cp.write.field_diff import of_document
from mesh.registry import Kind
from raftmesh.cli.client import Client
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options, kind_of, path_of
from raftmesh.cli.errors import CommandError
from raftmesh.cli.following import Follower
from raftmesh.cli.names import stored_name
from raftmesh.cli.output import print_coloured, printable, render
from raftmesh.cli.parameters import (
    MOMENT,
    complete_kinds,
    complete_names,
    flag,
    mesh_option,
    output_option,
    pass_flags,
)
from raftmesh.cli.resources.field_diff import field_diff


@dataclass(frozen=True)
class HistoryFlags:
    """Which events to show."""

    everything: bool = flag("--all", is_flag=True, help="the history of all resources")
    since: str = flag("--since", type=MOMENT, default="", help="only changes after that log index or time")
    at: str = flag(
        "--at", "--until", type=MOMENT, default="", help="only changes up to that log index or time"
    )
    actor: str = flag("--actor", default="", help="only changes by this user")
    follow: bool = flag("--follow", is_flag=True, help="continue with new changes until interrupted")
    count: int = flag("--count", default=0, metavar="N", help="stop after N events")


@command()
@click.argument(
    "kind_name",
    metavar="[KIND]",
    default="",
    shell_complete=complete_kinds,
    help="a kind, such as meshtimeout",
)
@click.argument("name", default="", shell_complete=complete_names(), help="the name of the resource")
@mesh_option("", "(default: default, for one resource; else all)")
@output_option(("text", "json", "jsonl"))
@pass_flags(HistoryFlags)
@connection_options
def history(
    kind_name: str, name: str, mesh: str, output: str, flags: HistoryFlags, connection: Connection
) -> int:
    """Show who changed what, when and why: the audit log.

    Events are newest first as text or JSON, and oldest first as JSON lines and with --follow.
    """
    params = _filters(connection, kind_name, name, mesh, flags) | {"include": "changes"}
    if flags.at:
        params["at"] = flags.at
    if flags.follow:
        if flags.at or output == "json":
            raise CommandError("--follow: cannot be used with --at or -o json")
        asyncio.run(_follow(connection, params, output, flags.count))
        return 0
    if output == "jsonl":
        return _export(connection, params, flags)
    events = list(_newest_first(connection.client(), params, flags.count))
    if not events and name:
        raise CommandError(f'there is no change of {params["type"]} "{name}" in the history')
    if output == "json":
        sys.stdout.write(render(events, "json"))
    else:
        for event in events:
            print_event(event)
    return 0


def _filters(
    connection: Connection, kind_name: str, name: str, mesh: str, flags: HistoryFlags
) -> dict[str, str]:
    if bool(kind_name) == flags.everything:
        raise CommandError("KIND: required; use --all for the history of all resources")
    found: dict[str, str] = {}
    if kind_name:
        kind = kind_of(kind_name)
        name = stored_name(connection.client(at=flags.at), kind, mesh or "default", name)
        found["type"] = kind.name
        if kind.scope == "mesh" and (mesh or name):
            found["mesh"] = mesh or "default"
    elif mesh:
        found["mesh"] = mesh
    given = {"name": name, "since": flags.since, "actor": flags.actor}
    return found | {key: value for key, value in given.items() if value}


def _newest_first(client: Client, params: dict[str, str], count: int) -> Iterator[dict[str, Any]]:
    printed = 0
    until: dict[str, str] = {}
    while True:
        page = client.call("GET", "/history", params=params | until).body
        for event in page["items"]:
            yield event
            printed += 1
            if printed == count:
                return
        if not page.get("next"):
            return
        until = {"until": str(page["items"][-1]["index"] - 1)}


def print_event(event: dict[str, Any]) -> None:
    """Print one event as text."""
    who = event["actor"] or "the control plane"
    what = f'{event["op"]} {event["type"]} "{event["name"]}"'
    what += f' in mesh "{event["mesh"]}"' if event["mesh"] else ""
    lines = [f"{event['index']}  {event['time']}  {what} by {who} via {event['via'] or '-'}"]
    lines.append(f"    request {event['requestId']}" + (f": {event['reason']}" if event["reason"] else ""))
    changes = [f"    {of_document(change)}" for change in event.get("changes") or ()]
    for line in (*map(printable, lines), *changes):
        print_coloured(line)


def _export(connection: Connection, params: dict[str, str], flags: HistoryFlags) -> int:
    answer = connection.client().call("GET", "/history", params=params | {"format": "jsonl"})
    # The client has decoded a response of a single line
    text = answer.body if isinstance(answer.body, str) else orjson.dumps(answer.body).decode() + "\n"
    lines = text.splitlines(keepends=True)
    sys.stdout.write("".join(lines[: flags.count or None]))
    oldest = answer.headers.get(OLDEST_HEADER, "0")
    if not flags.since and oldest != "0":
        print(f"Warning: changes before index {oldest} were compacted", file=sys.stderr)
    return 0


async def _follow(connection: Connection, params: dict[str, str], output: str, count: int) -> None:
    printed = 0
    async for message in Follower(connection.control_plane(), "/history", params).messages():
        for event in orjson.loads(message.data)["events"]:
            if output == "text":
                print_event(event)
            else:
                print(orjson.dumps(event).decode())
            sys.stdout.flush()
            printed += 1
            if printed == count:
                return


@command()
@click.argument(
    "kind_name", metavar="KIND", shell_complete=complete_kinds, help="a kind, such as meshtimeout"
)
@click.argument("name", shell_complete=complete_names(), help="the name of the resource")
@mesh_option()
@click.option("--from", "--at", "since", type=MOMENT, required=True, help="a log index or time")
@click.option("--to", type=MOMENT, default="", help="(default: now)")
@connection_options
def diff(kind_name: str, name: str, mesh: str, since: str, to: str, connection: Connection) -> None:
    """Show what changed in a resource between two log indexes or times."""
    kind, client = kind_of(kind_name), connection.client()
    stored = stored_name(connection.client(at=to), kind, mesh, name)
    after = document_at(client, kind, mesh, stored, to)
    if after is None:
        stored = stored_name(connection.client(at=since), kind, mesh, name)
    before = document_at(client, kind, mesh, stored, since)
    if before is None and after is None:
        raise CommandError(f'there was no {kind.name} with name "{name}" at either point')
    for line in field_diff(before, after):
        print_coloured(line)


def document_at(client: Client, kind: Kind, mesh: str, name: str, at: str) -> Any:
    """The resource as it was at an index or time ("": now), or None."""
    params = {"at": at} if at else {}
    answer = client.call("GET", path_of(kind, mesh, name), params=params, missing_ok=True)
    return None if answer.status == 404 else answer.body
