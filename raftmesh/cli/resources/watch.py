"""`raftmesh watch`: changes as they happen, one JSON object per line."""

from __future__ import annotations

import asyncio
import sys

import click

from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options, kind_of, path_of
from raftmesh.cli.following import Follower
from raftmesh.cli.names import stored_name
from raftmesh.cli.parameters import MOMENT, complete_kinds, complete_names, mesh_option


@command()
@click.argument(
    "kind_name", metavar="[KIND]", default="", shell_complete=complete_kinds, help="(default: all kinds)"
)
@click.argument("name", default="", shell_complete=complete_names(), help="the name of the resource")
@mesh_option("", "without KIND: all resources of the mesh (default: of all meshes)")
@click.option("--since", type=MOMENT, default="", help="only changes after that log index or time")
@click.option("--count", default=0, metavar="N", help="stop after N lines")
@connection_options
def watch(kind_name: str, name: str, mesh: str, since: str, count: int, connection: Connection) -> None:
    """Print changes as they happen, one JSON object per line."""
    params = {"since": since} if since else {}
    if kind_name:
        kind, mesh = kind_of(kind_name), mesh or "default"
        path = path_of(kind, mesh, stored_name(connection.client(), kind, mesh, name))
    else:
        path = "/history"
        params |= {"mesh": mesh} if mesh else {}
    asyncio.run(_watch(Follower(connection.control_plane(), path, params), count))


async def _watch(follower: Follower, count: int) -> None:
    printed = 0
    async for message in follower.messages():
        sys.stdout.write(message.data + "\n")
        sys.stdout.flush()
        printed += 1
        if printed == count:
            return
