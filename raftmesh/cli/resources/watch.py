"""`raftmesh watch`: changes as they happen, one JSON object per line."""

from __future__ import annotations

import argparse
import asyncio
import sys

from raftmesh.cli.common import add_connection_flags, client_of, control_plane_of, guarded, kind_of, path_of
from raftmesh.cli.following import Follower
from raftmesh.cli.names import stored_name


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = commands.add_parser("watch", help="print changes as they happen, one JSON object per line")
    parser.add_argument("type", metavar="KIND", nargs="?", default="", help="(default: all kinds)")
    parser.add_argument("name", metavar="NAME", nargs="?", default="", help="the name of the resource")
    parser.add_argument(
        "-m", "--mesh", default="", help="without KIND: all resources of the mesh (default: of all meshes)"
    )
    parser.add_argument(
        "--since", default="", metavar="INDEX|TIME", help="only changes after that log index or time"
    )
    parser.add_argument("--count", type=int, default=0, metavar="N", help="stop after N lines")
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(handle))


def handle(args: argparse.Namespace) -> int:
    params = {"since": args.since} if args.since else {}
    if args.type:
        kind, mesh = kind_of(args.type), args.mesh or "default"
        path = path_of(kind, mesh, stored_name(client_of(args), kind, mesh, args.name))
    else:
        path = "/history"
        params |= {"mesh": args.mesh} if args.mesh else {}
    asyncio.run(_watch(Follower(control_plane_of(args), path, params), args.count))
    return 0


async def _watch(follower: Follower, count: int) -> None:
    printed = 0
    async for message in follower.messages():
        sys.stdout.write(message.data + "\n")
        sys.stdout.flush()
        printed += 1
        if printed == count:
            return
