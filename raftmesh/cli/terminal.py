"""What commands write to a terminal: text without control characters, colours and progress.

Much of what a command prints comes from proxies, zones and other users, who must not control the terminal. So all
output of a command passes through `printable` (see `filtered_output`), and only `write_raw` writes escape sequences.
A pipe gets neither colours nor progress.

https://no-color.org: NO_COLOR switches colours off wherever it is set to something.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from collections.abc import Iterator
from typing import Any, TextIO, cast

_COLOURS: dict[str, str] = {"+": "32", "-": "31", "~": "33"}
_VERBS: dict[str, str] = {"create": "32", "add": "32", "delete": "31", "remove": "31", "update": "33"}
_WIDTH = 100
# Control characters, separators of lines, and those that change the direction of text.
_CONTROLS = r"\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069"
_IN_TEXT, _IN_LINE = re.compile(f"[{_CONTROLS}]"), re.compile(rf"[\t\n{_CONTROLS}]")


def printable(text: str, *, multiline: bool = False) -> str:
    """Return the text with each control character escaped as in JSON. multiline: keep line breaks and tabs."""
    return (_IN_TEXT if multiline else _IN_LINE).sub(lambda found: f"\\u{ord(found[0]):04x}", text)


class _Filtered:
    """A text stream that writes only printable text to `unfiltered`."""

    def __init__(self, unfiltered: TextIO) -> None:
        self.unfiltered = unfiltered

    def write(self, text: str) -> int:
        self.unfiltered.write(printable(text, multiline=True))
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.unfiltered, name)


@contextlib.contextmanager
def filtered_output() -> Iterator[None]:
    """Pass everything that the block writes to standard output and standard error through `printable`."""
    out, err = (cast(TextIO, _Filtered(each)) for each in (sys.stdout, sys.stderr))
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
        yield


def write_raw(text: str, stream: TextIO | None = None) -> None:
    """Write our own escape sequences, by default to standard output. Foreign parts must be `printable` already."""
    target = stream or sys.stdout
    while isinstance(target, _Filtered):
        target = target.unfiltered
    target.write(text)
    target.flush()


def is_terminal(stream: TextIO) -> bool:
    """Whether the stream is a terminal."""
    return stream.isatty()


def has_colour(stream: TextIO) -> bool:
    return is_terminal(stream) and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"


def print_coloured(line: str) -> None:
    """Print a line of a plan or a diff, coloured by its first word if standard output shows colours."""
    words = line.split(maxsplit=1)
    code = (_COLOURS | _VERBS).get(words[0], "") if words else ""
    if code and has_colour(sys.stdout):
        write_raw(f"\033[{code}m{printable(line, multiline=True)}\033[0m\n")
    else:
        print(line)


class Progress:
    """A progress line on standard error that is overwritten; nothing if that is not a terminal."""

    def __init__(self, stream: TextIO | None = None) -> None:
        self._stream = stream or sys.stderr
        self._shown = is_terminal(self._stream)

    def __enter__(self) -> Progress:
        return self

    def __exit__(self, *_: object) -> None:
        if self._shown:
            write_raw("\r\033[K", self._stream)

    def show(self, text: str) -> None:
        """Replace the line by what is being done now."""
        if self._shown:
            write_raw(f"\r\033[K{printable(text)[:_WIDTH]}", self._stream)
