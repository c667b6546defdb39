"""`raftmesh plan`, and the preview of other commands: what a transaction would change.

The control plane plans it with the code that would write it: which fields of which resources differ, and
which Envoy resources of which proxies would change.

    update MeshTimeout "slow" in mesh "default"
        ~ spec.to[0].default.connectionTimeout: "1s" -> "2s"
    2 proxies would change:
        default/web: ~ Cluster backend
    warning: calls from web to backend would be denied (12.5 requests/s)
"""

import contextlib
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import click
import msgspec

from mesh.documents.field_diff import of_document
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import describe_key
from raftmesh.cli.output import Progress, pluralize, print_coloured, show
from raftmesh.cli.parameters import output_option, pass_flags
from raftmesh.cli.resources.documents import (
    InputFlags,
    one_of_each,
)
from raftmesh.cli.resources.locations import annotated_warning, locate_errors
from raftmesh.cli.resources.prune import deletions, prune_option, pruned_labels, selector_option
from raftmesh_api.transactions import Operation, Plan, Put, Result
from raftmesh_api.transport.limits import TRANSACTION_DOCUMENTS_MAX

type Key = tuple[str, str, str]
type Sources = Mapping[Any, object]
"""The document of each resource by its key, to locate warnings."""
IMPLIED_SHOWN_MAX = 20  # fits a screen: a mesh may contain thousands
CHANGES = 2  # the exit status of --exit-code for a plan that changes something

_VERBS = {"created": "create", "updated": "update", "deleted": "delete", "unchanged": "keep"}
_SIGNS = {"add": "+", "change": "~", "remove": "-"}


@command()
@pass_flags(InputFlags, "source")
@prune_option
@selector_option
@click.option("--exit-code", is_flag=True, help=f"exit with status {CHANGES} if something would change")
@output_option()
@connection_options
def plan(
    source: InputFlags,
    prune: bool,
    selector: Sequence[str],
    exit_code: bool,
    output: str,
    connection: Connection,
) -> int:
    """Show what apply would change: resources and proxies."""
    labels, given = pruned_labels(prune, selector), source.read()
    client, writable = connection.client(), one_of_each(given.writable())
    operations: list[Operation] = [
        Put(document, as_kubectl="apiVersion" in document) for _, document in writable
    ]
    operations += deletions(client, given, writable, labels)
    check_plan_size(len(operations))
    with locate_errors(operations), checking():
        planned = client.plan(operations)
    if output == "text":
        print_plan(planned, {resource.key: document for resource, document in writable})
    else:
        show(output, msgspec.to_builtins(planned))
    return CHANGES if exit_code and planned.has_changes else 0


def check_plan_size(count: int) -> None:
    """Raise CommandError if a plan has more operations than one transaction may have."""
    if count > TRANSACTION_DOCUMENTS_MAX:
        raise CommandError(
            f"{count} resources: a plan covers at most {TRANSACTION_DOCUMENTS_MAX}, as one transaction does. "
            "Plan them in smaller groups; `raftmesh apply --in-batches` writes them all, but not atomically"
        )


def print_plan(planned: Plan, sources: Sources | None = None) -> None:
    """Print a plan, with colours on a terminal."""
    for line in (*results_lines(planned.results, sources), *effect_lines(planned)):
        print_coloured(line)


def results_lines(results: Iterable[Result], sources: Sources | None = None) -> Iterator[str]:
    """Yield the outcome of each resource; of implied ones (all resources of a deleted mesh) only the first 20."""
    implied = 0
    for result in results:
        implied += result.implied
        if result.implied and implied > IMPLIED_SHOWN_MAX:
            continue
        yield f"{_VERBS[result.outcome]} {describe_key(result.key)}{', implied by the above' * result.implied}"
        if result.outcome == "updated":
            yield from (f"    {of_document(msgspec.to_builtins(change))}" for change in result.changes)
        for warning in result.warnings:
            lines = f"warning: {annotated_warning((sources or {}).get(result.key), warning)}".split("\n")
            yield from (f"    {line}" for line in lines)
    if implied > IMPLIED_SHOWN_MAX:
        yield f"and {implied - IMPLIED_SHOWN_MAX} more, implied by the above"


def effect_lines(planned: Plan) -> Iterator[str]:
    """Yield what would be lost, the proxies that would change or lose their identity, and the calls that would fail."""
    yield from (f"warning: {loss}" for loss in planned.losses)
    yield from proxy_lines(planned)
    if total := planned.without_identity_total:
        yield f"{pluralize(total, 'proxy', 'proxies')} would have no identity:"
    for proxy in planned.without_identity:
        effect = "plain text" if proxy.plain_text else "no certificate"
        yield f"    {proxy.mesh}/{proxy.name}: {effect}: {proxy.reason}"
    if total > len(planned.without_identity):
        yield f"    and {total - len(planned.without_identity)} more"
    yield from (f"warning: {warning}" for warning in ended_call_warnings(planned))
    if planned.ended_calls_reason:
        yield f"not all calls were checked: {planned.ended_calls_reason}"


@contextlib.contextmanager
def checking() -> Iterator[None]:
    """Show on a terminal that the control plane checks a change, and for how long it has done so."""
    is_done = threading.Event()
    began = time.monotonic()
    with Progress() as progress:

        def show_progress() -> None:
            while not is_done.wait(1):
                progress.show(f"checking the effect on proxies and calls: {time.monotonic() - began:.0f} s")

        thread = threading.Thread(target=show_progress, daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_done.set()
            thread.join()


def ended_call_warnings(planned: Plan) -> Iterator[str]:
    """Yield a sentence for each call that would fail, and for the open connections that would be closed."""
    yield from (call.message for call in planned.ended_calls)
    if (more := planned.ended_calls_total - len(planned.ended_calls)) > 0:
        yield f"{more} more calls would fail"
    yield from (drain.message for drain in planned.drains)


def proxy_lines(planned: Plan) -> Iterator[str]:
    """Yield the proxies that would change, with their changed Envoy resources."""
    if planned.proxies_total:
        yield f"{pluralize(planned.proxies_total, 'proxy', 'proxies')} would change:"
    elif not planned.proxies_reason and planned.has_changes:
        yield "no proxy would change"
    for proxy in planned.proxies:
        name = "/".join(part for part in (proxy.mesh, proxy.name) if part)
        if proxy.op != "change":
            yield f"    {name}: {proxy.op}, with {proxy.resources_total} resources"
            continue
        named = [f"{_SIGNS[item.op]} {item.type.rpartition('.')[2]} {item.name}" for item in proxy.resources]
        if (more := proxy.resources_total - len(named)) > 0:
            named.append(f"and {more} more")
        yield f"    {name}: {', '.join(named)}"
    if (more := planned.proxies_total - len(planned.proxies)) > 0:
        yield f"    and {more} more"
    if planned.proxies_reason:
        yield f"changes of proxies are unknown: {planned.proxies_reason}"
