"""Man pages in the macros of man(7): one for `raftmesh`, and one for each command with its subcommands. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from raftmesh.cli.manual.commands import Command, grouped
from raftmesh.cli.manual.examples import examples_text

_OF_ALL_COMMANDS = {
    "ENVIRONMENT": {
        "RAFTMESH_CP_ADDRESS": "URLs of the API, separated by commas, instead of a context",
        "RAFTMESH_CP_TOKEN": "the token for these addresses, or for those of --cp-address",
        "NO_COLOR": "print no colours",
    },
    "FILES": {
        "~/.raftmesh/config": "the contexts: control planes, and the tokens for them",
        "/etc/raftmesh/config.yaml": "the settings of a replica under systemd",
        "/var/lib/raftmesh": "the data of a replica",
    },
    "EXIT STATUS": {
        "0": "success",
        "1": "the command failed, or found an error",
        "2": "wrong arguments",
        "64, 77, 78": "wrong files of a proxy, a refused proxy, wrong settings of a replica; a restart does not help",
    },
}
# Without these, a formatter may print typographic characters, which a shell does not understand.
_ESCAPES = str.maketrans({"\\": r"\e", "-": r"\-", "'": r"\(aq", "`": r"\(ga", "~": r"\(ti", "^": r"\(ha"})


def pages(root: Command, version: str) -> dict[str, str]:
    """The text of each page, by its path below a directory of MANPATH."""
    bodies = [(root, _overview(root)), *((each, _details(each)) for each in root.subcommands)]
    return {f"man1/{_title(each)}.1": "\n".join([*_head(each, version), *body, ""]) for each, body in bodies}


def _title(command: Command) -> str:
    return command.name.replace(" ", "-")


def _text(text: str) -> str:
    escaped = re.sub(r"[^\x00-\x7f]", lambda found: rf"\[u{ord(found[0]):04X}]", text.translate(_ESCAPES))
    return r"\&" + escaped if escaped.startswith(".") else escaped


def _head(command: Command, version: str) -> Iterator[str]:
    yield f'.TH {_title(command).upper()} 1 "" "raftmesh {version}" "raftmesh manual"'
    yield from (".nh", ".ad l", ".SH NAME", _text(f"{_title(command)} - {command.summary}"))
    yield from (".SH SYNOPSIS", _text(command.usage))


def _terms(terms: Iterable[tuple[str, str]]) -> Iterator[str]:
    for term, meaning in terms:
        yield from (".TP", rf"\fB{_text(term)}\fR".replace(",", r",\:"), _text(meaning))


def _examples(command: Command) -> list[str]:
    return [".SH EXAMPLES", ".nf", *map(_text, examples_text(command.name).splitlines()), ".fi"]


def _overview(root: Command) -> Iterator[str]:
    yield ".SH COMMANDS"
    for title, commands in grouped(root).items():
        yield f".SS {title}"
        yield from _terms((f"{_title(each)}(1)", each.summary) for each in commands)
    yield from _examples(root)
    for title, terms in _OF_ALL_COMMANDS.items():
        yield f".SH {title}"
        yield from _terms(terms.items())


def _details(command: Command) -> Iterator[str]:
    yield from _examples(command)
    yield ".SH COMMANDS" if command.subcommands else ".SH OPTIONS"
    for each in command.walk():
        if each is not command:
            yield from (f".SS {_text(each.name)}", _text(each.summary), ".PP", _text(each.usage))
        yield from _terms(each.arguments)
    yield from (".SH SEE ALSO", ".BR raftmesh (1)")
