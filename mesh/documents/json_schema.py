"""JSON Schema and OpenAPI components of the kinds, generated from their declarations.

Schemas are written out in full, without references: kinds are trees, and readers of one kind (and editors
that complete YAML from it) need all of it in one place.
"""

import inspect
import re
import textwrap
from functools import lru_cache
from typing import Any

from msgspec import Struct
from msgspec import inspect as mi

from mesh.kinds.base import Kind, Model
from mesh.limits import MESH_NAME_CHARS_MAX, NAME_CHARS_MAX
from mesh.registry import KINDS

type Schema = dict[str, Any]

# Not "duration", by which JSON Schema means ISO 8601.
_GO_DURATION = "go-duration"
_BOUNDS = (("ge", "minimum"), ("le", "maximum"), ("gt", "exclusiveMinimum"), ("lt", "exclusiveMaximum"))
_TEXT_BOUNDS = (("min_length", "minLength"), ("max_length", "maxLength"), ("pattern", "pattern"))
_ITEM_BOUNDS = (("min_length", "minItems"), ("max_length", "maxItems"))
# The section ends at the first line that is not indented.
_ATTRIBUTES = re.compile(r"^Attributes:\n(?P<entries>(?:(?: .*)?(?:\n|\Z))*)", re.MULTILINE)


def components() -> dict[str, Schema]:
    """`components.schemas` of an OpenAPI 3.1 document: one schema per kind, by its name."""
    return {kind.name: document_schema(kind) for kind in KINDS.values()}


def document_schema(kind: Kind) -> Schema:
    """Return the schema of the whole document: head, spec and status."""
    properties: dict[str, Schema] = {"type": {"type": "string", "enum": [kind.name]}}
    required = ["type", "name"]
    if kind.scope == "mesh":
        properties["mesh"] = {"type": "string", "maxLength": MESH_NAME_CHARS_MAX, "default": "default"}
    properties["name"] = {"type": "string", "minLength": 1, "maxLength": NAME_CHARS_MAX}
    properties["labels"] = {"type": "object", "additionalProperties": {"type": "string"}}
    for moment in ("creationTime", "modificationTime"):
        properties[moment] = {"type": "string", "format": "date-time", "readOnly": True}
    if kind.short:
        properties["kri"] = {"type": "string", "readOnly": True}
    spec = schema_of(kind.model)
    if kind.wrapped:
        properties["spec"] = spec
        status_type: type[Model] | None = kind.status_type
        if status_type is not None:
            properties["status"] = {**schema_of(status_type), "readOnly": True}
    else:
        properties |= spec["properties"]
        required += spec.get("required", [])
    schema: Schema = {"type": "object", "required": required, "properties": properties}
    description = kind.description or spec.get("description", "")
    return {"description": description, **schema} if description else schema


@lru_cache(maxsize=256)
def schema_of(declared: type[Model]) -> Schema:
    """Return the schema of a struct."""
    return _schema(mi.type_info(declared))


def _schema(info: mi.Type) -> Schema:
    if isinstance(info, mi.Metadata):
        inner = _schema(info.type)
        is_duration = (info.extra or {}).get("format") == "duration"
        return inner | {"format": _GO_DURATION} if is_duration else inner
    if isinstance(info, mi.StructType):
        return _object(info)
    if isinstance(info, mi.UnionType):
        return _union(info)
    if isinstance(info, mi.VarTupleType | mi.ListType):
        return {"type": "array", "items": _schema(info.item_type), **_bounds(info, _ITEM_BOUNDS)}
    if isinstance(info, mi.DictType):
        return {"type": "object", "additionalProperties": _schema(info.value_type)}
    if isinstance(info, mi.LiteralType):
        return {"type": "string" if isinstance(info.values[0], str) else "integer", "enum": list(info.values)}
    if isinstance(info, mi.StrType):
        return {"type": "string", **_bounds(info, _TEXT_BOUNDS)}
    if isinstance(info, mi.IntType):
        return {"type": "integer", **_bounds(info, _BOUNDS)}
    if isinstance(info, mi.FloatType):
        return {"type": "number", **_bounds(info, _BOUNDS)}
    return {"type": "boolean"} if isinstance(info, mi.BoolType) else {}


def _bounds(info: Any, names: tuple[tuple[str, str], ...]) -> Schema:
    bounds = ((schema, getattr(info, attribute)) for attribute, schema in names)
    return {schema: value for schema, value in bounds if value is not None}


def _union(info: mi.UnionType) -> Schema:
    """Return the schema of a union without its None option, because a null field counts as absent."""
    options = [_schema(option) for option in info.types if not isinstance(option, mi.NoneType)]
    return options[0] if len(options) == 1 else {"anyOf": options}


def _object(info: mi.StructType) -> Schema:
    schema: Schema = {"type": "object"}
    said = meanings(info)
    if said[""]:
        schema["description"] = said[""]
    required = [field.encode_name for field in info.fields if field.required]
    if required:
        schema["required"] = required
    schema["properties"] = {
        field.encode_name: _property(field, said.get(field.encode_name)) for field in info.fields
    }
    return schema


def _property(field: mi.Field, meaning: str | None) -> Schema:
    schema = _schema(field.type) | ({"description": meaning} if meaning else {})
    default = schema_default(field)
    return schema if default is None else {**schema, "default": default}


def schema_default(field: mi.Field) -> Any:
    """Return the default value of an absent field, or None."""
    return getattr(field.default_factory, "value", None)


def meanings(struct: mi.StructType) -> dict[str, str]:
    """Return the descriptions of a struct's fields, by the names that users write in documents.

    They come from the `Attributes:` sections in the docstrings of the struct and its bases. The key "" has the rest of
    the struct's own docstring. Each text is one line, in which the Python names of fields are replaced as well.

    Raises:
        ValueError: The struct's own `Attributes:` section names something that is not a field.
    """
    names = {field.name: field.encode_name for field in struct.fields}
    by_field: dict[str, str] = {}
    for declared in reversed([base for base in struct.cls.__mro__ if base not in Struct.__mro__]):
        docstring = inspect.cleandoc(declared.__dict__.get("__doc__") or "")
        is_base = declared is not struct.cls
        if section := _ATTRIBUTES.search(docstring):
            by_field[""] = _one_line(docstring[: section.start()] + docstring[section.end() :])
            for name, meaning in _attributes(section["entries"]).items():
                if name in names:
                    by_field[names[name]] = meaning
                elif not is_base:  # a base may describe fields that only some of its subclasses have
                    raise ValueError(f"{declared.__name__}: {name!r} under `Attributes:` is not a field")
        else:
            by_field[""] = _one_line(docstring)
    return {
        name: re.sub(r"\w+", lambda word: names.get(word[0], word[0]), text)
        for name, text in by_field.items()
    }


def _attributes(entries: str) -> dict[str, str]:
    """Parse the entries of an `Attributes:` section, and return their descriptions by attribute name.

    An entry is `name: Description.` or `name, other: Description.`. Lines that are indented further continue it.
    """
    described: dict[str, str] = {}
    for entry in re.split(r"\n(?=\S)", textwrap.dedent(entries).strip()):
        head, _, meaning = _one_line(entry).partition(": ")
        described |= dict.fromkeys(head.split(", "), meaning)
    return described


def _one_line(text: str) -> str:
    return " ".join(text.split())
