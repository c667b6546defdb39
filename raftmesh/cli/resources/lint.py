"""`raftmesh lint`: check documents with the control plane's own code, without a control plane.

The documents are planned on an empty state, with the planner that a control plane uses for
writes: decoding, labels, which mode may write what, validation, warnings. Meshes that they refer to are assumed
to exist; other checks that need the stored state are left to the control plane.

Exit status, for CI: 0 all valid; 1 some are invalid (or, with `--strict`, have warnings); 2 they could not be
read, or the arguments are invalid.
"""

import sys
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Any, NamedTuple

import click
import orjson

from cp.http_errors import Problem
from cp.runtime.settings.loader import load
from cp.runtime.settings.schema import Config
from cp.write.operations import PutOp, Result
from cp.write.plan import Plan
from cp.write.planner import plan
from cp.write.writer import allow_everything
from mesh.documents.codec import decode
from mesh.errors import BadRequest, Invalid
from mesh.features import version_record
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftmesh.cli.command import command
from raftmesh.cli.errors import CommandError
from raftmesh.cli.output import warn
from raftmesh.cli.parameters import output_option, pass_flags
from raftmesh.cli.resources.documents import (
    InputFlags,
    Unreadable,
    type_annotation,
)
from raftmesh.cli.resources.locations import Loaded, annotated_warning, field_lines

VALID, INVALID, UNREADABLE = 0, 1, 2
# Documents that are refused together are planned again in groups of this size, and then one by one.
_SPLIT_INTO = 50


class LintResult(NamedTuple):
    """The errors and warnings of one document.

    Attributes:
        key: None if the document is not a resource.
        title: The error message; "" if there are only warnings.
        faults: The path and the reason for each invalid field.
    """

    position: int
    key: ResourceKey | None
    title: str
    faults: tuple[tuple[str, str], ...]
    warnings: tuple[str, ...]


@command()
@pass_flags(InputFlags, "source")
@click.option("--strict", is_flag=True, help="treat warnings as errors")
@click.option(
    "--mode",
    type=click.Choice(("zone", "global")),
    default="zone",
    help="the mode of the control plane (default: zone)",
)
@click.option("--zone", default="", help="the zone of the control plane (default: default)")
@output_option(("text", "json"))
def lint(
    source: InputFlags,
    strict: bool,
    mode: str,
    zone: str,
    output: str,
) -> int:
    """Check documents without a control plane."""
    try:
        documents, gaps = source.read()
    except CommandError as error:
        print(f"Error: {error}", file=sys.stderr)
        return UNREADABLE if isinstance(error, Unreadable) else INVALID
    results = lint_documents(documents, _config(mode, zone))
    failed = sum(bool(found.title) for found in results)
    warned = sum(bool(found.warnings) for found in results)
    if output == "json":
        sys.stdout.write(
            orjson.dumps([_document(found, documents[found.position]) for found in results]).decode() + "\n"
        )
    else:
        for result in results:
            _print(result, documents[result.position])
        print(f"{len(documents)} checked, {failed} invalid, {warned} with warnings")
    return INVALID if failed or (strict and (warned or gaps)) else VALID


def _config(mode: str, zone: str) -> Config:
    """Default settings with that mode and zone."""
    named = {"KUMA_MULTIZONE_ZONE_NAME": zone} if zone else {}
    return load(None, {"KUMA_MODE": mode, **named}).config


def lint_documents(documents: Sequence[Mapping[str, Any]], config: Config) -> list[LintResult]:
    """Return the documents with errors or warnings, in their order."""
    return sorted(_lint_each(documents, config), key=lambda found: found.position)


def _lint_each(documents: Sequence[Mapping[str, Any]], config: Config) -> Iterator[LintResult]:
    seen: dict[ResourceKey, int] = {}
    for n, result in _planned(documents, config):
        document = documents[n]
        if isinstance(result, Problem):
            errors = tuple((error.field, error.reason) for error in result.invalid)
            yield LintResult(n, _key(document), result.detail, errors, ())
            continue
        first = seen.setdefault(result.key, n)
        if first != n and dict(documents[first]) != dict(document):
            fault = (
                "name",
                f"is also that of resource[{first}], which differs; rename or remove one of them",
            )
            yield LintResult(n, result.key, "Resource is not valid", (fault,), ())
        elif result.warnings:
            yield LintResult(n, result.key, "", (), result.warnings)


def _planned(
    documents: Sequence[Mapping[str, Any]], config: Config
) -> Iterator[tuple[int, Result | Problem]]:
    """Plan each document on the state after the valid ones before it. Yield its position and its result."""
    latest = Plan(_assumed_meshes(documents), (), config, own=False)
    waiting = deque(_groups(documents))
    while waiting:
        group = waiting.popleft()
        operations = [PutOp(documents[n]) for n in group]
        try:
            write_plan = plan(latest.view, operations, config, allowed=allow_everything, is_partial=True)
        except Problem as problem:
            if len(group) == 1:
                yield group[0], problem
                continue
        else:
            # The warnings of a transaction are those of the last document for each resource.
            if len({result.key for result in write_plan.results}) == len(group):
                latest = write_plan
                yield from zip(group, write_plan.results, strict=True)
                continue
        size = _SPLIT_INTO if len(group) > _SPLIT_INTO else 1
        waiting.extendleft(reversed([group[start : start + size] for start in range(0, len(group), size)]))


def _groups(documents: Sequence[Mapping[str, Any]]) -> Iterator[list[int]]:
    """Yield the positions of the documents that are planned together, with the meshes first.

    Only consecutive Dataplanes are: they are most of all resources, and no check here compares one with another.
    """
    positions = sorted(range(len(documents)), key=lambda n: not _is_a("Mesh", documents[n]))
    for are_dataplanes, run in groupby(positions, key=lambda n: _is_a("Dataplane", documents[n])):
        if are_dataplanes:
            yield list(run)
        else:
            yield from ([n] for n in run)


def _is_a(kind: str, document: Mapping[str, Any]) -> bool:
    return kind in (document.get("type"), document.get("kind"))


def _assumed_meshes(documents: Iterable[Mapping[str, Any]]) -> View:
    """A view of a cluster of this release, with the meshes that documents refer to without containing them."""
    resources: list[Resource] = []
    known: set[str] = set()
    for document in documents:
        if (
            _is_a("Dataplane", document)
            and "apiVersion" not in document
            and str(document.get("mesh")) in known
        ):
            continue
        if (resource := _decoded(document)) is not None:
            resources.append(resource)
            known.add(resource.mesh)
    named = {item.mesh for item in resources if KINDS[item.kind].scope == "mesh" and item.mesh}
    held = {resource.name for resource in resources if resource.kind == "Mesh"}
    meshes = (decode({"type": "Mesh", "name": mesh}) for mesh in sorted(named - held))
    return View.of([version_record(), *meshes])


def _decoded(document: Mapping[str, Any]) -> Resource | None:
    try:
        return decode(document)
    except Invalid, BadRequest:
        return None


def _key(document: Mapping[str, Any]) -> ResourceKey | None:
    resource = _decoded(document)
    if resource is not None:
        return resource.key
    texts = [str(document.get(part, "")) for part in ("type", "mesh", "name")]
    return ResourceKey(*texts) if document.get("type") in KINDS else None


def _print(found: LintResult, document: Loaded) -> None:
    where = f"resource[{found.position}]"
    if found.title:
        what = f'{found.key.kind} "{found.key.name}"' if found.key else "not a resource:"
        verdict = "is not valid" if found.faults else f"cannot be written: {found.title}"
        lines = field_lines(document, found.faults) or type_annotation(document, found.title)
        print(f"Error: {where}: {what} {verdict}{lines}", file=sys.stderr)
    for warning in found.warnings:
        warn(f"{where}: {annotated_warning(document, warning)}")


def _document(found: LintResult, document: Loaded) -> dict[str, Any]:
    key = found.key or ResourceKey("", "", "")
    return {
        "position": found.position,
        "location": document.where(),
        "type": key.kind,
        "mesh": key.mesh,
        "name": key.name,
        "error": found.title,
        "invalid_parameters": [{"field": field, "reason": reason} for field, reason in found.faults],
        "warnings": list(found.warnings),
    }
