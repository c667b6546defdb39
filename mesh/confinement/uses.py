"""Finds the restricted effects that a spec has, by walking its fields along their declarations."""

from collections.abc import Iterator
from functools import cache
from itertools import islice
from typing import Any, NamedTuple

import msgspec
from msgspec import inspect

from mesh.confinement import conditions, effects
from mesh.confinement.command_operators import restricted_in_text
from mesh.confinement.conditions import Condition, Context
from mesh.confinement.declarations import FIELD_EFFECTS, SPEC_CONDITIONS, Declaration, effect_of_kind
from mesh.confinement.effects import Effect, Owner
from mesh.confinement.plain_fields import PLAIN_FIELDS
from mesh.documents.json_form import texts_in
from mesh.registry import KINDS
from raftmesh_base.json_types import JsonMapping

_DETAIL_CHARS_MAX = 80


class NotConfined(ValueError):
    """A resource has an effect that its owner may not cause. The message names the field."""


class Field(NamedTuple):
    """A field of a resource's spec, with its declared effects.

    Attributes:
        name: Its name in documents.
        struct: The type of its value or of its items, if that is a struct.
    """

    name: str
    declaration: Declaration
    struct: type | None


class Use(NamedTuple):
    """One occurrence of a restricted effect in a resource: the effect, and the field or kind that causes it.

    Attributes:
        subject: The path of the field; for the effect of a kind, words that name the kind.
        condition: The condition that the value meets, if the effect depends on it.
        detail: The offending part of the value, if the condition names it.
    """

    subject: str
    effect: Effect
    condition: Condition | None = None
    detail: str = ""

    @property
    def reason(self) -> str:
        """The text for a rejected write: the field, its effect and the remedy."""
        if self.condition is None:
            return f"{self.subject} {self.effect.description}"
        values = self.condition.subject + (f" ({self.detail[:_DETAIL_CHARS_MAX]})" if self.detail else "")
        return f"{self.subject}: {values} {self.effect.description}; {self.condition.remedy}"


def forbidden_use(owner: Owner, kind: str, spec: JsonMapping, *, as_producer: bool) -> Use | None:
    """Return the first effect of a spec that a zone or a namespace may not cause."""
    for use in uses_of(kind, spec, Context()):
        if not use.effect.allows(owner, as_producer=as_producer):
            return use
    return None


def uses_of(kind: str, spec: JsonMapping, context: Context) -> Iterator[Use]:
    """Yield the effects of a spec in JSON form, beginning with that of its kind."""
    yield Use(f"a {kind}", effect_of_kind(kind))
    for path, declared, value in _declared_values(kind, spec):
        if isinstance(declared, Effect):
            yield Use(path, declared)
        elif result := declared.test(value, context):
            yield Use(path, declared.effect, declared, result if isinstance(result, str) else "")
    # Most specs need not be searched, and one operator is enough, since all have the same effect.
    if b"%" in msgspec.json.encode(spec):
        yield from islice(_operators_in_any_field(kind, spec), 1)


def values_with(declared: Effect | Condition, kind: str, spec: JsonMapping) -> Iterator[tuple[str, Any]]:
    """Yield the path and value of each field of a spec that has a given effect or condition. A list yields its items.

    The condition itself is not evaluated.
    """
    return ((path, value) for path, other, value in _declared_values(kind, spec) if other is declared)


@cache
def fields_of(struct: type) -> tuple[Field, ...]:
    """Return the fields of a struct with their declared effects."""
    info = inspect.type_info(struct)
    assert isinstance(info, inspect.StructType)
    declarations: dict[str, Declaration] = dict.fromkeys(PLAIN_FIELDS.get(struct, "").split(), ())
    declarations.update(FIELD_EFFECTS.get(struct, {}))
    return tuple(
        Field(
            field.encode_name,
            declarations.get(field.encode_name, (effects.UNDECLARED,)),
            _struct_in(field.type),
        )
        for field in info.fields
    )


def all_fields(struct: type, prefix: str = "") -> Iterator[tuple[str, Field]]:
    """Yield each field of a struct and of the structs within it, with its path."""
    for field in fields_of(struct):
        yield prefix + field.name, field
        if field.struct is not None:
            yield from all_fields(field.struct, f"{prefix}{field.name}.")


def _operators_in_any_field(kind: str, spec: JsonMapping) -> Iterator[Use]:
    """Yield the restricted Envoy command operators in all strings and keys of a spec.

    This is a safety net in case Envoy formats a field that is not declared as a format.
    """
    for path, text in texts_in(spec, _root(kind), with_keys=True):
        for operator in restricted_in_text(text):
            yield Use(path, conditions.FORMAT.effect, conditions.FORMAT, operator)


def _root(kind: str) -> str:
    return "spec" if KINDS[kind].wrapped else ""


def _declared_values(kind: str, spec: JsonMapping) -> Iterator[tuple[str, Effect | Condition, Any]]:
    for declared in SPEC_CONDITIONS.get(kind, ()):
        yield _root(kind), declared, spec
    yield from _walk(KINDS[kind].spec_type, spec, _root(kind))


def _walk(
    struct: type, parent: JsonMapping, parent_path: str
) -> Iterator[tuple[str, Effect | Condition, Any]]:
    for field in _fields_with_effects(struct):
        field_path = f"{parent_path}.{field.name}" if parent_path else field.name
        for path, value in _items(field_path, parent.get(field.name)):
            for declared in field.declaration:
                yield path, declared, value
            if field.struct is not None:
                yield from _walk(field.struct, value, path)


def _items(path: str, value: Any) -> Iterator[tuple[str, Any]]:
    if isinstance(value, list | tuple):
        yield from ((f"{path}[{position}]", item) for position, item in enumerate(value))
    elif value is not None:
        yield path, value


@cache
def _fields_with_effects(struct: type) -> tuple[Field, ...]:
    """Return the fields that have or contain a further effect, so that a walk skips all others."""
    return tuple(
        field
        for field in fields_of(struct)
        if field.declaration or (field.struct is not None and _fields_with_effects(field.struct))
    )


def _struct_in(info: inspect.Type) -> type | None:
    if isinstance(info, inspect.Metadata):
        return _struct_in(info.type)
    if isinstance(info, inspect.CollectionType):
        return _struct_in(info.item_type)
    if isinstance(info, inspect.UnionType):
        return next(filter(None, map(_struct_in, info.types)), None)
    if isinstance(info, inspect.DictType) and _struct_in(info.value_type):
        raise TypeError("the fields in a map of structs would not be confined; use a list")
    return info.cls if isinstance(info, inspect.StructType) else None
