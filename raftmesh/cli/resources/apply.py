"""`raftmesh apply` and `raftmesh delete`.

All documents of one command are one transaction. `apply` plans first, and does not write what is unchanged, so a
repeated `apply` leaves versions and the history alone. `--dry-run` prints the documents as kumactl does, for use in a
pipe; what they would change is printed between them, in comments.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterable, Sequence

import click
import msgspec

from cp.limits import TRANSACTION_DOCUMENTS_MAX
from mesh.documents.codec import decode, to_document
from mesh.kinds.base import Kind
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.registry import KINDS
from mesh.resource import Resource
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import complete_names, copy_name, kind_and_name, mesh_option, similar_name
from raftmesh.cli.operations.guards import check_guard_flags, follow_write, guard_option, no_wait_option
from raftmesh.cli.output import render, show, warn
from raftmesh.cli.parameters import FILE, complete_kinds, exclusive, output_option, reason_option
from raftmesh.cli.resources.documents import file_option, read_input, recursive_option, var_option, variables
from raftmesh.cli.resources.locations import locate_errors
from raftmesh.cli.resources.plan import Key, Sources, effect_lines, results_lines
from raftmesh.cli.resources.prune import deletions, prune_option, pruned_labels, selector_option
from raftmesh.cli.resources.writing.batches import batches
from raftmesh.cli.resources.writing.confirmation import check_write, with_planned_warnings, yes_option
from raftmesh.cli.resources.writing.preconditions import (
    expected_version,
    if_match_option,
    if_none_match_option,
    version_of,
)
from raftmesh.client.client import Client, path_of, reason_headers
from raftmesh.client.errors import ApiError, Unreachable
from raftmesh.client.models import Delete, Operation, Plan, Put, Result, Written

_OUTPUTS = ("text", "json", "yaml", "name")
in_batches_option = click.option(
    "--in-batches",
    is_flag=True,
    help=f"write more than {TRANSACTION_DOCUMENTS_MAX} documents in several transactions, each all or none",
)


@command()
@file_option
@recursive_option
@var_option
@click.option("--dry-run", "is_dry_run", is_flag=True, help="print the resources instead of writing them")
@prune_option
@selector_option
@if_match_option
@if_none_match_option
@in_batches_option
@guard_option
@no_wait_option
@yes_option
@reason_option
@output_option(_OUTPUTS)
@connection_options
def apply(
    files: Sequence[str],
    recursive: bool,
    pairs: Sequence[str],
    is_dry_run: bool,
    prune: bool,
    selector: Sequence[str],
    if_match: str,
    if_none_match: str | None,
    in_batches: bool,
    guard_s: float | None,
    no_wait: bool,
    yes: bool,
    reason: str,
    output: str,
    connection: Connection,
) -> int | None:
    """Create or update resources, all or none.

    It prints the warnings of `plan`. At a terminal, it asks before a write that would make calls fail.
    """
    check_guard_flags(guard_s, no_wait, {"--dry-run": is_dry_run, "--in-batches": in_batches})
    reason_headers(reason)
    labels, given = pruned_labels(prune, selector), read_input(files, variables(pairs), recursive=recursive)
    client, writable = connection.client(), given.writable()
    resources = [resource for resource, _ in writable]
    version = expected_version(if_match, if_none_match, len(writable))
    if len(writable) > TRANSACTION_DOCUMENTS_MAX and not in_batches:
        raise CommandError(
            f"{len(writable)} documents: more than the {TRANSACTION_DOCUMENTS_MAX} of one transaction. "
            "Use --in-batches to write several transactions, each all or none"
        )
    pruned = deletions(client, given, resources, labels)
    keyed: list[tuple[Key, Operation]] = [
        (resource.key, Put(document, version)) for resource, document in writable
    ]
    keyed += [((each.type, each.mesh, each.name), each) for each in pruned]
    sources: Sources = {resource.key: document for resource, document in writable}
    if is_dry_run:
        _print_dry_run(client, resources, [operation for _, operation in keyed], sources, output)
        return None
    for each in pruned if output == "text" else ():
        print(f"to be pruned: {_named(each)}")
    if guard_s:
        written = _write_changes(client, keyed, sources, reason, yes, guard_s)
        return follow_write(client, written, output, no_wait, lambda: print_results(written.results, output))
    results: list[Result] = []
    try:
        for batch in batches(keyed) if in_batches else [keyed]:
            results += _write_changes(client, batch, sources, reason, yes).results
    finally:  # the batches before a failed one are written
        if results:
            print_results(results, output)
    return None


def _write_changes(
    client: Client,
    keyed: Sequence[tuple[Key, Operation]],
    sources: Sources,
    reason: str,
    yes: bool,
    guard_s: float | None = None,
) -> Written:
    """Write the operations that change something, in one transaction. Return a result for each operation."""
    planned = check_write(client, [operation for _, operation in keyed], sources, yes=yes, linearizable=True)
    unchanged = {result.key: result for result in planned.results if result.outcome == "unchanged"}
    # A proxy's resource is written anyway: that makes it the operator's, if the proxy had registered it.
    needed = [operation for key, operation in keyed if key not in unchanged or key[0] in INSIGHT_OF_KIND]
    with locate_errors(needed):
        done = (
            client.transact(needed, reason=reason, guard_s=guard_s, check_s=0)
            if needed
            else Written(planned.index, ())
        )
    written = {result.key: result for result in with_planned_warnings(done.results, planned)}
    return msgspec.structs.replace(
        done, results=tuple(unchanged.get(key) or written[key] for key, _ in keyed)
    )


def print_results(results: Sequence[Result], output: str) -> None:
    """Print the outcome of each write in the format of -o."""
    lines = [
        f"{each.type.lower()}/{each.name}"
        if output == "name"
        else f"resource {_named(each)} {each.outcome.capitalize()}"
        for each in results
    ]
    show(output, {"results": msgspec.to_builtins(list(results))}, *lines)


def _named(resource: Result | Delete) -> str:
    return f'type="{resource.type}" mesh="{resource.mesh}" name="{resource.name}"'


def _print_dry_run(
    client: Client,
    resources: Sequence[Resource],
    operations: Sequence[Operation],
    sources: Sources,
    output: str,
) -> None:
    """Print the documents, with the plan as comments, so that the output is valid YAML; with -o json, the plan."""
    planned = Plan(0, ())
    try:
        with locate_errors(operations):
            planned = client.plan(operations)
    except Unreachable as error:
        if output in ("json", "name"):
            raise
        warn(f"cannot show what would change: {error}")
    if output in ("json", "name"):
        show(
            output,
            msgspec.to_builtins(planned),
            *(f"{each.type.lower()}/{each.name}" for each in planned.results),
        )
        return
    left = {result.key: result for result in planned.results}
    for n, resource in enumerate(resources):
        own = [left.pop(resource.key)] if resource.key in left else []
        sys.stdout.write(
            "---\n" * bool(n) + _comments(results_lines(own, sources)) + render(to_document(resource), "yaml")
        )
    sys.stdout.write(_comments([*results_lines(left.values()), *effect_lines(planned)]))


def _comments(lines: Iterable[str]) -> str:
    return "".join(f"# {line}\n" for line in lines)


# --- delete ----------------------------------------------------------------------------------


@command()
@click.argument(
    "kind_name",
    metavar="[TYPE]",
    default="",
    shell_complete=complete_kinds,
    help="a kind, such as meshtimeout; or TYPE/NAME",
)
@click.argument("name", default="", shell_complete=complete_names(), help="the name of the resource")
@click.option(
    "-f",
    "--file",
    "files",
    type=FILE,
    multiple=True,
    metavar="FILE|DIR|URL|-",
    help="in place of TYPE and NAME: delete the resources of these documents, all or none",
)
@recursive_option
@var_option
@click.option("--ignore-not-found", is_flag=True, help="succeed if a resource does not exist")
@click.option(
    "--silent",
    is_flag=True,
    help="in place of NAME: all proxies of this type that are silent, also those whose removal is held",
)
@mesh_option()
@if_match_option
@yes_option
@reason_option
@output_option(_OUTPUTS)
@connection_options
def delete(
    kind_name: str,
    name: str,
    files: Sequence[str],
    recursive: bool,
    pairs: Sequence[str],
    ignore_not_found: bool,
    silent: bool,
    mesh: str,
    if_match: str,
    yes: bool,
    reason: str,
    output: str,
    connection: Connection,
) -> None:
    """Delete a resource, or those of files."""
    exclusive({"TYPE": kind_name, "-f": files}, required=True)
    if files:
        is_mesh_given = (
            click.get_current_context().get_parameter_source("mesh") is not click.ParameterSource.DEFAULT
        )
        exclusive({"-f": files, "--silent": silent, "--mesh": is_mesh_given})
        writable = read_input(files, variables(pairs), recursive=recursive).writable()
        version = expected_version(if_match, None, len(writable))
        keys = _existing(client := connection.client(), [each.key for each, _ in writable], ignore_not_found)
        results = _delete_all(client, [Delete(*key, version) for key in keys], reason, yes)
    elif recursive or pairs:
        raise CommandError("-R and -v: require -f")
    else:
        kind, name = kind_and_name(kind_name, name)
        mesh = mesh if kind.scope == "mesh" else ""
        if silent and (name or if_match):
            raise CommandError("--silent: cannot be combined with NAME or --if-match")
        if silent:
            results = _delete_silent(connection.client(), kind, mesh, reason, yes)
        else:
            headers = reason_headers(reason) | (
                {"If-Match": f'"{version_of(if_match, "--if-match")}"'} if if_match else {}
            )
            results = _delete_named(connection.client(), kind, mesh, name, headers, ignore_not_found, yes)
    lines = [
        f"{each.type.lower()}/{each.name}" if output == "name" else f'deleted {each.type} "{each.name}"'
        for each in results
    ]
    if silent and not results and output == "text":
        lines = [f"no {kind.name} is silent"]
    show(output, {"results": msgspec.to_builtins(list(results))}, *lines)


def _existing(client: Client, keys: Sequence[Key], ignore_not_found: bool) -> list[Key]:
    """Return the keys of existing resources, each once. Raises CommandError for another, unless it is ignored."""
    unique = list(dict.fromkeys(keys))
    index = client.index()
    existing = [
        key
        for key in unique
        if client.call(
            "GET", path_of(KINDS[key[0]], *key[1:]), params={"at": str(index)}, missing_ok=True
        ).status
        != 404
    ]
    if len(existing) < len(unique) and not ignore_not_found:
        kind, _, name = next(key for key in unique if key not in existing)
        raise CommandError(
            f'there is no {kind} with name "{name}", so nothing was deleted; use --ignore-not-found'
        )
    return existing


def _delete_all(client: Client, operations: Sequence[Delete], reason: str, yes: bool) -> tuple[Result, ...]:
    if not operations:
        return ()
    planned = check_write(client, operations, {}, yes=yes, linearizable=True)
    return tuple(
        with_planned_warnings(client.transact(operations, reason=reason, check_s=0).results, planned)
    )


def _delete_named(
    client: Client,
    kind: Kind,
    mesh: str,
    name: str,
    headers: dict[str, str],
    ignore_not_found: bool,
    yes: bool,
) -> tuple[Result, ...]:
    if not name:
        raise CommandError("NAME: is required, unless --silent is given")

    def try_delete(stored: str) -> tuple[Result, ...]:
        planned = Plan(0, ())
        with contextlib.suppress(ApiError):  # the deletion reports it, as it does to kumactl
            planned = check_write(client, [Delete(kind.name, mesh, stored)], {}, yes=yes)
        path, params = path_of(kind, mesh, stored), {"check": "0s"} if planned.results else {}
        if client.call("DELETE", path, params=params, headers=headers, missing_ok=True).status == 404:
            return ()
        warnings = planned.results[0].warnings if planned.results else ()
        return (Result(kind.name, mesh, name, "deleted", warnings=warnings),)

    results = try_delete(name)
    if not results and (copy := copy_name(client, kind, mesh, name)) != name:
        if kind.name not in INSIGHT_OF_KIND and copy.startswith(f"{name}-"):
            remedy = f'to delete the copy from another cluster, name it "{copy}"'
            raise CommandError(f'there is no {kind.name} with name "{name}"; {remedy}')
        results = try_delete(copy)
    if not results and not ignore_not_found:
        raise CommandError(
            f'there is no {kind.name} with name "{name}"{similar_name(client, kind, mesh, name)}'
        )
    return results


def _delete_silent(client: Client, kind: Kind, mesh: str, reason: str, yes: bool) -> tuple[Result, ...]:
    """Delete the proxies whose insights say that they are silent."""
    if kind.name not in INSIGHT_OF_KIND:
        raise CommandError(f"--silent: applies only to {', '.join(INSIGHT_OF_KIND)}")
    stored = {each["name"] for each in client.list(kind.name, mesh=mesh)}
    insights = map(decode, client.list(INSIGHT_OF_KIND[kind.name], mesh=mesh))
    operations = [
        Delete(kind.name, mesh, each.name) for each in insights if each.spec.is_silent and each.name in stored
    ]
    return tuple(
        result for batch in batches(operations) for result in _delete_all(client, batch, reason, yes)
    )
