"""`raftmesh history` and `raftmesh diff`: who changed a resource, when, why, and what.

The history is the audit log. As text it is newest first; as JSON lines it is oldest first and complete, and
`--follow` continues where the export ends, across broken connections.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
from collections.abc import Iterator
from typing import Any

import orjson

from cp.net.headers import OLDEST_HEADER
from cp.write.field_diff import of_document
from mesh.registry import Kind
from raftmesh.cli.client import Client
from raftmesh.cli.common import (
    add_connection_flags,
    client_of,
    control_plane_of,
    guarded,
    kind_of,
    path_of,
    render,
)
from raftmesh.cli.errors import CommandError
from raftmesh.cli.following import Follower
from raftmesh.cli.names import stored_name
from raftmesh.cli.resources.field_diff import field_diff
from raftmesh.cli.terminal import print_coloured, printable

MOMENT = "INDEX|TIME"


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = commands.add_parser("history", help="show who changed what, when and why: the audit log")
    add = parser.add_argument
    add("type", metavar="KIND", nargs="?", default="", help="a kind, such as meshtimeout")
    add("name", metavar="NAME", nargs="?", default="", help="the name of the resource")
    add("-m", "--mesh", default="", help="(default: default, for one resource; else all)")
    add("--all", action="store_true", help="the history of all resources")
    add("-o", "--output", choices=("text", "json", "jsonl"), default="text", help="the format of the output")
    add("--since", default="", metavar=MOMENT, help="only changes after that log index or time")
    add(
        "--at",
        "--until",
        dest="at",
        default="",
        metavar=MOMENT,
        help="only changes up to that log index or time",
    )
    add("--actor", default="", help="only changes by this user")
    add("--follow", action="store_true", help="continue with new changes until interrupted")
    add("--count", type=int, default=0, metavar="N", help="stop after N events")
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(handle_history))
    parser = commands.add_parser(
        "diff", help="show what changed in a resource between two log indexes or times"
    )
    parser.add_argument("type", metavar="KIND", help="a kind, such as meshtimeout")
    parser.add_argument("name", metavar="NAME", help="the name of the resource")
    parser.add_argument("-m", "--mesh", default="default", help="the name of the mesh")
    parser.add_argument(
        "--from", "--at", dest="since", required=True, metavar=MOMENT, help="a log index or time"
    )
    parser.add_argument("--to", default="", metavar=MOMENT, help="(default: now)")
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(handle_diff))


def handle_history(args: argparse.Namespace) -> int:
    """Print events: newest first as text or JSON, oldest first as JSON lines and with --follow."""
    params = _filters(args) | {"include": "changes"}
    if args.at:
        params["at"] = args.at
    if args.follow:
        if args.at or args.output == "json":
            raise CommandError("--follow: cannot be used with --at or -o json")
        asyncio.run(_follow(args, params))
        return 0
    if args.output == "jsonl":
        return _export(args, params)
    events = list(_newest_first(client_of(args), params, args.count))
    if not events and args.name:
        raise CommandError(f'there is no change of {params["type"]} "{args.name}" in the history')
    if args.output == "json":
        sys.stdout.write(render(events, "json"))
    else:
        for event in events:
            print_event(event)
    return 0


def _filters(args: argparse.Namespace) -> dict[str, str]:
    if bool(args.type) == args.all:
        raise CommandError("KIND: required; use --all for the history of all resources")
    found: dict[str, str] = {}
    name = args.name
    if args.type:
        kind = kind_of(args.type)
        name = stored_name(client_of(args, at=args.at), kind, args.mesh or "default", name)
        found["type"] = kind.name
        if kind.scope == "mesh" and (args.mesh or args.name):
            found["mesh"] = args.mesh or "default"
    elif args.mesh:
        found["mesh"] = args.mesh
    given = {"name": name, "since": args.since, "actor": args.actor}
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


def _export(args: argparse.Namespace, params: dict[str, str]) -> int:
    answer = client_of(args).call("GET", "/history", params=params | {"format": "jsonl"})
    # The client has decoded a response of a single line
    text = answer.body if isinstance(answer.body, str) else orjson.dumps(answer.body).decode() + "\n"
    lines = text.splitlines(keepends=True)
    sys.stdout.write("".join(lines[: args.count or None]))
    oldest = answer.headers.get(OLDEST_HEADER, "0")
    if not args.since and oldest != "0":
        print(f"Warning: changes before index {oldest} were compacted", file=sys.stderr)
    return 0


async def _follow(args: argparse.Namespace, params: dict[str, str]) -> None:
    printed = 0
    async for message in Follower(control_plane_of(args), "/history", params).messages():
        for event in orjson.loads(message.data)["events"]:
            if args.output == "text":
                print_event(event)
            else:
                print(orjson.dumps(event).decode())
            sys.stdout.flush()
            printed += 1
            if printed == args.count:
                return


def handle_diff(args: argparse.Namespace) -> int:
    kind, client = kind_of(args.type), client_of(args)
    name = stored_name(client_of(args, at=args.to), kind, args.mesh, args.name)
    after = document_at(client, kind, args.mesh, name, args.to)
    if after is None:
        name = stored_name(client_of(args, at=args.since), kind, args.mesh, args.name)
    before = document_at(client, kind, args.mesh, name, args.since)
    if before is None and after is None:
        raise CommandError(f'there was no {kind.name} with name "{args.name}" at either point')
    for line in field_diff(before, after):
        print_coloured(line)
    return 0


def document_at(client: Client, kind: Kind, mesh: str, name: str, at: str) -> Any:
    """The resource as it was at an index or time ("": now), or None."""
    params = {"at": at} if at else {}
    answer = client.call("GET", path_of(kind, mesh, name), params=params, missing_ok=True)
    return None if answer.status == 404 else answer.body
