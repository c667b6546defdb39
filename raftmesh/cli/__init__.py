"""Implement the `raftmesh` command line with click. `SECTIONS` below names the module of each command.

A command is a typed function with click's decorators. It returns its exit status, or None for 0, and raises
CommandError to fail. Only the module of the command that runs is imported, so `raftmesh version` does not load gRPC.

Nearly all the time of a short command goes into imports. So a module that such commands import must not load asyncio or
iterate over the kinds at its top level, which tests/integration/cli/test_imports.py checks. The program skips the
interpreter's teardown, so files must be closed explicitly.
"""

import atexit
import contextlib
import json
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

import click

from dp.errors import RunnerError
from raftmesh.cli.command import Group, LazyCommands, report_usage_error
from raftmesh.cli.errors import CommandError, HarmfulWrite
from raftmesh.cli.kuma.arguments import Refused, translate
from raftmesh.cli.output import discard_output, filtered_output, report_os_error
from raftmesh.client.errors import with_remedy
from raftmesh_api.version import version as installed_version

PROGRAM = "raftmesh"
COMPLETION_VARIABLE = "_RAFTMESH_COMPLETE"

# Heading in the help -> command -> "module:function" below raftmesh.cli. Each needs an example in manual/examples.py.
SECTIONS = {
    "Set up and run": {
        "up": "processes.up:up",
        "compose": "compose:compose",
        "cp": "processes.run:cp",
        "mesh": "identity.commands:mesh_group",
        "dp": "processes.dp_group:dp",
        "node-agent": "node_agent:node_agent",
        "install": "processes.transparent_proxy:install_group",
        "uninstall": "processes.transparent_proxy:uninstall_group",
    },
    "Read and change resources": {
        "get": "resources.get:get",
        "describe": "resources.describe:describe",
        "plan": "resources.plan:plan",
        "apply": "resources.apply:apply",
        "canary": "operations.guards:canary",
        "guard": "operations.guards:guard_group",
        "edit": "resources.edit:edit",
        "delete": "resources.delete:delete",
        "sync": "sync.command:sync",
        "lint": "resources.lint:lint",
        "export": "resources.export:export",
    },
    "Observe and troubleshoot": {
        "status": "inspection.status:status",
        "gui": "access.gui:gui",
        "doctor": "doctor.command:doctor",
        "silence": "operations.silences:silence_group",
        "top": "inspection.top:top",
        "tap": "inspection.tap:tap",
        "inspect": "inspection.inspect:inspect",
        "explain": "inspection.explain:explain",
        "suggest": "inspection.suggest:suggest",
    },
    "History": {
        "history": "resources.history:history",
        "diff": "resources.history:diff",
        "watch": "resources.history:watch",
        "undo": "resources.rollback:undo",
        "rollback": "resources.rollback:rollback",
    },
    "Security": {
        "login": "access.login:login",
        "logout": "access.login:logout",
        "generate": "operations.generate:generate",
        "revoke": "access.revoke:revoke",
        "readmit": "access.instances:readmit",
        "encryption": "operations.encryption:encryption",
    },
    "Cluster and zones": {
        "cluster": "operations.cluster:cluster",
        "cert": "operations.cert:cert",
        "backup": "operations.backup:backup",
        "restore": "operations.restore:restore",
        "confirm": "operations.confirm:confirm",
        "log": "operations.log:log_group",
        "zone": "operations.multizone.zone:zone_group",
        "migrate": "migration.migrate:migrate",
    },
    "Settings": {
        "config": "config:config",
        "docs": "manual.documentation:docs",
        "completion": "manual.commands:completion",
        "version": "version:print_version",
    },
}
COMMANDS = {name: place for section in SECTIONS.values() for name, place in section.items()}
# `make reference` writes the summary of each command here, because some commands load the whole control plane.
SUMMARIES_PATH = Path(__file__).parent / "manual" / "summaries.json"


class _Root(Group):
    """`raftmesh` itself, whose help lists the commands in sections."""

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        summaries = json.loads(SUMMARIES_PATH.read_text())
        for title, names in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(f"{name:<10}", summaries[name]) for name in names])


def _print_version(ctx: click.Context, _: click.Parameter, is_given: bool) -> None:
    if is_given and not ctx.resilient_parsing:
        print(f"{PROGRAM} {installed_version()}")
        ctx.exit()


@click.group(
    PROGRAM,
    cls=_Root,
    commands=LazyCommands(COMMANDS),
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110},
    epilog="\b\nFlags and examples of a command: raftmesh COMMAND --help\n"
    "The manual: raftmesh docs. Man pages: raftmesh install man",
)
@click.option(
    "--version", is_flag=True, expose_value=False, callback=_print_version, help="print the version"
)
def root() -> None:
    """A service mesh that needs no database."""


def run_program() -> NoReturn:
    """Run `main` as the whole program, and exit without freeing every module, which takes 5 % of a short command."""
    if (
        os.getpid() == 1
    ):  # the kernel discards a signal for a container's first process until that has a handler
        import signal

        signal.signal(signal.SIGTERM, lambda number, frame: os._exit(128 + number))
    # Before the imports of the command, which take a second.
    if any("rmj2." in argument for argument in sys.argv):
        from raftmesh.cli.process_list import hide_join_tokens

        hide_join_tokens()
    statuses: list[int] = []

    @atexit.register  # registered first, so it runs after all other handlers, and after threads have ended
    def exit_without_teardown() -> None:
        with contextlib.suppress(OSError, ValueError):  # the interpreter reports a failure to flush
            for stream in filter(None, (sys.stdout, sys.stderr)):
                stream.flush()
            if statuses:
                os._exit(statuses[0])

    statuses.append(main())
    sys.exit(statuses[0])


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command and return its exit status: 1 for a failure, 2 for invalid arguments."""
    if instruction := os.environ.get(COMPLETION_VARIABLE):
        from click.shell_completion import shell_complete

        return shell_complete(root, {}, PROGRAM, COMPLETION_VARIABLE, instruction)
    with filtered_output():
        try:
            return _run_and_flush(sys.argv[1:] if argv is None else argv)
        except click.UsageError as error:
            return report_usage_error(error)
        except (CommandError, RunnerError) as error:
            print(f"Error: {with_remedy(error)}", file=sys.stderr)
            return error.exit_code if isinstance(error, RunnerError | HarmfulWrite) else 1
        except KeyboardInterrupt:
            return 130
        except BrokenPipeError:  # `raftmesh get … | head`: the reader has all that it wants
            discard_output()
            return 0
        except OSError as error:
            report_os_error(error)
            return 1


def _run_and_flush(argv: Sequence[str]) -> int:
    """Run a command, which has succeeded only once its output is written. Raises OSError."""
    try:
        status = _run(argv)
    except click.exceptions.Exit as done:
        status = done.exit_code
    if sys.__stdout__ is not None:
        sys.stdout.flush()
    return status


def _run(argv: Sequence[str]) -> int:
    try:
        arguments, warnings = translate(argv, os.environ)
    except Refused as refused:
        raise click.UsageError(str(refused)) from None
    for warning in warnings:
        print(f"Warning: {warning}", file=sys.stderr)
    with root.make_context(PROGRAM, arguments) as context:
        return int(root.invoke(context) or 0)
