"""The page of all commands, from their parsers."""

from __future__ import annotations

from raftmesh.cli import build_parser
from raftmesh.cli.common import add_connection_flags
from raftmesh.cli.manual.commands import Command, describe, grouped
from raftmesh.cli.manual.examples import examples_text
from raftmesh.cli.parsing import Parser
from scripts.reference.markdown import code, prose, table


def page() -> list[str]:
    """Its paragraphs."""
    parser = Parser(prog="raftmesh")
    add_connection_flags(parser)
    connection, groups = describe(parser).arguments, grouped(describe(build_parser()))
    contents = (
        f"- {title}: " + ", ".join(f"[{each.word}](#raftmesh-{each.word})" for each in commands)
        for title, commands in groups.items()
    )
    paragraphs = ["# Commands", "[cli.md](../cli.md) shows how they work together.", "\n".join(contents)]
    for command in (each for commands in groups.values() for each in commands):
        paragraphs += [
            f"## {command.name}",
            *_details(command, connection),
            f"```sh\n{examples_text(command.name)}```",
        ]
        for each in list(command.walk())[1:]:
            paragraphs += [f"### {each.name}", *_details(each, connection)]
    flags = table(("flag", "meaning"), ((code(written), meaning) for written, meaning in connection))
    return [*paragraphs, "## Connection flags", flags]


def _details(command: Command, connection: tuple[tuple[str, str], ...]) -> list[str]:
    shared = connection if set(connection) <= set(command.arguments) else ()
    rows = [
        (code(written), meaning) for written, meaning in command.arguments if (written, meaning) not in shared
    ]
    rows += [("[connection flags](#connection-flags)", "")] * bool(shared)
    arguments = command.usage.removeprefix(command.name).strip()
    summary = prose(command.summary[:1].upper() + command.summary[1:])
    return [
        f"{summary}." + (arguments and f" Arguments: `{arguments}`"),
        table(("argument", "meaning"), rows),
    ]
