"""`raftmesh apply` and `raftmesh delete`: write resources through whichever replica answers.

All documents of one `apply` are one transaction. `--dry-run` prints them as kumactl does, for use in
a pipe; what they would change is printed between them, in comments.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any

import click

from cp.limits import REASON_BYTES_MAX, TRANSACTION_DOCUMENTS_MAX
from cp.net.headers import REASON_HEADER
from mesh.documents.codec import decode, to_document
from mesh.kinds.base import Kind
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.registry import KINDS
from mesh.resource import Resource
from raftmesh.cli.client import Client
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, all_items, connection_options, kind_of, path_of
from raftmesh.cli.errors import CommandError, Unreachable
from raftmesh.cli.names import copy_name
from raftmesh.cli.output import render
from raftmesh.cli.parameters import complete_kinds, complete_names, mesh_option, reason_option
from raftmesh.cli.resources.batches import batches
from raftmesh.cli.resources.documents import file_option, resources_of, var_option
from raftmesh.cli.resources.plan import Answer, dry_run, proxy_lines, resource_lines, results_lines
from raftmesh.cli.resources.preconditions import (
    conditions,
    expected,
    if_match_option,
    if_none_match_option,
    version_of,
)
from raftmesh.cli.resources.prune import pruned, selector_option


@command()
@file_option
@var_option
@click.option("--dry-run", "is_dry_run", is_flag=True, help="print the resources instead of writing them")
@click.option(
    "--prune", is_flag=True, help="delete resources that have the labels of -l and are not in the documents"
)
@selector_option
@if_match_option
@if_none_match_option
@click.option(
    "--in-batches",
    is_flag=True,
    help=f"write more than {TRANSACTION_DOCUMENTS_MAX} documents in several transactions, each all or none",
)
@reason_option
@connection_options
def apply(
    files: Sequence[str],
    pairs: Sequence[str],
    is_dry_run: bool,
    prune: bool,
    selector: Sequence[str],
    if_match: str,
    if_none_match: str | None,
    in_batches: bool,
    reason: str,
    connection: Connection,
) -> int:
    """Create or update resources, all or none."""
    if selector and not prune:
        raise CommandError("-l: requires --prune")
    given, client = _written(resources_of(files, pairs)), connection.client()
    resources = [resource for resource, _ in given]
    operations = conditions(
        [{"op": "put", "resource": document} for _, document in given], expected(if_match, if_none_match)
    )
    if len(operations) > TRANSACTION_DOCUMENTS_MAX and not in_batches:
        raise CommandError(
            f"{len(operations)} documents: more than the {TRANSACTION_DOCUMENTS_MAX} of one transaction. "
            "Use --in-batches to write several transactions, each all or none"
        )
    if is_dry_run and not prune:
        return _show(resources, _planned(client, operations))
    if prune:
        operations += pruned(client, resources, selector)
    if is_dry_run:
        return _show(resources, dry_run(client, operations))
    for operation in operations:
        if operation["op"] == "delete":
            print(f"to be pruned: {_named(operation)}")
    for batch in batches(operations) if in_batches else [operations]:
        for result in transact(client, batch, reason):
            for warning in result.get("warnings") or []:
                print(f"Warning: {warning}", file=sys.stderr)
            print(f"resource {_named(result)} {str(result['outcome']).capitalize()}")
    return 0


def _written(given: list[tuple[Resource, dict[str, Any]]]) -> list[tuple[Resource, dict[str, Any]]]:
    """Without what the control plane computes itself, which `kumactl export` prints, too."""
    for kind in sorted({resource.kind for resource, _ in given if KINDS[resource.kind].read_only}):
        print(f"Warning: {kind} has no effect: the control plane computes it itself", file=sys.stderr)
    return [each for each in given if not KINDS[each[0].kind].read_only]


def _named(thing: dict[str, Any]) -> str:
    return f'type="{thing["type"]}" mesh="{thing["mesh"]}" name="{thing["name"]}"'


def _planned(client: Client, operations: list[dict[str, Any]]) -> Answer | None:
    """The plan; None without a control plane, which printing the documents does not need."""
    try:
        return dry_run(client, operations)
    except Unreachable as error:
        print(f"Warning: cannot show what would change: {error}", file=sys.stderr)
        return None


def _show(resources: list[Resource], plan: Answer | None) -> int:
    """Print the documents, with the planned changes of each as comments, so that the output is valid YAML."""
    results = list(plan["results"]) if plan else []
    for n, resource in enumerate(resources):
        sys.stdout.write("---\n" if n else "")
        sys.stdout.write(_comments(resource_lines(results[n])) if plan else "")
        sys.stdout.write(render(to_document(resource), "yaml"))
    others = results_lines(results[len(resources) :])
    sys.stdout.write(_comments([*others, *proxy_lines(plan)]) if plan else "")
    return 0


def _comments(lines: Any) -> str:
    return "".join(f"# {line}\n" for line in lines)


def transact(client: Client, operations: list[dict[str, Any]], reason: str) -> list[dict[str, Any]]:
    """Write all or none; returns the outcome of each operation."""
    answer = client.call(
        "POST", "/transactions", body={"operations": operations}, headers=reason_headers(reason)
    )
    return list(answer.body["results"])


def reason_headers(reason: str) -> dict[str, str]:
    """The header for --reason. Raises CommandError if a header cannot hold it."""
    if not reason:
        return {}
    if not reason.isprintable() or len(reason.encode(errors="replace")) > REASON_BYTES_MAX:
        raise CommandError(f"--reason: must be one line of at most {REASON_BYTES_MAX} bytes")
    return {REASON_HEADER: reason}


@command()
@click.argument(
    "kind_name", metavar="TYPE", shell_complete=complete_kinds, help="a kind, such as meshtimeout"
)
@click.argument("name", required=False, shell_complete=complete_names(), help="the name of the resource")
@click.option(
    "--silent",
    is_flag=True,
    help="in place of NAME: all proxies of this type that are silent, also those whose removal is held",
)
@mesh_option()
@if_match_option
@reason_option
@connection_options
def delete(
    kind_name: str,
    name: str | None,
    silent: bool,
    mesh: str,
    if_match: str,
    reason: str,
    connection: Connection,
) -> int:
    """Delete a resource."""
    kind = kind_of(kind_name)
    if silent:
        if name is not None or if_match:
            raise CommandError("--silent: cannot be combined with NAME or --if-match")
        return _delete_silent(connection.client(), kind, mesh if kind.scope == "mesh" else "", reason)
    if name is None:
        raise CommandError("NAME: is required, unless --silent is given")
    headers = reason_headers(reason)
    if if_match:
        headers["If-Match"] = f'"{version_of(if_match, "--if-match")}"'
    client = connection.client()
    answer = client.call("DELETE", path_of(kind, mesh, name), headers=headers, missing_ok=True)
    if answer.status == 404 and (copy := copy_name(client, kind, mesh, name)) != name:
        if kind.name not in INSIGHT_OF_KIND and copy.startswith(f"{name}-"):
            remedy = f'to delete the copy from another cluster, name it "{copy}"'
            raise CommandError(f'there is no {kind.name} with name "{name}"; {remedy}')
        answer = client.call("DELETE", path_of(kind, mesh, copy), headers=headers, missing_ok=True)
    if answer.status == 404:
        raise CommandError(f'there is no {kind.name} with name "{name}"')
    print(f'deleted {kind.name} "{name}"')
    return 0


def _delete_silent(client: Client, kind: Kind, mesh: str, reason: str) -> int:
    """Delete the proxies whose insights say that they are silent."""
    if kind.name not in INSIGHT_OF_KIND:
        raise CommandError(f"--silent: applies only to {', '.join(INSIGHT_OF_KIND)}")
    stored = {each["name"] for each in all_items(client, path_of(kind, mesh))}
    insights = map(decode, all_items(client, path_of(KINDS[INSIGHT_OF_KIND[kind.name]], mesh)))
    names = [each.name for each in insights if each.spec.is_silent and each.name in stored]
    operations = [{"op": "delete", "type": kind.name, "mesh": mesh, "name": name} for name in names]
    for batch in batches(operations) if operations else ():
        for result in transact(client, batch, reason):
            print(f'deleted {kind.name} "{result["name"]}"')
    if not names:
        print(f"no {kind.name} is silent")
    return 0
