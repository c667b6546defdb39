"""Reads documents from files, folders, URLs or standard input; each may hold several, or lists of them."""

import os
import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from io import BytesIO
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import click

from mesh.documents.codec import decode
from mesh.errors import BadRequest, Invalid, closest
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import describe_key
from raftmesh.cli.output import warn
from raftmesh.cli.parameters import FILE, flag
from raftmesh.cli.resources.locations import Loaded, Steps, annotation, field_lines
from raftmesh.cli.template_variables import VARIABLE
from raftmesh.client.transport import RequestFailed, download
from raftmesh_api.transport import user_files
from raftmesh_api.transport.user_files import EDITOR_PREFIXES, Source, read_bytes
from raftmesh_base.yaml_loader import YamlError, load_all

FILE_BYTES_MAX = 64 << 20
VALUES_MAX = 10_000_000  # of one file: an export of some 300,000 Dataplanes
URL_TIMEOUT_S = 10.0  # kumactl's
_SUFFIXES = (".yaml", ".yml", ".json")
_NAMED_MAX = 10
_SEARCHED_FILES_MAX = 10_000  # in a folder that is skipped
# A comma separates two variables only where another name and "=" follow: values may hold commas.
_PAIRS = re.compile(r",(?=[A-Za-z_][\w.-]*=)")
_COMMENT_LINE = re.compile(r"^[ \t]*#.*", re.MULTILINE)
_DECLARED_KIND = re.compile(rb"""\b(?:type|kind)["']?\s*:\s*["']?(\w+)""")

_VAR: dict[str, Any] = {
    "multiple": True,
    "metavar": "NAME=VALUE",
    "help": "the value of {{ NAME }} in the documents",
}
var_option = click.option("-v", "--var", "pairs", **_VAR)


class Unreadable(CommandError):
    """A source cannot be read, so it is unknown whether its documents are valid."""


class Input(NamedTuple):
    """The documents that a command has read.

    Attributes:
        documents: Send these, not the decoded resources: the control plane rejects unknown fields.
        gaps: One sentence for each place that may hold more documents, but was not read.
    """

    documents: list[Loaded]
    gaps: list[str]

    def writable(self) -> list[tuple[Resource, Loaded]]:
        """Decode the documents, and omit those that the control plane computes. Raises CommandError."""
        decoded = [(decode_document(n, document), document) for n, document in enumerate(self.documents)]
        for kind in sorted({resource.kind for resource, _ in decoded if KINDS[resource.kind].read_only}):
            warn(
                f"{kind} has no effect: the control plane computes it itself"
            )  # `kumactl export` prints these
        return [pair for pair in decoded if not KINDS[pair[0].kind].read_only]

    def check_complete(self) -> None:
        """Raise CommandError if some input was skipped, because resources declared there must not be pruned."""
        if self.gaps:
            raise CommandError(f"refusing to prune, because not all documents were read: {self.gaps[0]}")


@dataclass(frozen=True)
class InputFlags:
    """The flags that name the documents of a command."""

    files: Sequence[str] = flag(
        "-f",
        "--file",
        type=FILE,
        multiple=True,
        metavar="FILE|DIR|URL|-",
        help="where to read documents from; can be repeated (default: standard input)",
    )
    recursive: bool = flag("-R", "--recursive", is_flag=True, help="also read the subfolders of a DIR")
    pairs: Sequence[str] = flag("-v", "--var", **_VAR)

    def read(self) -> Input:
        """Read the documents, as `read_input` does. Raises CommandError."""
        return read_input(self.files, variables(self.pairs), recursive=self.recursive)


def duplicates(decoded: Iterable[tuple[Resource, Loaded]]) -> Iterator[str]:
    """Yield a sentence for each document that declares the same resource as an earlier one."""
    seen: dict[ResourceKey, Loaded] = {}
    for resource, document in decoded:
        if earlier := seen.get(resource.key):
            yield f"{describe_key(resource.key)} is declared twice: at {earlier.where()} and {document.where()}"
        seen[resource.key] = document


def one_of_each(decoded: Sequence[tuple[Resource, Loaded]]) -> list[tuple[Resource, Loaded]]:
    """Return each resource once. Raises CommandError if two documents disagree about one, since one would be lost."""
    first: dict[ResourceKey, tuple[Resource, Loaded]] = {}
    for pair in decoded:
        earlier = first.setdefault(pair[0].key, pair)
        if earlier is not pair and dict(earlier[1]) != dict(pair[1]):
            raise CommandError(f"{next(duplicates([earlier, pair]))}; rename or remove one of them")
    return list(first.values())


def variables(pairs: Sequence[str]) -> dict[str, str]:
    """Parse `["a=1"]`, and kumactl's `a=1,b=2`. Raises CommandError."""
    values: dict[str, str] = {}
    for pair in pairs:
        for part in _PAIRS.split(pair):
            name, separator, value = part.partition("=")
            if not separator or not name:
                raise CommandError(f"--var {pair!r}: must be name=value")
            values[name] = value
    return values


def decode_document(position: int, document: Mapping[str, Any]) -> Resource:
    """Return a document as a resource, with its structure checked. Raises CommandError."""
    title = f"resource[{position}]: failed to parse resource"
    try:
        return decode(document)
    except Invalid as invalid:
        raise CommandError(f"{title}: Resource is not valid{field_lines(document, invalid.errors)}") from None
    except BadRequest as error:
        raise CommandError(f"{title}: {error.detail}{type_annotation(document, error.detail)}") from None


def type_annotation(document: Mapping[str, Any], reason: str) -> str:
    """Return the annotation of an error about a whole document, at the line of its kind."""
    return annotation(document, "kind" if "apiVersion" in document else "type", reason)


def read(sources: Sequence[str], values: Mapping[str, str] | None) -> list[dict[str, Any]]:
    """Return the documents of all sources, in order. Raises CommandError, which names the source."""
    return [*read_input(sources, values).documents]


def read_input(
    sources: Sequence[str],
    values: Mapping[str, str] | None,
    *,
    recursive: bool = False,
    allow_empty: bool = False,
) -> Input:
    """Read documents from the sources, by default standard input, and warn about skipped input. Raises CommandError.

    Args:
        values: The template variables; None if the sources are no templates.
    """
    result, folders = Input([], []), _Folders(recursive)
    for source in sources or ["-"]:
        names = folders.files(Path(source)) if source != "-" and os.path.isdir(source) else [source]
        if not names and not allow_empty:
            remedy = "" if recursive or not folders.skipped else "; use -R to read its subfolders"
            raise Unreadable(f"{source}: no *.yaml, *.yml or *.json file in this directory{remedy}")
        for name in names:
            folders.visited.add(os.path.realpath(name))
            shown, text = "standard input" if name == "-" else name, _text(name)
            parsed = parse(shown, text if values is None else _rendered(shown, text, values))
            result.documents.extend(parsed.documents)
            result.gaps.extend(parsed.gaps)
    for position, document in enumerate(result.documents):
        document.position = position
    result.gaps.extend(folders.gaps())
    for gap in result.gaps:
        warn(gap)
    if not result.documents and not allow_empty:
        where = ", ".join("standard input" if source == "-" else source for source in sources or ["-"])
        raise CommandError(f"no resource(s) passed to apply: {where} is empty, or has only comments")
    return result


# --- folders ---------------------------------------------------------------------------------


class _Folders:
    """A finder of document files that records skipped paths: subfolders or, in recursive mode, hidden entries."""

    def __init__(self, recursive: bool) -> None:
        self._recursive = recursive
        self.skipped: list[Path] = []
        self._broken_links: list[Path] = []
        self.visited: set[str] = set()  # real paths

    def files(self, folder: Path, parents: tuple[Path, ...] = ()) -> list[str]:
        """Return the files of documents, sorted. Raises Unreadable."""
        if folder.resolve() in parents:  # a loop of symbolic links
            return []
        try:
            paths = [(path, path.is_dir()) for path in sorted(folder.iterdir()) if not _is_ignored(path.name)]
        except OSError as error:
            raise Unreadable(f"error while reading {folder}: {error.strerror}") from None
        names = []
        for path, is_folder in paths:
            if not is_folder and not path.name.lower().endswith(_SUFFIXES):
                if not os.path.exists(path) and not path.name.startswith("."):
                    self._broken_links.append(path)  # it may have led to a folder
                continue
            if path.name.startswith(".") if self._recursive else is_folder:
                self.skipped.append(path)
            else:
                names += self.files(path, (*parents, folder.resolve())) if is_folder else [str(path)]
        return names

    def gaps(self) -> Iterator[str]:
        """Describe what was skipped although it may declare resources."""
        yield from (f"{path} is a broken symbolic link; repair or remove it" for path in self._broken_links)
        for path in self.skipped:
            is_hidden = path.name.startswith(".")
            if self._may_declare(path, is_hidden):
                remedy = (
                    "rename it, or move it out of the folder" if is_hidden else "use -R to read subfolders"
                )
                yield f"{path} was skipped{' because it is hidden' * is_hidden}; {remedy}"

    def _may_declare(self, path: Path, is_hidden: bool) -> bool:
        """Return whether a skipped path may contain resources.

        Hidden files usually configure other tools, so they count only if they name one of our kinds.
        """
        errors: list[OSError] = []
        below = (
            os.path.join(top, name)
            for top, _, names in os.walk(path, onerror=errors.append, followlinks=True)
            for name in names
            if not _is_ignored(name)
        )
        names = list(islice(below, _SEARCHED_FILES_MAX)) if path.is_dir() else [str(path)]
        unread = [
            name
            for name in names
            if name.lower().endswith(_SUFFIXES) and os.path.realpath(name) not in self.visited
        ]
        if is_hidden:
            return any(map(_names_a_kind, unread))
        return bool(unread or errors) or len(names) == _SEARCHED_FILES_MAX


def _is_ignored(name: str) -> bool:
    return name == ".git" or name.startswith(EDITOR_PREFIXES)


def _names_a_kind(name: str) -> bool:
    try:
        with open(name, "rb") as file:
            # Another tool's file need not be valid text. Without null bytes, the pattern also matches UTF-16.
            content = file.read(FILE_BYTES_MAX).replace(b"\0", b"")
    except OSError:
        return True
    kinds = [KINDS.get(word.decode()) for word in _DECLARED_KIND.findall(content)]
    return any(kind and kind.path for kind in kinds)


# --- texts -----------------------------------------------------------------------------------


def _text(name: str) -> str:
    source: Source = name
    if name == "-":
        name, source = "standard input", sys.stdin.buffer
    elif name.startswith(("http://", "https://")):
        try:
            source = BytesIO(download(name, FILE_BYTES_MAX + 1, URL_TIMEOUT_S))
        except RequestFailed as error:
            raise Unreadable(f"error while retrieving {name}: {error}") from None
    content = read_bytes(source, f"error while reading {name}", Unreadable, FILE_BYTES_MAX)
    return user_files.decode(content, name, CommandError)


def _rendered(name: str, text: str, values: Mapping[str, str]) -> str:
    """Replace each `{{ NAME }}`. Raises CommandError if one outside of a comment line has no value."""
    # An empty value counts as none: `-v key=$KEY` would erase a Secret if the shell has no KEY.
    used = VARIABLE.findall(_COMMENT_LINE.sub("", text)) if "{{" in text else ()
    if missing := list(dict.fromkeys(var for var in used if not values.get(var)))[:_NAMED_MAX]:
        problem = f"no value for {', '.join(f'{{{{ {var} }}}}' for var in missing)}"
        hints = (
            f" (did you mean {var}, not {similar}?)"
            for var in missing
            if (similar := closest(var, values.keys() - used))
        )
        remedy = f"set {' '.join(f'-v {var}=VALUE' for var in missing)}{''.join(hints)}"
        raise CommandError(f"{name}: {problem}; {remedy}")
    return VARIABLE.sub(lambda match: values.get(match[1], match[0]), text)


def parse(name: str, text: str) -> Input:
    """Return the documents of a text, and the items of its lists, as `get -o yaml` prints them. Raises CommandError."""
    result = Input([], [])
    try:
        for number, value in enumerate(load_all(text, values_max=VALUES_MAX)):
            items: list[tuple[Any, Steps]] = [] if value is None else [(value, (number,))]
            if isinstance(value, list):
                items = [(item, (number, n)) for n, item in enumerate(value)]
            elif isinstance(value, dict) and isinstance(value.get("items"), list) and "type" not in value:
                items = [(item, (number, "items", n)) for n, item in enumerate(value["items"])]
                if isinstance(total := value.get("total"), int) and (value.get("next") or total > len(items)):
                    result.gaps.append(
                        f"{name} holds only {len(items)} of {total} resources; use get --size 1000"
                    )
            for item, steps in items:
                if not isinstance(item, dict):
                    raise YamlError("not a mapping")
                result.documents.append(Loaded(item, name, text, steps))
    except YamlError as error:
        raise CommandError(
            f"{name}: resource[{len(result.documents)}]: failed to parse resource: {error}"
        ) from None
    return result
