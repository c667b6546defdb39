"""The parser of arguments, whose errors read as kumactl's: one `Error: …` and where to find the usage.

argparse prints the whole usage above its message, which hides the message; the words here are those of
kumactl's parser (cobra), so that a script that looks for them finds them. The exit status is argparse's 2.
"""

from __future__ import annotations

import argparse
import os
import re
import sys
from typing import Any, NoReturn

_CHOICE = re.compile(
    r"argument (?P<what>[A-Z]+): invalid choice: '(?P<given>.*?)' \(choose from (?P<known>.*)\)"
)
_GROUPS = ("COMMAND", "ACTION", "VERB", "WHAT", "SOURCE")  # the metavars of sub-commands

_GROUP_ALONE = re.compile(rf"the following arguments are required: ({'|'.join(_GROUPS)})")


class Formatter(argparse.HelpFormatter):
    """argparse makes one for each argument, and imports much to ask for the width of the terminal."""

    def __init__(self, prog: str, **options: Any) -> None:
        super().__init__(prog, **{"width": _columns() - 2, **options})


def _columns() -> int:
    try:
        return int(os.environ.get("COLUMNS") or os.get_terminal_size(sys.__stdout__.fileno()).columns or 80)  # type: ignore[union-attr]
    except (OSError, ValueError, AttributeError):
        return 80


class Parser(argparse.ArgumentParser):
    """The parser of one command; its sub-commands use the same class."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**{"formatter_class": Formatter, **options})

    def format_help(self) -> str:
        """argparse's help with examples; for `raftmesh` itself, the commands in groups."""
        from raftmesh.cli.manual.commands import examples_section, overview

        if self.prog == "raftmesh":
            return overview(self, _columns())
        return super().format_help() + examples_section(self.prog)

    def error(self, message: str) -> NoReturn:
        """Print the error and end the process with status 2; for a group without a sub-command, print its help."""
        if _GROUP_ALONE.fullmatch(message):
            self.print_help()
            self.exit(0)
        fail(as_kumactl(message, self.prog), self.prog)


def as_kumactl(message: str, command: str) -> str:
    """argparse's message about an invalid argument of `command`, in kumactl's wording."""
    choice = _CHOICE.match(message)
    if choice is None or choice["what"] not in _GROUPS:
        return message
    import difflib

    given, known = choice["given"], re.findall(r"[\w-]+", choice["known"])
    text = f'unknown command "{given}" for "{command}"'
    near = difflib.get_close_matches(given, known, n=3)
    return text + (f"; did you mean {' or '.join(near)}?" if near else "")


def unknown(arguments: list[str]) -> str:
    """The message about arguments that the command does not take."""
    first = arguments[0].partition("=")[0]
    return f"unknown flag: {first}" if first.startswith("-") else f"unexpected argument: {first}"


def fail(message: str, command: str) -> NoReturn:
    """Print the error and the remedy, a line each, and end the process with status 2."""
    print(f"Error: {message}\nRun '{command} --help' for usage.", file=sys.stderr)
    sys.exit(2)
