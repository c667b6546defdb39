"""`raftmesh rollback`: restore resources to their state at a log index or time.

A rollback keeps the history: it writes new events, in one transaction, each on the condition that the
resource has not changed since the plan. The control plane decides what is written
(cp/api/resources/restoration.py).
"""

from __future__ import annotations

from collections.abc import Sequence

import click

from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options, kind_of
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import stored_name
from raftmesh.cli.output import confirmed
from raftmesh.cli.parameters import (
    MOMENT,
    complete_kinds,
    complete_names,
    mesh_option,
    reason_option,
    yes_option,
)
from raftmesh.cli.resources.apply import transact
from raftmesh.cli.resources.plan import dry_run, show
from raftmesh.cli.resources.prune import labels_of, selector_option


def _query(
    connection: Connection, kind_name: str, name: str, mesh: str, selector: Sequence[str], to: str
) -> dict[str, str]:
    labels = ",".join(f"{name}={value}" for name, value in labels_of(selector).items())
    query = {"to": to, "name": name, "mesh": mesh, "labels": labels}
    if kind_name:
        kind = kind_of(kind_name)
        query |= {"type": kind.name, "mesh": (mesh or "default") if kind.scope == "mesh" else ""}
        query["name"] = stored_name(connection.client(), kind, query["mesh"], name)
    return {name: value for name, value in query.items() if value} | {"consistency": "linearizable"}


@command()
@click.argument(
    "kind_name",
    metavar="[KIND]",
    default="",
    shell_complete=complete_kinds,
    help="a kind, such as meshtimeout",
)
@click.argument("name", default="", shell_complete=complete_names(), help="(default: all of the kind)")
@click.option(
    "--to", type=MOMENT, required=True, help="the log index or time to restore, or how long ago (5m)"
)
@mesh_option("", "without KIND: the Mesh and all its resources")
@selector_option
@click.option("--all", "everything", is_flag=True, help="all resources of all meshes")
@yes_option
@reason_option
@connection_options
def rollback(
    kind_name: str,
    name: str,
    to: str,
    mesh: str,
    selector: Sequence[str],
    everything: bool,
    yes: bool,
    reason: str,
    connection: Connection,
) -> None:
    """Restore resources to their state at a log index or time."""
    if not (kind_name or mesh or selector or everything):
        raise CommandError("KIND: required, or --mesh, -l label=value or --all")
    client = connection.client()
    found = client.call(
        "GET", "/history/rollback", params=_query(connection, kind_name, name, mesh, selector, to)
    ).body
    if not (operations := found["operations"]):
        print(f"nothing to do: nothing differs from {to}")
        return
    show(dry_run(client, operations))
    for warning in found["warnings"]:
        print(f"warning: {warning}")
    if confirmed(yes):
        done = transact(client, operations, reason or f"rollback to {to}")
        print(f"rolled back: {len(done)}")
