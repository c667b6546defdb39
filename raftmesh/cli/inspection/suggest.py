"""`raftmesh suggest`: prints the documents that fit the observed traffic. It changes nothing.

How much was observed is said in comments, which stay with the file, and on standard error if the output is redirected.
"""

from __future__ import annotations

import argparse
import sys

import yaml

from raftmesh.cli.common import add_connection_flags, client_of, guarded
from raftmesh.cli.errors import CommandError
from raftmesh.cli.tables import human_duration
from raftmesh.cli.terminal import is_terminal

UNVERIFIED = (
    "Callers report their own calls, so a compromised proxy can add any call of its own. "
    "Keep only the callers that you expect."
)


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = commands.add_parser("suggest", help="print policies that fit the traffic of the last days")
    add = parser.add_argument
    add(
        "what",
        choices=("reachable-backends", "permissions"),
        help="Dataplanes that reach only what they called, or MeshTrafficPermissions for the callers that were seen",
    )
    add("-m", "--mesh", default="default", help="the mesh (default: default)")
    add("--since", default="7d", help="how far to look back, at most 31d (default: 7d)")
    add("--strict", action="store_true", help="fail if there is a warning that calls may be missing")
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(handle))


def handle(args: argparse.Namespace) -> int:
    params = {"type": args.what, "mesh": args.mesh, "since": args.since}
    answer = client_of(args).call("GET", "/traffic/suggestions", params=params).body
    coverage, warnings = answer["coverage"], answer["warnings"]
    if coverage["since"] is None or (args.strict and warnings):
        raise CommandError(f"too little traffic was observed: {'; '.join(warnings)}")
    observed = human_duration(coverage["observedSeconds"])
    remarks = [
        f"Fits the calls in mesh {args.mesh} during {observed} of observation since {coverage['since']}.",
        *(f"Warning: {each}" for each in warnings),
        *(f"Note: {each}" for each in answer["notes"]),
        *([UNVERIFIED] if answer["items"] else []),
        "Calls that were not seen will fail. Review it, then: raftmesh plan -f FILE"
        if answer["items"]
        else "There is nothing to suggest.",
    ]
    for line in "\n".join(remarks).splitlines():
        print(f"# {line}")
        if not is_terminal(sys.stdout):
            print(line, file=sys.stderr)
    print(yaml.safe_dump_all(answer["items"], sort_keys=False), end="")
    return 0
