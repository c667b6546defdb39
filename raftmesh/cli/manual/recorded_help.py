"""Prints a command's help without importing the command, some of which load the whole control plane.

`make reference` records the calls that each command makes to click's HelpFormatter, in help.jsonl. They are replayed
on a real formatter, so the text still fits the terminal. Each line is `[command, [[method, argument, ...], ...]]`.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import click

PATH = Path(__file__).with_name("help.jsonl")


class _Recorder(click.HelpFormatter):
    def __init__(self) -> None:
        super().__init__()
        self.calls: list[list[Any]] = []

    def write(self, string: str) -> None:
        self.calls.append(["write", string])

    def write_usage(self, prog: str, args: str = "", prefix: str | None = None) -> None:
        self.calls.append(["write_usage", prog, args, prefix])

    def write_heading(self, heading: str) -> None:
        self.calls.append(["write_heading", heading])

    def write_paragraph(self) -> None:
        self.calls.append(["write_paragraph"])

    def write_text(self, text: str) -> None:
        self.calls.append(["write_text", text])

    def write_dl(self, rows: Iterable[tuple[str, str]], col_max: int = 30, col_spacing: int = 2) -> None:
        self.calls.append(["write_dl", list(rows), col_max, col_spacing])

    def indent(self) -> None:
        self.calls.append(["indent"])

    def dedent(self) -> None:
        self.calls.append(["dedent"])


def record(context: click.Context) -> Iterator[str]:
    """Yield the lines of help.jsonl for a context's command and for all its subcommands."""
    recorder = _Recorder()
    command = context.command
    command.format_help(context, recorder)
    yield json.dumps([context.command_path, recorder.calls]) + "\n"
    for name, subcommand in command.commands.items() if isinstance(command, click.Group) else ():
        yield from record(click.Context(subcommand, context, name, **subcommand.context_settings))


def replay(context: click.Context, arguments: Sequence[str]) -> str | None:
    """Return the help that a command line requests; None unless it consists of only a command and a help flag.

    Args:
        context: That of the root command.
        arguments: The command line without the program. An empty one requests the program's help.
    """
    if arguments and arguments[-1] not in context.help_option_names:
        return None
    command_path = " ".join([context.command_path, *arguments[:-1]])
    prefix = f"[{json.dumps(command_path)},"
    with PATH.open() as file:
        line = next((line for line in file if line.startswith(prefix)), None)
    if line is None:
        return None
    formatter = context.make_formatter()
    for method, *values in json.loads(line)[1]:
        if method == "write_dl":
            values[0] = map(tuple, values[0])  # JSON has no tuples
        getattr(formatter, method)(*values)
    return formatter.getvalue().rstrip("\n")
