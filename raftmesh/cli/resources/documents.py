"""Read documents from files, directories, URLs or standard input; each may hold several."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import click

from mesh.documents.codec import decode
from mesh.errors import BadRequest, Invalid
from mesh.formats.yaml_loader import YamlError, load_all
from mesh.resource import Resource
from raftmesh.cli.errors import CommandError
from raftmesh.cli.parameters import FILE

FILE_BYTES_MAX = 64 << 20
VALUES_MAX = 10_000_000  # of one file: an export of some 300,000 Dataplanes
_FILES = ("*.yaml", "*.yml", "*.json")
_NAMED_MAX = 10
URL_TIMEOUT_S = 10.0  # kumactl's
# A comma separates two variables only where another name and "=" follow: values may hold commas.
_PAIRS = re.compile(r",(?=[A-Za-z_][\w.-]*=)")
_VARIABLE = re.compile(r"\{\{\s*([A-Za-z_][\w.-]*)\s*\}\}")


class Unreadable(CommandError):
    """A source cannot be read, so it is unknown whether its documents are valid."""


file_option = click.option(
    "-f",
    "--file",
    "files",
    type=FILE,
    multiple=True,
    metavar="FILE|DIR|URL|-",
    help="where to read documents from; repeat for more (default: standard input)",
)
var_option = click.option(
    "-v",
    "--var",
    "pairs",
    multiple=True,
    metavar="NAME=VALUE",
    help="the value of {{ NAME }} in the documents",
)


def resources_of(files: Sequence[str], pairs: Sequence[str]) -> list[tuple[Resource, dict[str, Any]]]:
    """The resources that the flags name, each with its document. Raises CommandError.

    Send the document: the control plane warns about unknown fields, which the resource does not have.
    """
    documents = read(files or ["-"], variables(pairs))
    return [(decode_document(n, document), document) for n, document in enumerate(documents)]


def variables(pairs: Sequence[str]) -> dict[str, str]:
    """`["a=1"]`, kumactl's `a=1,b=2` too. Raises CommandError."""
    found: dict[str, str] = {}
    for pair in pairs:
        for part in _PAIRS.split(pair):
            name, separator, value = part.partition("=")
            if not separator or not name:
                raise CommandError(f"--var {pair!r}: must be name=value")
            found[name] = value
    return found


def decode_document(position: int, document: Mapping[str, Any]) -> Resource:
    """One document as a resource, its structure checked. Raises CommandError."""
    title = f"resource[{position}]: failed to parse resource"
    try:
        return decode(document)
    except Invalid as invalid:
        reasons = "".join(f"\n* {error.field}: {error.reason}" for error in invalid.errors)
        raise CommandError(f"{title}: Resource is not valid{reasons}") from None
    except BadRequest as error:
        raise CommandError(f"{title}: {error.detail}") from None


def read(sources: Sequence[str], variables: Mapping[str, str]) -> list[dict[str, Any]]:
    """All documents of all sources, in order. CommandError names the source and the document."""
    documents: list[dict[str, Any]] = []
    for source in sources:
        for name, text in _texts(source):
            documents += _rendered_and_parsed(name, text, variables)
    if not documents:
        raise CommandError("no resource(s) passed to apply")
    return documents


def _texts(source: str) -> Iterator[tuple[str, str]]:
    if source == "-":
        yield "standard input", _limited(sys.stdin.buffer.read(FILE_BYTES_MAX + 1), "standard input")
        return
    if source.startswith(("http://", "https://")):
        yield source, _limited(_fetched(source), source)
        return
    path = Path(source)
    files = sorted(file for pattern in _FILES for file in path.glob(pattern)) if path.is_dir() else [path]
    if not files:
        raise Unreadable(f"{path}: no *.yaml, *.yml or *.json file in this directory")
    for file in files:
        try:
            with open(file, "rb") as opened:
                yield str(file), _limited(opened.read(FILE_BYTES_MAX + 1), str(file))
        except OSError as error:
            raise Unreadable(f"error while reading {file}: {error.strerror}") from None


def _fetched(url: str) -> bytes:
    import urllib.error
    import urllib.request  # slow to import, and seldom needed

    try:
        with urllib.request.urlopen(url, timeout=URL_TIMEOUT_S) as response:
            content: bytes = response.read(FILE_BYTES_MAX + 1)
            return content
    except urllib.error.HTTPError as error:
        raise Unreadable(f"error while retrieving {url}: status {error.code}") from None
    except (OSError, ValueError) as error:
        reason = getattr(error, "reason", error)
        raise Unreadable(f"error while retrieving {url}: {reason}") from None


def _limited(content: bytes, name: str) -> str:
    if len(content) > FILE_BYTES_MAX:
        raise CommandError(f"{name}: larger than {FILE_BYTES_MAX} bytes")
    try:
        return content.decode()
    except UnicodeDecodeError as error:
        raise CommandError(f"{name}: not valid UTF-8 at byte {error.start}") from None


def _rendered_and_parsed(name: str, text: str, variables: Mapping[str, str]) -> list[dict[str, Any]]:
    """The documents of a text. Raises CommandError, which names the variables without a value."""
    missing = list(dict.fromkeys(each for each in _VARIABLE.findall(text) if each not in variables))[
        :_NAMED_MAX
    ]
    problem = f"no value for {', '.join(f'{{{{ {each} }}}}' for each in missing)}"
    remedy = f"set {' '.join(f'-v {each}=VALUE' for each in missing)}"
    try:
        documents = _parse(name, _render(text, variables))
    except CommandError as error:
        if not missing:
            raise
        raise CommandError(
            f"{name}: {problem}; {remedy}. Without it: {str(error).removeprefix(f'{name}: ')}"
        ) from None
    if missing and variables:
        print(f"Warning: {name}: {problem}, so it is replaced by nothing; {remedy}", file=sys.stderr)
    return documents


def _render(text: str, variables: Mapping[str, str]) -> str:
    """Replace mustache variables; one without a value becomes empty, as in kumactl."""
    return _VARIABLE.sub(lambda match: variables.get(match.group(1), ""), text) if variables else text


def _parse(name: str, text: str) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = []
    try:
        for document in load_all(text, values_max=VALUES_MAX):
            if document is None:
                continue
            if not isinstance(document, dict):
                raise CommandError(f"{name}: resource[{len(found)}]: failed to parse resource: not a mapping")
            found.append(document)
    except YamlError as error:
        raise CommandError(f"{name}: resource[{len(found)}]: failed to parse resource: {error}") from None
    return found
