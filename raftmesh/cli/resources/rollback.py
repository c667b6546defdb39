"""`raftmesh rollback`: restore resources to their state at a log index or time.

A rollback keeps the history: it writes new events, in one transaction, each on the condition that the
resource has not changed since the plan. The control plane decides what is written
(cp/api/resources/restoration.py).
"""

from __future__ import annotations

import argparse
import sys

from raftmesh.cli.common import add_connection_flags, client_of, guarded, kind_of
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import stored_name
from raftmesh.cli.resources.apply import add_reason_flag, transact
from raftmesh.cli.resources.plan import dry_run, show
from raftmesh.cli.resources.prune import add_selector_flag, labels_of


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = commands.add_parser("rollback", help="restore resources to their state at a log index or time")
    parser.add_argument("type", metavar="KIND", nargs="?", default="", help="a kind, such as meshtimeout")
    parser.add_argument("name", metavar="NAME", nargs="?", default="", help="(default: all of the kind)")
    parser.add_argument("--to", required=True, metavar="INDEX|TIME", help="the log index or time to restore")
    parser.add_argument("-m", "--mesh", default="", help="without KIND: the Mesh and all its resources")
    add_selector_flag(parser)
    parser.add_argument("--all", action="store_true", help="all resources of all meshes")
    add_confirmation_flag(parser)
    add_reason_flag(parser)
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(handle))


def add_confirmation_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--yes", action="store_true", help="do not ask for confirmation")


def confirmed(args: argparse.Namespace) -> bool:
    """Whether to write: by --yes, or by the answer to a question on a terminal."""
    if args.yes:
        return True
    if sys.stdin.isatty() and sys.stdout.isatty():
        return input("Write this? [y/N] ").strip().lower() in ("y", "yes")
    print("nothing was written; repeat with --yes to write")
    return False


def _query(args: argparse.Namespace) -> dict[str, str]:
    labels = ",".join(f"{name}={value}" for name, value in labels_of(args.selector).items())
    query = {"to": args.to, "name": args.name, "mesh": args.mesh, "labels": labels}
    if args.type:
        kind = kind_of(args.type)
        query |= {"type": kind.name, "mesh": (args.mesh or "default") if kind.scope == "mesh" else ""}
        query["name"] = stored_name(client_of(args), kind, query["mesh"], args.name)
    return {name: value for name, value in query.items() if value} | {"consistency": "linearizable"}


def handle(args: argparse.Namespace) -> int:
    if not (args.type or args.mesh or args.selector or args.all):
        raise CommandError("KIND: required, or --mesh, -l label=value or --all")
    client = client_of(args)
    found = client.call("GET", "/history/rollback", params=_query(args)).body
    if not (operations := found["operations"]):
        print(f"nothing to do: nothing differs from {args.to}")
        return 0
    show(dry_run(client, operations))
    for warning in found["warnings"]:
        print(f"warning: {warning}")
    if confirmed(args):
        done = transact(client, operations, args.reason or f"rollback to {args.to}")
        print(f"rolled back: {len(done)}")
    return 0
