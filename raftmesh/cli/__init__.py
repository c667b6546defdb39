"""`raftmesh`: one command, each subcommand in a file of its own.

A command module has `register(commands)`, which adds its parser and sets `handler`, a
function of the parsed arguments that returns the exit status. Only the module that is
asked for is imported, so `raftmesh version` does not wait for gRPC.
"""

from __future__ import annotations

import argparse
import gc
import importlib
import os
import sys
from collections.abc import Sequence

from cp.version import version as own_version
from raftmesh.cli.kuma.arguments import Refused, translate
from raftmesh.cli.parsing import Parser, fail, unknown
from raftmesh.cli.terminal import filtered_output

# name on the command line -> module; a new command also needs a group and an example in raftmesh/cli/manual/
COMMANDS: tuple[tuple[str, str], ...] = (
    ("cp", "raftmesh.cli.processes.run"),
    ("dp", "raftmesh.cli.processes.dp"),
    ("install", "raftmesh.cli.processes.transparent_proxy"),
    ("uninstall", "raftmesh.cli.processes.transparent_proxy"),
    ("cert", "raftmesh.cli.operations.cert"),
    ("cluster", "raftmesh.cli.operations.cluster"),
    ("mesh", "raftmesh.cli.identity.commands"),
    ("zone", "raftmesh.cli.operations.zone"),
    ("doctor", "raftmesh.cli.doctor.command"),
    ("log", "raftmesh.cli.operations.log"),
    ("backup", "raftmesh.cli.operations.backup"),
    ("restore", "raftmesh.cli.operations.backup"),
    ("encryption", "raftmesh.cli.operations.encryption"),
    ("up", "raftmesh.cli.processes.up"),
    ("apply", "raftmesh.cli.resources.apply"),
    ("delete", "raftmesh.cli.resources.apply"),
    ("get", "raftmesh.cli.resources.get"),
    ("export", "raftmesh.cli.resources.export"),
    ("migrate", "raftmesh.cli.migration.migrate"),
    ("history", "raftmesh.cli.resources.history"),
    ("diff", "raftmesh.cli.resources.history"),
    ("watch", "raftmesh.cli.resources.watch"),
    ("rollback", "raftmesh.cli.resources.rollback"),
    ("plan", "raftmesh.cli.resources.plan"),
    ("lint", "raftmesh.cli.resources.lint"),
    ("inspect", "raftmesh.cli.inspection.inspect"),
    ("explain", "raftmesh.cli.inspection.explain"),
    ("top", "raftmesh.cli.inspection.top"),
    ("suggest", "raftmesh.cli.inspection.suggest"),
    ("generate", "raftmesh.cli.operations.generate"),
    ("gui", "raftmesh.cli.access.gui"),
    ("login", "raftmesh.cli.access.login"),
    ("logout", "raftmesh.cli.access.login"),
    ("revoke", "raftmesh.cli.access.revoke"),
    ("config", "raftmesh.cli.config"),
    ("completion", "raftmesh.cli.completion"),
    ("version", "raftmesh.cli.version"),
)


def build_parser(only: str | None = None) -> argparse.ArgumentParser:
    """The parser of all commands, or of the one named `only`."""
    parser = Parser(prog="raftmesh", description="A service mesh that needs no database.")
    if only is None:
        parser.add_argument("--version", action="version", version=f"raftmesh {own_version()}")
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")
    gc.disable()  # what is imported stays
    for module in dict.fromkeys(m for name, m in COMMANDS if only in (None, name)):
        importlib.import_module(module).register(commands)
    gc.freeze()
    gc.enable()
    return parser


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command; returns its exit status. Invalid arguments are reported on stderr, with status 2."""
    try:
        arguments, warnings = translate(sys.argv[1:] if argv is None else argv, os.environ)
    except Refused as refused:
        fail(str(refused), "raftmesh")
    known = {name for name, _ in COMMANDS}
    first = arguments[0] if arguments and arguments[0] in known else None
    parsed, left = build_parser(first).parse_known_args(arguments)
    if left:
        fail(unknown(left), f"raftmesh {parsed.command}")
    for warning in warnings:
        print(f"Warning: {warning}", file=sys.stderr)
    try:
        with filtered_output():
            return int(parsed.handler(parsed) or 0)
    except KeyboardInterrupt:
        return 130
    except BrokenPipeError:  # `raftmesh get … | head`: the reader closed the pipe
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 0
