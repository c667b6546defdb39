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

from cp.cli.kuma.arguments import Refused, translate
from cp.cli.parsing import Parser, fail, unknown
from cp.cli.terminal import filtered_output
from cp.version import version as own_version

# name on the command line -> module; a new command also needs a group and an example in cp/cli/manual/
COMMANDS: tuple[tuple[str, str], ...] = (
    ("cp", "cp.cli.processes.run"),
    ("dp", "cp.cli.processes.dp"),
    ("install", "cp.cli.processes.transparent_proxy"),
    ("uninstall", "cp.cli.processes.transparent_proxy"),
    ("cert", "cp.cli.operations.cert"),
    ("cluster", "cp.cli.operations.cluster"),
    ("mesh", "cp.cli.identity.commands"),
    ("zone", "cp.cli.operations.zone"),
    ("doctor", "cp.cli.doctor.command"),
    ("log", "cp.cli.operations.log"),
    ("backup", "cp.cli.operations.backup"),
    ("restore", "cp.cli.operations.backup"),
    ("encryption", "cp.cli.operations.encryption"),
    ("up", "cp.cli.processes.up"),
    ("apply", "cp.cli.resources.apply"),
    ("delete", "cp.cli.resources.apply"),
    ("get", "cp.cli.resources.get"),
    ("export", "cp.cli.resources.export"),
    ("migrate", "cp.cli.migration.migrate"),
    ("history", "cp.cli.resources.history"),
    ("diff", "cp.cli.resources.history"),
    ("watch", "cp.cli.resources.watch"),
    ("rollback", "cp.cli.resources.rollback"),
    ("plan", "cp.cli.resources.plan"),
    ("lint", "cp.cli.resources.lint"),
    ("inspect", "cp.cli.inspection.inspect"),
    ("explain", "cp.cli.inspection.explain"),
    ("top", "cp.cli.inspection.top"),
    ("suggest", "cp.cli.inspection.suggest"),
    ("generate", "cp.cli.operations.generate"),
    ("gui", "cp.cli.access.gui"),
    ("login", "cp.cli.access.login"),
    ("logout", "cp.cli.access.login"),
    ("revoke", "cp.cli.access.revoke"),
    ("config", "cp.cli.config"),
    ("completion", "cp.cli.completion"),
    ("version", "cp.cli.version"),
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
