"""What a document contains without an effect, as sentences for its author."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any

import msgspec

from mesh.kinds.without_effect import EXCEPTIONS, FIELDS
from mesh.reader import Reader
from mesh.registry import KINDS
from mesh.resource import PROTOCOL_TAG, SERVICE_TAG, Resource

# Keys that Dataplanes have as tags only.
_TAGS_ONLY = (SERVICE_TAG, PROTOCOL_TAG)
_NUMBER = re.compile(r"\[[0-9]+\]")


def without_effect(resource: Resource) -> Iterator[str]:
    """Yield one sentence for each field that is set in a resource, but has no effect."""
    for steps, reason in _declared(resource.kind):
        for value in _places(resource.spec, steps, "spec"):
            shown = value if KINDS[resource.kind].wrapped else value.removeprefix("spec.")
            yield f"{shown}: has no effect: {reason}"


@cache
def _declared(kind: str) -> tuple[tuple[list[str], str], ...]:
    return tuple((path.split(".") if path else [], reason) for path, reason in FIELDS.get(kind, {}).items())


def stored_without_effect(reader: Reader) -> Iterator[str]:
    """Yield one sentence for each field that some stored resource sets without an effect."""
    for kind in FIELDS:
        by_reason: dict[str, list[Resource]] = {}
        for resource in reader.list(kind):
            for unused in without_effect(resource):
                resources = by_reason.setdefault(_NUMBER.sub("[]", unused), [])
                if not resources or resources[-1] is not resource:
                    resources.append(resource)
        for sentence, resources in by_reason.items():
            first = resources[0]
            where = f" in mesh {first.mesh!r}" if first.mesh else ""
            more = f" and {len(resources) - 1} more" if len(resources) > 1 else ""
            yield f"{kind} {first.name!r}{where}{more}: {sentence}"


def _places(value: Any, steps: list[str], path: str) -> Iterator[str]:
    """The places in a document at which a path of the declaration leads to a value."""
    if not steps:
        yield path
        return
    name = steps[0].removesuffix("[]")
    inner, where = _field(value, name), f"{path}.{name}"
    if inner is None:
        return
    if not steps[0].endswith("[]"):
        yield from _places(inner, steps[1:], where)
        return
    for number, item in enumerate(inner):
        if (name, _field(item, "type")) not in EXCEPTIONS:
            yield from _places(item, steps[1:], f"{where}[{number}]")


def _field(value: Any, name: str) -> Any:
    """The field of a struct or mapping that documents call `name`; None if it is absent."""
    if isinstance(value, msgspec.Struct):
        field = _fields(type(value)).get(name)
        inner = getattr(value, field.name) if field else None
        return None if field is None or inner == field.default else inner
    return value.get(name) if isinstance(value, Mapping) else None


@cache
def _fields(struct: type[msgspec.Struct]) -> Mapping[str, msgspec.structs.FieldInfo]:
    return {field.encode_name: field for field in msgspec.structs.fields(struct)}


def selecting_by_tags(resource: Resource, reader: Reader) -> Iterator[str]:
    """Yield one sentence for each selector of Dataplanes by a label that is a tag of them, so that none is selected."""
    for path, labels in _dataplane_selectors(resource):
        for key, value in (labels or {}).items():
            if reader.lookup("by_label", "Dataplane", resource.mesh, key, value):
                continue
            if key in _TAGS_ONLY or reader.lookup("dataplane_by_tag", resource.mesh, key, value):
                yield (
                    f'{path}["{key}"]: has no effect: it is a tag of Dataplanes, not a label, so nothing is selected; '
                    "use a label that your Dataplanes have, or add this label to them"
                )


def _dataplane_selectors(resource: Resource) -> Iterator[tuple[str, Mapping[str, str] | None]]:
    spec = resource.spec
    target = getattr(spec, "target_ref", None)
    if target is not None and target.kind == "Dataplane":
        yield "spec.targetRef.labels", target.labels
    selector = getattr(spec, "selector", None)
    for name, path in (("dataplane_labels", "dataplaneLabels"), ("dataplane", "dataplane")):
        selected = getattr(selector, name, None)
        if selected is not None:
            yield f"spec.selector.{path}.matchLabels", selected.match_labels
