"""`raftmesh plan`, and the preview of `apply` and `rollback`: what a transaction would change.

The control plane plans it with the code that would write it: which fields of which resources differ, and
which Envoy resources of which proxies would change.

    update MeshTimeout "slow" in mesh "default"
        ~ spec.to[0].default.connectionTimeout: "1s" -> "2s"
    2 proxies would change:
        default/web: ~ Cluster backend
    warning: calls from web to backend would be denied (12.5 requests/s)
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import click

from cp.write.field_diff import of_document
from raftmesh.cli.client import Client
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.output import print_coloured
from raftmesh.cli.resources.documents import file_option, resources_of, var_option

Operation = dict[str, Any]
Answer = Mapping[str, Any]
IMPLIED_SHOWN_MAX = 20  # fits a screen: a mesh may contain thousands
CHANGES = 2  # the exit status of --exit-code for a plan that changes something

_VERBS = {"created": "create", "updated": "update", "deleted": "delete", "unchanged": "keep"}
_SIGNS = {"add": "+", "change": "~", "remove": "-"}


@command()
@file_option
@var_option
@click.option("--exit-code", is_flag=True, help=f"exit with status {CHANGES} if something would change")
@connection_options
def plan(files: Sequence[str], pairs: Sequence[str], exit_code: bool, connection: Connection) -> int:
    """Show what apply would change: resources and proxies."""
    operations = [{"op": "put", "resource": document} for _, document in resources_of(files, pairs)]
    answer = dry_run(connection.client(), operations)
    show(answer)
    changes = any(each["outcome"] != "unchanged" for each in answer["results"])
    return CHANGES if exit_code and changes else 0


def dry_run(client: Client, operations: list[Operation]) -> Answer:
    """What the transaction would change. Raises CommandError if it would be rejected."""
    body = client.call(
        "POST", "/transactions", body={"operations": operations}, params={"dryRun": "true"}
    ).body
    if not isinstance(body, dict) or "results" not in body:
        raise CommandError(
            "the control plane does not support dry runs; upgrade it to the version of this command"
        )
    return body


def show(answer: Answer) -> None:
    """Print a plan, with colours on a terminal."""
    for line in [
        *results_lines(answer["results"]),
        *proxy_lines(answer),
        *identity_lines(answer),
        *call_lines(answer),
    ]:
        print_coloured(line)


def results_lines(results: Iterable[Mapping[str, Any]]) -> Iterator[str]:
    """The outcome of each resource; of implied ones (all resources of a deleted mesh) only the first 20."""
    implied = 0
    for each in results:
        implied += bool(each.get("implied"))
        if not each.get("implied") or implied <= IMPLIED_SHOWN_MAX:
            yield from resource_lines(each)
    if implied > IMPLIED_SHOWN_MAX:
        yield f"and {implied - IMPLIED_SHOWN_MAX} more, implied by the above"


def resource_lines(result: Mapping[str, Any]) -> Iterator[str]:
    """The outcome of one resource, and its changed fields if it is updated."""
    where = f' in mesh "{result["mesh"]}"' if result["mesh"] else ""
    implied = ", implied by the above" if result.get("implied") else ""
    verb = _VERBS[result["outcome"]]
    yield f'{verb} {result["type"]} "{result["name"]}"{where}{implied}'
    if verb == "update":
        yield from (f"    {of_document(change)}" for change in result["changes"])
    yield from (f"    warning: {warning}" for warning in result.get("warnings") or ())


def identity_lines(answer: Answer) -> Iterator[str]:
    """The proxies that would be without identity."""
    proxies, total = answer.get("withoutIdentity") or [], answer.get("withoutIdentityTotal", 0)
    if total:
        yield f"{total} {'proxy' if total == 1 else 'proxies'} would be without identity:"
    for proxy in proxies:
        effect = "plain text" if proxy["plainText"] else "no certificate"
        yield f"    {proxy['mesh']}/{proxy['name']}: {effect}: {proxy['reason']}"
    if total > len(proxies):
        yield f"    and {total - len(proxies)} more"


def proxy_lines(answer: Answer) -> Iterator[str]:
    """The proxies that would change, with their changed Envoy resources."""
    proxies, total = answer.get("proxies") or [], answer.get("proxiesTotal", 0)
    if total:
        yield f"{total} {'proxy' if total == 1 else 'proxies'} would change:"
    elif not answer.get("proxiesReason") and any(
        each["outcome"] != "unchanged" for each in answer.get("results") or ()
    ):
        yield "no proxy would change"
    for proxy in proxies:
        name = "/".join(part for part in (proxy["mesh"], proxy["name"]) if part)
        if proxy["op"] != "change":
            yield f"    {name}: {proxy['op']}, with {proxy['resourcesTotal']} resources"
            continue
        named = [
            f"{_SIGNS[each['op']]} {each['type'].rpartition('.')[2]} {each['name']}"
            for each in proxy["resources"]
        ]
        if (more := proxy["resourcesTotal"] - len(named)) > 0:
            named.append(f"and {more} more")
        yield f"    {name}: {', '.join(named)}"
    if total > len(proxies):
        yield f"    and {total - len(proxies)} more"
    if reason := answer.get("proxiesReason"):
        yield f"changes of proxies are unknown: {reason}"


def call_lines(answer: Answer) -> Iterator[str]:
    """The calls of the last days that would fail, and why there may be others."""
    calls = answer.get("endedCalls") or []
    yield from (f"warning: {each['message']}" for each in calls)
    if (more := answer.get("endedCallsTotal", 0) - len(calls)) > 0:
        yield f"warning: {more} more calls would fail"
    if reason := answer.get("endedCallsReason"):
        yield f"not all calls were checked: {reason}"
