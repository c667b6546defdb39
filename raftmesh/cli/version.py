"""`raftmesh version`: the versions of this command and of its control plane.

raftmesh's own versions come first. The other lines are kumactl's, for scripts that parse them: they name the version of
Kuma with which this one is compatible.
"""

from __future__ import annotations

import argparse
import platform
import sys
from typing import Any

from cp.version import BASED_ON_KUMA, PRODUCT, version
from raftmesh.cli.common import add_connection_flags, client_of, guarded
from raftmesh.cli.errors import CommandError


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `version`."""
    parser = commands.add_parser("version", help="print the versions of this command and the control plane")
    parser.add_argument(
        "-a", "--detailed", action="store_true", help="also print the Python version and the platform"
    )
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(handle))


def handle(args: argparse.Namespace) -> int:
    """Print the versions; without a control plane, only this command's."""
    ours, problem = [f"client {version()}"], ""
    there: dict[str, Any] = {}
    try:
        body = client_of(args).call("GET", "/").body
        there = body if isinstance(body, dict) else {}
        ours.append(f"server {(there.get('raftmesh') or {}).get('version', 'none')}")
    except CommandError as error:
        problem = str(error)
    print(f"raftmesh: {', '.join(ours)}")
    print(f"Client: {PRODUCT} {BASED_ON_KUMA}")
    if problem:
        print(f"Unable to connect to control plane: {problem}", file=sys.stderr)
    else:
        print(f"Server: {there.get('product', '')} {there.get('version', '')}")
        _compare(str(there.get("version", "")))
    if args.detailed:
        print(f"Python: {platform.python_version()}")
        print(f"Platform: {platform.system()} {platform.machine()}")
    return 0


def _compare(there: str) -> None:
    """Print kumactl's warning if the minor versions differ: the server may know other kinds."""
    minor = there.rpartition(".")[0]
    if minor != BASED_ON_KUMA.rpartition(".")[0]:
        warning = (
            f"You are using raftmesh version {BASED_ON_KUMA} for {PRODUCT}, but the server returned version:"
        )
        print(f"WARNING: {warning} {there}", file=sys.stderr)
