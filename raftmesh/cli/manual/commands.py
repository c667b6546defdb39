"""The commands as plain values, read from their parsers; and the help of `raftmesh` itself."""

from __future__ import annotations

import argparse
import textwrap
from collections.abc import Iterator
from typing import NamedTuple

from raftmesh.cli.manual.examples import examples_text

GROUPS = {
    "Run": ("up", "cp", "dp", "install", "uninstall"),
    "Read and change resources": ("get", "plan", "apply", "delete", "lint", "export"),
    "See the mesh, and find faults": ("doctor", "top", "inspect", "explain", "suggest"),
    "History": ("history", "diff", "watch", "rollback"),
    "Security": ("gui", "login", "logout", "generate", "revoke", "mesh", "encryption"),
    "Cluster and zones": ("cluster", "cert", "backup", "restore", "log", "zone", "migrate"),
    "This command": ("config", "completion", "version"),
}
_MORE = """
Flags and examples of a command: raftmesh COMMAND --help
Step by step: docs/howto/README.md. Man pages: raftmesh install man
"""


class Command(NamedTuple):
    """name: such as "raftmesh cluster join". usage: one line. arguments: (how it is written, its help)."""

    name: str
    summary: str
    usage: str
    arguments: tuple[tuple[str, str], ...]
    subcommands: tuple[Command, ...]

    @property
    def word(self) -> str:
        """The last word of its name."""
        return self.name.rpartition(" ")[2]

    def walk(self) -> Iterator[Command]:
        """This command, and all below it."""
        yield self
        for each in self.subcommands:
            yield from each.walk()


def describe(parser: argparse.ArgumentParser, summary: str = "") -> Command:
    """The command of a parser. argparse has no public way to list arguments."""
    formatter = argparse.HelpFormatter(parser.prog)
    usage, arguments, subcommands = [parser.prog], [], list[Command]()
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            usage.append(str(action.metavar or "COMMAND"))
            subcommands += (
                describe(action.choices[each.dest], each.help or "") for each in action._choices_actions
            )
        elif action.dest != "help" and action.help != argparse.SUPPRESS:
            value = formatter._format_args(action, action.dest.rpartition(".")[2].upper())
            written = f"{', '.join(action.option_strings)} {value}".strip()
            arguments.append((written, formatter._expand_help(action) if action.help else ""))
            if action.required or not action.option_strings:
                usage += filter(None, [*action.option_strings[:1], value])
    if not subcommands and any(written.startswith("-") for written, _ in arguments):
        usage.append("[FLAGS]")
    summary = summary or parser.description or ""
    return Command(parser.prog, summary, " ".join(usage), tuple(arguments), tuple(subcommands))


def grouped(root: Command) -> dict[str, list[Command]]:
    """The commands of `raftmesh` by the title of their group."""
    known = {each.word: each for each in root.subcommands}
    return {title: [known[name] for name in names if name in known] for title, names in GROUPS.items()}


def overview(parser: argparse.ArgumentParser, columns: int) -> str:
    """The text of `raftmesh --help`."""
    lines = [parser.format_usage(), parser.description or ""]
    for title, commands in grouped(describe(parser)).items():
        lines.append(f"\n{title}:")
        for each in commands:
            name = f"  {each.word:<11} "
            lines += textwrap.wrap(
                each.summary, max(columns, 40), initial_indent=name, subsequent_indent=" " * len(name)
            )
    return "\n".join(lines) + "\n" + examples_section(parser.prog) + _MORE


def examples_section(command: str) -> str:
    """The end of a command's help; "" if it has no examples."""
    text = examples_text(command)
    return text and "\nExamples:\n" + textwrap.indent(text, "  ")
