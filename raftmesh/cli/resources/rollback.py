"""`raftmesh rollback` and `raftmesh undo`: restore resources to an earlier state.

Both keep the history: they write new events, in one transaction, each on the condition that the resource has not
changed since the plan. The control plane decides what is written (cp/api/resources/restoration.py).
"""

import heapq
from collections.abc import Iterator, Mapping, Sequence

import click
import msgspec

from mesh.registry import CREDENTIAL_KINDS
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import (
    kind_argument,
    mesh_option,
    name_argument,
    named_resource,
    stored_name,
)
from raftmesh.cli.output import narration, print_coloured, printable, show
from raftmesh.cli.parameters import (
    MOMENT,
    exclusive,
    output_option,
    reason_option,
)
from raftmesh.cli.resources.history import commit_heading, commits_by_users, undone_transaction
from raftmesh.cli.resources.plan import checking, print_plan
from raftmesh.cli.resources.prune import requirements_of, selector_option
from raftmesh.cli.resources.writing.confirmation import confirm_plan
from raftmesh.cli.resources.writing.safeguards import Safeguards, safeguard_options
from raftmesh.client.client import Client, reason_headers
from raftmesh_api.history import GUARD_ACTOR, OTHER_CLUSTERS, PLAN_ROLLBACK, REVERTED_STATES, CommitSummary


@command()
@kind_argument("[KIND]", default="")
@name_argument("the name of a resource (default: all of the kind)")
@click.option(
    "--to", type=MOMENT, required=True, help="the log index or time to restore, or an age such as 5m"
)
@mesh_option("", "without KIND: the Mesh and all its resources")
@selector_option
@click.option("--all", "is_all", is_flag=True, help="all resources of all meshes")
@safeguard_options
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
    safeguards: Safeguards,
    reason: str,
    output: str,
    connection: Connection,
) -> int:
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
    return _restore(client, query, to, safeguards, reason or f"rollback to {to}", output)


@command()
@click.argument(
    "index",
    required=False,
    help="a log index from `raftmesh history`, or INDEX.POSITION if transactions share it (default: the latest change)",
)
@mesh_option("", "the latest change in this mesh")
@click.option("--actor", default="", help="the latest change by this user")
@safeguard_options
@reason_option
@output_option()
@connection_options
def undo(
    index: str | None,
    mesh: str,
    actor: str,
    safeguards: Safeguards,
    reason: str,
    output: str,
    connection: Connection,
) -> int:
    """Revert the latest change by a user, or any other transaction.

    Repeat it to go further back. To redo a change, undo the index of its undo. Without INDEX, it skips changes of
    secrets and roles, such as revocations, and changes that a guard has already reverted. INDEX is also required
    for --yes to confirm an undo that may open access, or that brings such a reverted change back.
    """
    exclusive({"INDEX": index, "--mesh or --actor": mesh or actor})
    client = connection.client()
    # With --yes and without an index, nobody has seen which change is the latest.
    is_unseen = safeguards.yes and index is None
    if index is None:
        filters = {name: value for name, value in (("mesh", mesh), ("actor", actor)) if value}
        with narration(output):
            commit = _latest_change(client, filters)
            _expect_no_later_canary(client, commit, mesh, actor)
            print(f"undoing {commit_heading(commit)}")
        index = _name_of(commit)
    return _restore(
        client,
        {"undo": index},
        f"the state before {index.partition('.')[0]}",
        safeguards,
        reason,
        output,
        is_unseen=is_unseen,
    )


def _name_of(commit: CommitSummary) -> str:
    return f"{commit.index}.{commit.position}" if commit.position else str(commit.index)


def _changes_and_undos(client: Client, filters: Mapping[str, str]) -> Iterator[CommitSummary]:
    """Yield the matching transactions, newest first, and the undos by other users than the filter's."""
    yield from heapq.merge(
        commits_by_users(client, filters),
        _undos_by_others(client, filters) if "actor" in filters else (),
        key=lambda commit: (commit.index, commit.position),
        reverse=True,
    )


def _undos_by_others(client: Client, filters: Mapping[str, str]) -> Iterator[CommitSummary]:
    query = {name: value for name, value in filters.items() if name != "actor"} | {"search": "undo of "}
    for commit in commits_by_users(client, query):
        if commit.actor != filters["actor"] and undone_transaction(commit.reason):
            yield commit


def _latest_change(client: Client, filters: Mapping[str, str]) -> CommitSummary:
    """Return the newest commit by a user of this cluster that changed something, and is neither undone nor an undo."""
    undone: set[str] = set()
    redone_guards: set[str] = set()
    client.index()  # the replica must not be behind
    for commit in _changes_and_undos(client, filters):
        if str(commit.index) in undone or _name_of(commit) in undone:
            if commit.guard and commit.actor == GUARD_ACTOR:
                # A user has undone the automatic rollback by its index, so the guarded change is in effect again.
                redone_guards.add(commit.guard.id)
            continue
        if commit.guard and commit.guard.has_reverted and commit.guard.id not in redone_guards:
            print(f"skipping, since its guard has reverted it: {commit_heading(commit)}")
        elif name := undone_transaction(commit.reason):
            undone.add(name)
        elif commit.actor == GUARD_ACTOR and commit.guard is None:
            # The guard's record is gone or hidden, so this may be an automatic rollback.
            print(f"skipping a change by a guard: {commit_heading(commit)}")
        elif commit.undoable and all(result.type in CREDENTIAL_KINDS for result in commit.results):
            print(f"skipping a change of secrets or roles: {commit_heading(commit)}")
        elif not (commit.copied_by or commit.actor).startswith(OTHER_CLUSTERS) and (
            commit.keys_withheld
            or commit.total > len(commit.results)
            or any(item.outcome != "updated" or item.changes for item in commit.results)
        ):
            return commit
    raise CommandError("there is no change to undo in the history; see `raftmesh history`")


def _expect_no_later_canary(client: Client, commit: CommitSummary, mesh: str, actor: str) -> None:
    """Raise CommandError if a version canary started after this commit. The history does not list such canaries."""
    for guard in client.guards(mesh=mesh):
        canary = guard.canary
        if canary is None or guard.resources or guard.index < commit.index or actor not in ("", guard.author):
            continue
        if guard.state in REVERTED_STATES:
            print(
                printable(
                    f"skipping, since it was rolled back: the canary of {canary.service} to {canary.to}"
                )
            )
        else:
            remedy = "abort it" if guard.state == "watching" else "start a canary to the former version"
            raise CommandError(
                f"the latest change is the canary of {canary.service} to {canary.to}; to go back, {remedy}. "
                f"To revert the change before it, run `raftmesh undo {_name_of(commit)}`"
            )


def _restore(
    client: Client,
    query: Mapping[str, str],
    target: str,
    safeguards: Safeguards,
    reason: str,
    output: str,
    *,
    is_unseen: bool = False,
) -> int:
    reason_headers(reason)
    params = {name: value for name, value in query.items() if value} | {"consistency": "linearizable"}
    proposal = client.request(PLAN_ROLLBACK, params=params)
    if undoes := proposal.undoes or query.get("undo"):
        reason = f"undo of {undoes}" + (f": {reason}" if reason else "")
    if not (operations := proposal.operations):
        show(output, {"written": False, "results": []}, f"nothing to do: nothing differs from {target}")
        return 0
    if is_unseen and (opening := proposal.opens_access):
        raise CommandError(
            f"reverting {opening[0]} may open access; if you mean to, run `raftmesh undo {undoes} --yes`"
        )
    if is_unseen and (guard_ids := proposal.overrides_guards):
        raise CommandError(
            f"this would bring back a change that guard {guard_ids[0]} has reverted; "
            f"if you mean to, run `raftmesh undo {undoes} --yes`"
        )
    with checking():
        planned = client.plan(operations)
    with narration(output):
        print_plan(planned)
        for warning in proposal.warnings:
            print_coloured(f"warning: {warning}")
        is_written = confirm_plan(planned, safeguards.yes)
    document = {"written": is_written, "warnings": proposal.warnings} | msgspec.to_builtins(planned)
    if not is_written:
        show(output, document)
        return 0
    written = safeguards.transact(client, operations, planned, reason, if_selection=proposal.selection)
    return safeguards.report(
        client, written.guard, output, document, [f"rolled back: {len(written.results)}"]
    )
