"""Paths into the JSON form of an Envoy resource, and how to find the same place in another version of it.

A path is a JSON pointer (`/filterChains/0/name`) or its shorter form (`filterChains[0].name`; a key with dots is
quoted: `typedExtensionProtocolOptions["envoy.extensions…"]`). Field names may also have the form of the proto files:
`connect_timeout` is `connectTimeout`.

In a list, the same place means the same element, not the same index: if an earlier element is removed, the others
keep their identity. Common beginnings and ends of both lists are skipped, equal elements in between are matched, and
the rest is paired in order.
"""

import re
from collections.abc import Sequence
from difflib import SequenceMatcher
from typing import Any, Final

from xds.envoy.explain.json_diff import equal_ends, escape_key

type Step = str | int
type Path = tuple[Step, ...]

PATH_CHARS_MAX = 2_000

_PART = re.compile(r"""\.?([^.\[\]"]+)|\[(\d+)\]|\["([^"]*)"\]""")
_SNAKE = re.compile(r"_([a-z0-9])")


class _Absent:
    """The sentinel for a missing JSON value, as distinct from null."""

    def __repr__(self) -> str:
        return "ABSENT"


ABSENT: Final = _Absent()


def parse(text: str) -> Path:
    """Parse a JSON pointer or a dotted path into keys and list indexes. Raises ValueError."""
    if len(text) > PATH_CHARS_MAX:
        raise ValueError(f"longer than {PATH_CHARS_MAX} characters")
    if not text or text == "/":
        return ()
    if text.startswith("/"):
        parts = (part.replace("~1", "/").replace("~0", "~") for part in text[1:].split("/"))
        return tuple(_step(part) for part in parts)
    return tuple(_dotted(text))


def _dotted(text: str) -> list[Step]:
    steps: list[Step] = []
    at = 0
    while at < len(text):
        match = _PART.match(text, at)
        if match is None or (match.start() == 0 and text.startswith(".")):
            raise ValueError(f'{text[at : at + 20]!r} is neither .field, [number] nor ["key"]')
        name, number, key = match.groups()
        steps.append(_step(name) if name is not None else int(number) if number is not None else key)
        at = match.end()
    return steps


def _step(part: str) -> Step:
    return int(part) if part.isdecimal() and len(part) < 10 else part


def pointer(path: Path) -> str:
    """Return a path as a JSON pointer."""
    return "".join("/" + escape_key(str(step)) for step in path)


def normalize_path(path: Path, document: Any) -> Path:
    """Convert a path's snake_case field names to camelCase, unless the document contains them as written."""
    steps: list[Step] = []
    for step in path:
        if isinstance(document, dict) and str(step) not in document:
            step = _SNAKE.sub(lambda found: found.group(1).upper(), str(step))
        elif isinstance(document, dict):
            step = str(step)
        steps.append(step)
        document = _inner(document, step)
    return tuple(steps)


def value_at(document: Any, path: Path) -> Any:
    """Return the value at a path; ABSENT if there is none."""
    for step in path:
        document = _inner(document, step)
    return document


def _inner(document: Any, step: Step) -> Any:
    if isinstance(document, dict):
        return document.get(str(step), ABSENT)
    if isinstance(document, list) and isinstance(step, int) and step < len(document):
        return document[step]
    return ABSENT


def counterpart(before: Any, after: Any, path: Path) -> Any:
    """Return the value in `after` that corresponds to `path` in `before`; ABSENT if it no longer exists.

    List elements are followed even if their index has changed.
    """
    for step in path:
        if isinstance(before, list) and isinstance(after, list) and isinstance(step, int):
            other = _same_element(before, after, step)
            after = ABSENT if other is None else after[other]
        else:
            after = _inner(after, step)
        before = _inner(before, step)
    return after


def _same_element(before: Sequence[Any], after: Sequence[Any], index: int) -> int | None:
    """The index in `after` of the element `index` of `before`."""
    start, end = equal_ends(before, after)
    if index < start:
        return index
    if index >= len(before) - end:
        return index - len(before) + len(after)
    return _paired(before[start : len(before) - end], after[start : len(after) - end], index - start, start)


def _paired(before: Sequence[Any], after: Sequence[Any], index: int, offset: int) -> int | None:
    """As `_same_element`, for lists without common beginnings and ends."""
    matcher = SequenceMatcher(
        None, [repr(element) for element in before], [repr(element) for element in after], False
    )
    for _, i1, i2, j1, j2 in matcher.get_opcodes():
        if i1 <= index < i2:
            return offset + j1 + index - i1 if j1 + index - i1 < j2 else None
    return None
