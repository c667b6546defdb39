"""Reads YAML and JSON into JSON values, within limits, and with the same result for every version of PyYAML.

Only PyYAML's parser is used (text to events). The meaning of a document is defined here:
- A plain scalar is null, a boolean (also `yes` and `off`), a number, or otherwise a string. Times remain strings as
  written. A number with a leading zero is refused, because YAML 1.1 and 1.2 disagree on its value.
- Keys are strings, and must be unique in their mapping.
- A merge key (`<<: *a`, `<<: [*a, *b]`, any number of them) adds all keys of the mappings that it names. The mapping's
  own keys take precedence, then those of earlier merges.
- An alias stands for all values of its anchor, and counts as that many, and with their length.
- A text that is valid JSON means what it means in JSON.
- A byte order mark at the start of a line, as `cat` leaves it between two files, is ignored. A character that only
  looks like a space is refused where a space would give the text another structure or value.
"""

import json
import math
import re
import unicodedata
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

import msgspec
import yaml

from raftmesh_base.document_limits import (
    DOCUMENT_BYTES_MAX,
    DOCUMENT_DEPTH_MAX,
    YAML_NUMBER_CHARS_MAX,
    YAML_VALUES_MAX,
)

_TAG = "tag:yaml.org,2002:"
_SPELLINGS = {None: ("null",), True: ("true", "yes", "on"), False: ("false", "no", "off")}
_WORDS: dict[str, Any] = {"": None, "~": None} | {
    written: value
    for value, words in _SPELLINGS.items()
    for word in words
    for written in (word, word.capitalize(), word.upper())
}
_NUMBER_STARTS = frozenset("+-.0123456789")
_INTEGER = re.compile(r"([-+]?)(?:0b([01_]+)|0x([0-9a-fA-F_]+)|0([0-7_]+)|([1-9][0-9_]*|0))")
_INTEGER_BASES = {2: 2, 3: 16, 4: 8, 5: 10}  # by the group that has the digits
_AMBIGUOUS = re.compile(r"[-+]?0[0_]*[1-7]_*[0-7]")  # 007 is 7 in both bases
_LEADING_ZERO = (
    "a number with a leading zero may be octal or decimal; write its decimal value without the zero, "
    "or put it in quotes if it is a string"
)
_FLOAT = re.compile(r"[-+]?[0-9][0-9_]*\.[0-9_]*(?:[eE][-+][0-9]+)?|\.[0-9][0-9_]*(?:[eE][-+][0-9]+)?")
_NOT_FINITE = re.compile(r"[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN)")
_JSON_SCALAR = re.compile(r'"(?:[^"\\]++|\\.)*+"|(-?[0-9]+)(\.[0-9]+)?(?:[eE]([-+]?)([0-9]+))?')
_JSON_COMMENT = re.compile(r"(?:^|[ \t])/[/*](?=\s)", re.MULTILINE)
# No-break and other spaces, as in text copied from a web page. They are rejected where YAML would need a space.
_FALSE_SPACES = "\xa0\u2000-\u200b\u202f\u205f\u2060\u3000\ufeff"
_FALSE_SPACE = re.compile(f"[{_FALSE_SPACES}]")
MISPLACED_SPACE = re.compile(
    rf"(?:^-?|[:\s])[{_FALSE_SPACES}]|[{_FALSE_SPACES}](?:$|#)|\ufeff", re.MULTILINE | re.ASCII
)
"""Matches a plain scalar in which such a character is not between two words."""
CURLY_QUOTED = re.compile("[\u2018-\u201f].*[\u2018-\u201f]", re.DOTALL)
"""Fully matches a plain scalar between the quotes of a word processor."""
# The rest of such a value is never shown, because it may be a password.
_QUOTE = "if the value is a string, put it in quotes"
_UNSUPPORTED_TAG = f"! begins a tag, and this one is not supported here; {_QUOTE}"


class YamlError(ValueError):
    """Invalid YAML, or YAML beyond the limits. `line` and `column` begin at 1; 0 if unknown."""

    def __init__(self, reason: str, line: int = 0, column: int = 0) -> None:
        super().__init__(f"line {line}, column {column}: {reason}" if line else reason)
        self.reason = reason
        self.line = line
        self.column = column


def load(text: str, *, values_max: int = YAML_VALUES_MAX, size_max: int = 0, octal: bool = False) -> Any:
    """Read the only document of `text` that is not empty, or else None, as `load_all` does. Raises YamlError."""
    only = None
    for start, document in _documents(text, values_max, size_max, octal):
        if only is None:
            only = document
        elif document is not None:
            raise _yaml_error(start, "expected one document, found more")
    return only


def load_all(text: str, *, values_max: int = YAML_VALUES_MAX, size_max: int = 0) -> Iterator[Any]:
    """Yield each document of a YAML stream; None for an empty one. Raises YamlError when it reaches an error.

    Args:
        values_max: The limit on scalars, lists and mappings in all documents together, with aliases expanded.
        size_max: The limit on the length that aliases may give the text. By default, that of one resource, or twice
            the length of a longer text.
    """
    return (document for _, document in _documents(text, values_max, size_max, octal=False))


def _documents(text: str, values_max: int, size_max: int, octal: bool) -> Iterator[tuple[yaml.Event, Any]]:
    """Yield each document with its first event.

    Args:
        octal: Whether a leading zero means an octal number, as it does for Kuma, Envoy and Helm. This is for the
            texts that those programs read, too, such as one inside a stored resource, which must keep its meaning.
            Nothing else that is valid YAML is refused as a likely mistake in them either.
    """
    composer = _Composer(values_max, len(text), size_max or max(DOCUMENT_BYTES_MAX, 2 * len(text)), octal)
    try:
        text = _as_yaml(text if octal else _without_byte_order_marks(text))
        for event in yaml.parse(text, Loader=yaml.CSafeLoader):
            if isinstance(event, yaml.ScalarEvent) and not event.style and not octal:
                _check_plain(text, event)
            if isinstance(event, yaml.DocumentStartEvent):
                start = event
            elif isinstance(event, yaml.DocumentEndEvent):
                yield start, composer.finish()
            else:
                composer.take(event)
    except yaml.MarkedYAMLError as error:
        raise _syntax_error(text, error) from None
    except yaml.reader.ReaderError as error:
        lines = text.encode()[: error.position].decode(errors="ignore").split("\n")
        raise YamlError(f"{error.reason}: U+{error.character:04X}", len(lines), len(lines[-1]) + 1) from None
    except UnicodeEncodeError as error:
        raise YamlError(str(error)) from None


def _without_byte_order_marks(text: str) -> str:
    return text.removeprefix("\ufeff").replace("\n\ufeff", "\n")


def _check_plain(text: str, event: yaml.ScalarEvent) -> None:
    """Raise YamlError for a scalar without quotes that is valid YAML, but not what its writer sees."""
    if event.anchor is not None and not event.value:
        raise _yaml_error(event, f"& begins an anchor, but no value follows it; {_QUOTE}")
    if event.value.isascii() or event.start_mark is None or event.end_mark is None:
        return
    if CURLY_QUOTED.fullmatch(event.value):
        raise _yaml_error(event, "curly quotes would be part of the value; replace them with straight ones")
    start = event.start_mark.index
    if misplaced := MISPLACED_SPACE.search(text[start : event.end_mark.index]):
        position = next(_FALSE_SPACE.finditer(text, start + misplaced.start())).start()
        raise YamlError(
            f"{_false_space(text[position])}; replace it with a space, or put the value in quotes",
            text.count("\n", 0, position) + 1,
            position - text.rfind("\n", 0, position),
        )


def _false_space(character: str) -> str:
    name = "byte order mark" if character == "\ufeff" else unicodedata.name(character).lower()
    return f"the {name} (U+{ord(character):04X}) does not count as a space"


def _syntax_error(text: str, error: yaml.MarkedYAMLError) -> YamlError:
    """Return the parser's error, and name the character that caused it, which an editor may not show."""
    reason, mark = " ".join(filter(None, (error.problem, error.context))), error.problem_mark
    if mark is None:
        return YamlError(reason)
    character = text[mark.index : mark.index + 1]
    if character == "\t":
        reason = "a tab is not allowed here; indent with spaces"
    elif "cannot start any token" in reason:
        reason = f"a value cannot begin with {character!r}; remove it, or put the value in quotes"
    elif spaces := [*_FALSE_SPACE.finditer(text, 0, mark.index + 1)]:
        line = text.count("\n", 0, spaces[-1].start()) + 1
        reason += f"; in line {line}, {_false_space(spaces[-1][0])}"
    elif comment := _JSON_COMMENT.search(text, 0, mark.index + 2):
        line = text.count("\n", 0, comment.end()) + 1
        reason += (
            f"; line {line} has a comment that neither JSON nor YAML allows; remove it, or begin it with #"
        )
    elif re.search(r"\b(alias|anchor|tag)\b", reason):
        reason += f"; {_QUOTE}"
    return YamlError(reason, mark.line + 1, mark.column + 1)


def _as_yaml(text: str) -> str:
    """Return JSON as YAML with the same values on the same lines, and any other text as it is.

    YAML 1.1 has no surrogate pairs, forbids or folds some characters, and reads `1e3` as a string. A JSON parser
    would not do instead, because it reports neither duplicate keys nor the line of a value.
    """
    try:
        msgspec.json.decode(text, type=msgspec.Raw)
    except ValueError, RecursionError:
        return text
    return _JSON_SCALAR.sub(_yaml_scalar, text)


def _yaml_scalar(match: re.Match[str]) -> str:
    whole, fraction, sign, exponent = match.groups()
    if exponent:
        return f"{whole}{fraction or '.0'}e{sign or '+'}{exponent}"
    if match[0].isascii() and "\\u" not in match[0]:
        return match[0]
    value: str = json.loads(match[0])
    escaped = value.encode("unicode_escape").decode()
    return '"' + escaped.replace('"', '\\"') + '"'


def line_of(text: str, path: Sequence[str | int]) -> int:
    """Return the line number, counted from 1, of a value in YAML that `load_all` has accepted.

    Args:
        path: The document's index, followed by keys and list indexes. The line is that of the last step that exists.
    """
    node: Any = _nodes(text)[int(path[0])]
    mark = node.start_mark
    for step in path[1:]:
        if isinstance(node, yaml.SequenceNode) and isinstance(step, int) and step < len(node.value):
            node = node.value[step]
            mark = node.start_mark
        elif isinstance(node, yaml.MappingNode) and (
            pairs := [pair for pair in node.value if pair[0].value == step]
        ):
            mark, node = pairs[0][0].start_mark, pairs[0][1]
        else:
            break
    return int(mark.line) + 1


@lru_cache(maxsize=1)  # one file may have many errors
def _nodes(text: str) -> list[yaml.Node]:
    return list(yaml.compose_all(_as_yaml(_without_byte_order_marks(text)), Loader=yaml.CSafeLoader))


class _Anchored(NamedTuple):
    """The value of an anchor: it has `size` values, nested `height` levels deep, and takes `chars` to write."""

    value: Any
    size: int
    chars: int
    height: int


class _List:
    """A YAML sequence that is still being parsed.

    Attributes:
        before: The number of values that were parsed before it.
        chars: Its length so far, with aliases expanded.
    """

    __slots__ = ("_items", "before", "chars", "height", "start")

    def __init__(self, start: yaml.CollectionStartEvent, before: int) -> None:
        self.start = start
        self.before = before
        self.height = self.chars = 1
        self._items: list[Any] = []

    def add(self, event: yaml.NodeEvent, value: Any) -> None:
        self._items.append(value)

    def value(self) -> Any:
        return self._items


class _Mapping:
    """A mapping that is not complete yet; receives keys and values alternately."""

    __slots__ = ("_fields", "_key", "_merged", "before", "chars", "height", "start")

    def __init__(self, start: yaml.CollectionStartEvent, before: int) -> None:
        self.start = start
        self.before = before
        self.height = self.chars = 1
        self._fields: dict[str, Any] = {}
        self._merged: list[dict[str, Any]] = []
        self._key: Any = None  # a string or _MERGE; None if the next value is a key

    def add(self, event: yaml.NodeEvent, value: Any) -> None:
        key = self._key
        if key is None:
            self._key = self._checked_key(event, value)
            return
        self._key = None
        if key is not _MERGE:
            self._fields[key] = value
            return
        mappings = value if isinstance(value, list) else [value]
        if not all(isinstance(mapping, dict) for mapping in mappings):
            raise _yaml_error(
                event, "a merge key (<<) must have a mapping or a list of mappings as its value"
            )
        self._merged += mappings

    def _checked_key(self, event: yaml.NodeEvent, key: Any) -> Any:
        if isinstance(event, yaml.ScalarEvent) and event.value == "<<" and event.implicit[0]:
            return _MERGE
        if not isinstance(key, str):
            shown = event.value[:80] if isinstance(event, yaml.ScalarEvent) else type(key).__name__
            raise _yaml_error(event, f"the key {shown!r} is not a string; put it in quotes")
        if key in self._fields:
            raise _yaml_error(event, f"duplicate key {key[:80]!r}")
        return key

    def value(self) -> Any:
        if not self._merged:
            return self._fields
        whole: dict[str, Any] = {}
        for mapping in self._merged:
            for key, value in mapping.items():
                whole.setdefault(key, value)
        return whole | self._fields


_MERGE = object()


class _Composer:
    """Builds documents from events, without recursion, so that deep nesting cannot overflow the stack."""

    def __init__(self, values_max: int, chars: int, chars_max: int, octal: bool) -> None:
        self._octal = octal
        self._values_max = values_max
        self._chars, self._chars_max = chars, chars_max
        self._values = 0
        self._open: list[_List | _Mapping] = []
        self._anchors: dict[str, _Anchored] = {}
        self._document: Any = None

    def finish(self) -> Any:
        """Return the complete document."""
        document, self._document = self._document, None
        self._anchors.clear()
        return document

    def take(self, event: yaml.Event) -> None:
        """Process one event of a document. Raises YamlError."""
        if isinstance(event, yaml.ScalarEvent):
            self._count(event, 1)
            value = _scalar(event)
            if type(value) is int and not self._octal and _AMBIGUOUS.match(event.value):
                raise _yaml_error(event, _LEADING_ZERO)
            self._add(event, value, 1, len(event.value), 0)
        elif isinstance(event, yaml.CollectionEndEvent):
            closed = self._open.pop()
            size = self._values - closed.before
            self._add(closed.start, closed.value(), size, closed.chars, closed.height)
        elif isinstance(event, yaml.AliasEvent):
            aliased = self._aliased(event)
            self._count(event, aliased.size, aliased.height)
            self._expand(event, aliased.chars)
            self._add(event, *aliased)
        elif isinstance(event, yaml.CollectionStartEvent):
            self._begin(event)

    def _begin(self, event: yaml.CollectionStartEvent) -> None:
        is_list = isinstance(event, yaml.SequenceStartEvent)
        if event.tag not in (None, "!", _TAG + ("seq" if is_list else "map")):
            raise _yaml_error(event, _UNSUPPORTED_TAG)
        self._count(event, 1, 1)
        if event.anchor is not None:
            self._anchors.pop(event.anchor, None)  # an anchor may be defined again
        self._open.append((_List if is_list else _Mapping)(event, self._values - 1))

    def _count(self, event: yaml.NodeEvent, size: int, height: int = 0) -> None:
        self._values += size
        if self._values > self._values_max:
            raise _yaml_error(event, f"the text has too many values; at most {self._values_max} are allowed")
        if len(self._open) + height > DOCUMENT_DEPTH_MAX:
            raise _yaml_error(event, f"nested too deeply; at most {DOCUMENT_DEPTH_MAX} levels are allowed")

    def _expand(self, event: yaml.AliasEvent, chars: int) -> None:
        self._chars += chars
        if self._chars > self._chars_max:
            reason = f"with its aliases expanded, the text exceeds the limit of {self._chars_max} characters"
            raise _yaml_error(event, reason)

    def _add(self, event: yaml.NodeEvent, value: Any, size: int, chars: int, height: int) -> None:
        """Add a complete value to its parent. The arguments are the fields of `_Anchored`."""
        if event.anchor is not None and not isinstance(event, yaml.AliasEvent):
            self._anchors[event.anchor] = _Anchored(value, size, chars, height)
        if not self._open:
            self._document = value
            return
        parent = self._open[-1]
        parent.add(event, value)
        parent.chars += chars + 1
        if height >= parent.height:
            parent.height = height + 1

    def _aliased(self, event: yaml.AliasEvent) -> _Anchored:
        name = event.anchor or ""
        if name not in self._anchors:
            if any(collection.start.anchor == name for collection in self._open):
                raise _yaml_error(event, f"the alias *{name[:80]} refers to the value that contains it")
            raise _yaml_error(event, f"* begins an alias, but no anchor has this name; {_QUOTE}")
        return self._anchors[name]


def _yaml_error(event: yaml.Event, reason: str) -> YamlError:
    mark = event.start_mark
    return YamlError(reason, mark.line + 1, mark.column + 1) if mark else YamlError(reason)


def _scalar(event: yaml.ScalarEvent) -> Any:
    """The value of a scalar, by its tag, or by its form if it is plain."""
    text, tag = event.value, event.tag
    if tag is None:
        return _plain(event, text) if event.implicit[0] else text
    if tag in ("!", _TAG + "str"):
        return text
    value = _plain(event, text)
    if tag == _TAG + "float" and type(value) is int:
        return float(value)
    if tag != _TAG + _TYPES.get(type(value), ""):
        raise _yaml_error(event, _UNSUPPORTED_TAG)
    return value


_TYPES: dict[type, str] = {type(None): "null", bool: "bool", int: "int", float: "float"}


def _plain(event: yaml.ScalarEvent, text: str) -> Any:
    if text in _WORDS:
        return _WORDS[text]
    if text[0] not in _NUMBER_STARTS:
        return text
    if len(text) > YAML_NUMBER_CHARS_MAX:
        return text
    if match := _INTEGER.fullmatch(text):
        return _integer(event, match)
    if _NOT_FINITE.fullmatch(text):
        raise _yaml_error(event, f"the number {text} cannot be represented in JSON")
    if not _FLOAT.fullmatch(text):
        return text
    number = float(text.replace("_", ""))
    if not math.isfinite(number):
        raise _yaml_error(event, f"the number {text[:80]} is too large")
    return number


def _integer(event: yaml.ScalarEvent, match: re.Match[str]) -> Any:
    group = match.lastindex or 0
    number = int(match[1] + (match[group].replace("_", "") or "0"), _INTEGER_BASES[group])
    if not -(2**63) <= number < 2**64:
        raise _yaml_error(event, "the number does not fit in 64 bits")
    return number
