"""`raftmesh apply` and `raftmesh delete`: write resources through whichever replica answers.

All documents of one `apply` are one transaction. `--dry-run` prints them as kumactl does, for use in
a pipe; what they would change is printed between them, in comments.
"""

from __future__ import annotations

import argparse
import sys
from typing import Any

from cp.limits import REASON_BYTES_MAX, TRANSACTION_DOCUMENTS_MAX
from cp.net.headers import REASON_HEADER
from mesh.documents.codec import decode, to_document
from mesh.kinds.base import Kind
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.registry import KINDS
from mesh.resource import Resource
from raftmesh.cli.client import Client
from raftmesh.cli.common import add_connection_flags, all_items, client_of, guarded, kind_of, path_of, render
from raftmesh.cli.errors import CommandError, Unreachable
from raftmesh.cli.names import copy_name
from raftmesh.cli.resources.batches import batches
from raftmesh.cli.resources.documents import add_document_flags, resources_of
from raftmesh.cli.resources.plan import Answer, dry_run, proxy_lines, resource_lines, results_lines
from raftmesh.cli.resources.preconditions import add_if_match, add_if_none_match, conditions, version_of
from raftmesh.cli.resources.prune import add_prune_flags, pruned


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = commands.add_parser("apply", help="create or update resources, all or none")
    add_document_flags(parser)
    parser.add_argument("--dry-run", action="store_true", help="print the resources instead of writing them")
    add_prune_flags(parser)
    add_if_match(parser)
    add_if_none_match(parser)
    parser.add_argument(
        "--in-batches",
        action="store_true",
        help=f"write more than {TRANSACTION_DOCUMENTS_MAX} documents in several transactions, each all or none",
    )
    add_reason_flag(parser)
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(handle_apply))

    parser = commands.add_parser("delete", help="delete a resource")
    parser.add_argument("type", metavar="TYPE", help="a kind, such as meshtimeout")
    parser.add_argument("name", metavar="NAME", nargs="?", help="the name of the resource")
    parser.add_argument(
        "--silent",
        action="store_true",
        help="in place of NAME: all proxies of this type that are silent, also those whose removal is held",
    )
    parser.add_argument("-m", "--mesh", default="default", help="the name of the mesh")
    add_if_match(parser)
    add_reason_flag(parser)
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(handle_delete))


def handle_apply(args: argparse.Namespace) -> int:
    """Write all documents in one transaction, so that an invalid one changes nothing."""
    if args.selector and not args.prune:
        raise CommandError("-l: requires --prune")
    given, client = _written(resources_of(args)), client_of(args)
    resources = [resource for resource, _ in given]
    operations = conditions([{"op": "put", "resource": document} for _, document in given], args)
    if len(operations) > TRANSACTION_DOCUMENTS_MAX and not args.in_batches:
        raise CommandError(
            f"{len(operations)} documents: more than the {TRANSACTION_DOCUMENTS_MAX} of one transaction. "
            "Use --in-batches to write several transactions, each all or none"
        )
    if args.dry_run and not args.prune:
        return _show(resources, _planned(client, operations))
    if args.prune:
        operations += pruned(client, resources, args.selector)
    if args.dry_run:
        return _show(resources, dry_run(client, operations))
    for operation in operations:
        if operation["op"] == "delete":
            print(f"to be pruned: {_named(operation)}")
    for batch in batches(operations) if args.in_batches else [operations]:
        for result in transact(client, batch, args.reason):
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


def add_reason_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--reason", default="", help="the reason for the change; recorded in the history")


def reason_headers(reason: str) -> dict[str, str]:
    """The header for --reason. Raises CommandError if a header cannot hold it."""
    if not reason:
        return {}
    if not reason.isprintable() or len(reason.encode(errors="replace")) > REASON_BYTES_MAX:
        raise CommandError(f"--reason: must be one line of at most {REASON_BYTES_MAX} bytes")
    return {REASON_HEADER: reason}


def handle_delete(args: argparse.Namespace) -> int:
    kind = kind_of(args.type)
    if args.silent:
        return _delete_silent(kind, args)
    if args.name is None:
        raise CommandError("NAME: is required, unless --silent is given")
    headers = reason_headers(args.reason)
    if args.if_match:
        headers["If-Match"] = f'"{version_of(args.if_match, "--if-match")}"'
    client = client_of(args)
    answer = client.call("DELETE", path_of(kind, args.mesh, args.name), headers=headers, missing_ok=True)
    if answer.status == 404 and (copy := copy_name(client, kind, args.mesh, args.name)) != args.name:
        if kind.name not in INSIGHT_OF_KIND and copy.startswith(f"{args.name}-"):
            remedy = f'to delete the copy from another cluster, name it "{copy}"'
            raise CommandError(f'there is no {kind.name} with name "{args.name}"; {remedy}')
        answer = client.call("DELETE", path_of(kind, args.mesh, copy), headers=headers, missing_ok=True)
    if answer.status == 404:
        raise CommandError(f'there is no {kind.name} with name "{args.name}"')
    print(f'deleted {kind.name} "{args.name}"')
    return 0


def _delete_silent(kind: Kind, args: argparse.Namespace) -> int:
    """Delete the proxies whose insights say that they are silent."""
    if kind.name not in INSIGHT_OF_KIND:
        raise CommandError(f"--silent: applies only to {', '.join(INSIGHT_OF_KIND)}")
    if args.name is not None or args.if_match:
        raise CommandError("--silent: cannot be combined with NAME or --if-match")
    client, mesh = client_of(args), args.mesh if kind.scope == "mesh" else ""
    stored = {each["name"] for each in all_items(client, path_of(kind, mesh))}
    insights = map(decode, all_items(client, path_of(KINDS[INSIGHT_OF_KIND[kind.name]], mesh)))
    names = [each.name for each in insights if each.spec.is_silent and each.name in stored]
    operations = [{"op": "delete", "type": kind.name, "mesh": mesh, "name": name} for name in names]
    for batch in batches(operations) if operations else ():
        for result in transact(client, batch, args.reason):
            print(f'deleted {kind.name} "{result["name"]}"')
    if not names:
        print(f"no {kind.name} is silent")
    return 0
