"""`raftmesh apply`.

All documents of one command are one transaction. `apply` plans first, and does not write what is unchanged, so a
repeated `apply` leaves versions and the history alone. `--dry-run` prints the documents as kumactl does, for use in a
pipe; what they would change is printed between them, in comments.
"""

import sys
from collections.abc import Iterable, Sequence

import click
import msgspec

from mesh.documents.codec import to_document
from mesh.policy.initial import is_default_policy
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.resource import Resource
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import reference
from raftmesh.cli.output import render, show, warn
from raftmesh.cli.parameters import output_option, pass_flags, reason_option
from raftmesh.cli.resources.documents import (
    InputFlags,
    one_of_each,
)
from raftmesh.cli.resources.locations import locate_errors
from raftmesh.cli.resources.plan import Key, Sources, check_plan_size, effect_lines, results_lines
from raftmesh.cli.resources.prune import deletions, prune_option, pruned_labels, selector_option
from raftmesh.cli.resources.writing.batches import batches
from raftmesh.cli.resources.writing.confirmation import check_write
from raftmesh.cli.resources.writing.preconditions import (
    expected_version,
    if_match_option,
    if_none_match_option,
)
from raftmesh.cli.resources.writing.safeguards import Safeguards, safeguard_options
from raftmesh.client.client import Client, reason_headers
from raftmesh.client.errors import Unreachable
from raftmesh_api.transactions import Delete, Operation, Plan, Put, Result, Written
from raftmesh_api.transport.limits import TRANSACTION_DOCUMENTS_MAX

OUTPUTS = ("text", "json", "yaml", "name")
in_batches_option = click.option(
    "--in-batches",
    is_flag=True,
    help=f"write more than {TRANSACTION_DOCUMENTS_MAX} documents in several transactions, each all or none",
)


@command()
@pass_flags(InputFlags, "source")
@click.option("--dry-run", "is_dry_run", is_flag=True, help="print the resources instead of writing them")
@prune_option
@selector_option
@if_match_option
@if_none_match_option
@in_batches_option
@safeguard_options
@reason_option
@output_option(OUTPUTS)
@connection_options
def apply(
    source: InputFlags,
    is_dry_run: bool,
    prune: bool,
    selector: Sequence[str],
    if_match: str | None,
    if_none_match: str | None,
    in_batches: bool,
    safeguards: Safeguards,
    reason: str,
    output: str,
    connection: Connection,
) -> int | None:
    """Create or update resources, all or none.

    It prints the warnings of `plan`. A write that would make calls fail needs a confirmation, or --yes in a script.
    """
    safeguards.refuse_guard_with({"--dry-run": is_dry_run, "--in-batches": in_batches})
    reason_headers(reason)
    labels, given = pruned_labels(prune, selector), source.read()
    client, writable = connection.client(), one_of_each(given.writable())
    resources = [resource for resource, _ in writable]
    version = expected_version(if_match, if_none_match, len(writable))
    if len(writable) > TRANSACTION_DOCUMENTS_MAX and not (in_batches or is_dry_run):
        raise CommandError(
            f"{len(writable)} documents: more than the {TRANSACTION_DOCUMENTS_MAX} of one transaction. "
            "Use --in-batches to write several transactions, each all or none"
        )
    pruned = deletions(client, given, writable, labels)
    keyed: list[tuple[Key, Operation]] = [
        (resource.key, Put(document, version)) for resource, document in writable
    ]
    keyed += [((deletion.type, deletion.mesh, deletion.name), deletion) for deletion in pruned]
    sources: Sources = {resource.key: document for resource, document in writable}
    if is_dry_run:
        check_plan_size(len(keyed))
        _print_dry_run(client, resources, [operation for _, operation in keyed], sources, output)
        return None
    for deletion in pruned if output == "text" else ():
        print(f"to be pruned: {_named(deletion)}")
    if not in_batches:
        written = _write_changes(client, keyed, sources, reason, safeguards)
        return report_write(client, written, output, safeguards)
    results: list[Result] = []
    try:
        for batch in batches(keyed):
            results += _write_changes(client, batch, sources, reason, safeguards).results
    finally:  # the batches before a failed one are written
        if results:
            report_write(client, Written(0, tuple(results)), output, safeguards)
    return None


def _write_changes(
    client: Client,
    keyed: Sequence[tuple[Key, Operation]],
    sources: Sources,
    reason: str,
    safeguards: Safeguards,
) -> Written:
    """Write the operations that change something, in one transaction. Return a result for each operation."""
    planned = check_write(
        client, [operation for _, operation in keyed], sources, yes=safeguards.yes, linearizable=True
    )
    unchanged = {result.key: result for result in planned.results if result.outcome == "unchanged"}
    # A proxy's resource is written anyway: that makes it the operator's, if the proxy had registered it.
    kept = {key for key in unchanged if key[0] not in INSIGHT_OF_KIND}
    # So is an initial policy of a changed Mesh, which could otherwise delete it.
    meshes = {name for (kind, _, name), _ in keyed if kind == "Mesh" and (kind, "", name) not in unchanged}
    kept -= {key for key in kept if key[1] in meshes and is_default_policy(*key)}
    needed = [operation for key, operation in keyed if key not in kept]
    done = safeguards.transact(client, needed, planned, reason) if needed else Written(planned.index, ())
    written = {result.key: result for result in done.results}
    return msgspec.structs.replace(
        done, results=tuple(unchanged.get(key) or written[key] for key, _ in keyed)
    )


def report_write(client: Client, written: Written, output: str, safeguards: Safeguards) -> int:
    """Print the outcome for each resource in the format of -o, wait for the guard, and return the exit status."""
    results = written.results
    lines = [
        reference(item.key) if output == "name" else f"resource {_named(item)} {item.outcome.capitalize()}"
        for item in results
    ]
    keys = [result.key for result in results]
    return safeguards.report(client, written.guard, output, {"results": list(results)}, lines, keys)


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
            *(reference(item.key) for item in planned.results),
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
