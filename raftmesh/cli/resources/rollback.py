"""`raftmesh rollback` and `raftmesh undo`: restore resources to an earlier state.

Both keep the history: they write new events, in one transaction, each on the condition that the resource has not
changed since the plan. The control plane decides what is written (cp/api/resources/restoration.py).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import click
import msgspec

from mesh.registry import CREDENTIAL_KINDS
from raftmesh.api.history import OTHER_CLUSTERS, PLAN_ROLLBACK, CommitSummary
from raftmesh.cli.command import SelectingCommand, command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import complete_names, complete_references, mesh_option, named_resource, stored_name
from raftmesh.cli.output import confirm_write, narration, print_coloured, show
from raftmesh.cli.parameters import (
    MOMENT,
    exclusive,
    output_option,
    reason_option,
    yes_option,
)
from raftmesh.cli.resources.history import commit_heading, commits_by_users, undone_index
from raftmesh.cli.resources.plan import print_plan
from raftmesh.cli.resources.prune import requirements_of, selector_option
from raftmesh.client.client import Client, reason_headers


@command(cls=SelectingCommand)
@click.argument(
    "kind_name",
    metavar="[KIND]",
    default="",
    shell_complete=complete_references,
    help="a kind, such as meshtimeout; or TYPE/NAME",
)
@click.argument("name", default="", shell_complete=complete_names(), help="(default: all of the kind)")
@click.option(
    "--to", type=MOMENT, required=True, help="the log index or time to restore, or an age such as 5m"
)
@mesh_option("", "without KIND: the Mesh and all its resources")
@selector_option
@click.option("--all", "is_all", is_flag=True, help="all resources of all meshes")
@yes_option
@reason_option
@output_option()
@connection_options
def rollback(
    kind_name: str,
    name: str,
    to: str,
    mesh: str,
    selector: Sequence[str],
    is_all: bool,
    yes: bool,
    reason: str,
    output: str,
    connection: Connection,
) -> None:
    """Restore resources to their state at a log index or time."""
    labels = requirements_of(selector)
    if not (kind_name or mesh or labels.requires_value or is_all):
        raise CommandError("KIND: required, or --mesh, -l label=value or --all")
    client = connection.client()
    query = {"to": to, "mesh": mesh, "labels": str(labels)}
    if kind_name:
        kind, mesh, name = named_resource(kind_name, name, mesh)
        mesh = (mesh or "default") if kind.scope == "mesh" else ""
        query |= {"type": kind.name, "mesh": mesh, "name": stored_name(client, kind, mesh, name)}
    _restore(client, query, to, yes, reason or f"rollback to {to}", output)


@command(cls=SelectingCommand)
@click.argument(
    "index",
    type=click.IntRange(1),
    required=False,
    help="a log index from `raftmesh history` (default: the latest change)",
)
@mesh_option("", "the latest change in this mesh")
@click.option("--actor", default="", help="the latest change by this user")
@yes_option
@reason_option
@output_option()
@connection_options
def undo(
    index: int | None, mesh: str, actor: str, yes: bool, reason: str, output: str, connection: Connection
) -> None:
    """Revert the latest change by a user, or any other transaction.

    Repeat it to go further back. To redo a change, undo the index of its undo. Without INDEX, it skips changes of
    secrets and roles, such as revocations, and --yes does not confirm an undo that may open access.
    """
    exclusive({"INDEX": index, "--mesh or --actor": mesh or actor})
    client = connection.client()
    # With --yes and without an index, nobody has seen which change is the latest.
    is_unseen = yes and index is None
    if index is None:
        filters = {name: value for name, value in (("mesh", mesh), ("actor", actor)) if value}
        with narration(output):
            commit = _latest_change(client, filters)
            print(f"undoing {commit_heading(commit)}")
        index = commit.index
    cause = f"undo of {index}" + (f": {reason}" if reason else "")
    _restore(
        client, {"undo": str(index)}, f"the state before {index}", yes, cause, output, is_unseen=is_unseen
    )


def _latest_change(client: Client, filters: Mapping[str, str]) -> CommitSummary:
    """Return the newest commit by a user of this cluster that changed something, and is neither undone nor an undo."""
    undone: set[int] = set()
    client.index()  # the replica must not be behind
    for commit in commits_by_users(client, filters):
        if commit.index in undone:
            continue
        if index := undone_index(commit.reason):
            undone.add(index)
        elif commit.undoable and all(result.type in CREDENTIAL_KINDS for result in commit.results):
            print(f"skipping a change of secrets or roles: {commit_heading(commit)}")
        elif not commit.actor.startswith(OTHER_CLUSTERS) and (
            commit.total > len(commit.results)
            or any(each.outcome != "updated" or each.changes for each in commit.results)
        ):
            return commit
    raise CommandError("there is no change to undo in the history; see `raftmesh history`")


def _restore(
    client: Client,
    query: Mapping[str, str],
    target: str,
    yes: bool,
    reason: str,
    output: str,
    *,
    is_unseen: bool = False,
) -> None:
    reason_headers(reason)
    params = {name: value for name, value in query.items() if value} | {"consistency": "linearizable"}
    proposal = client.request(PLAN_ROLLBACK, params=params)
    if not (operations := proposal.operations):
        show(output, {"written": False, "results": []}, f"nothing to do: nothing differs from {target}")
        return
    if is_unseen and (opening := proposal.opens_access):
        raise CommandError(
            f"reverting {opening[0]} may open access; if you mean to, run `raftmesh undo {query['undo']} --yes`"
        )
    planned = client.plan(operations)
    with narration(output):
        print_plan(planned)
        for warning in proposal.warnings:
            print_coloured(f"warning: {warning}")
        is_written = confirm_write(yes)
    count = len(client.transact(operations, reason=reason, check_s=0).results) if is_written else 0
    document = {"written": is_written, "warnings": proposal.warnings} | msgspec.to_builtins(planned)
    show(output, document, *[f"rolled back: {count}"] * is_written)
