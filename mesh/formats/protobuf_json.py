"""Protobuf's JSON form, in which the flat kinds (Mesh, Dataplane, MeshGateway ...) may be written.

It allows several spellings of one value: a number as a string, a member of an enumeration by its number, a field
by its name in snake_case, bytes with line breaks, and null for the zero value. `normalize` rewrites them to the
plain form that the declared types describe. What fits no type stays as it is, and `mesh.formats.structural`
reports it.
"""

import json
import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Literal, get_args, get_origin, get_type_hints

import msgspec
from msgspec import inspect as mi

from mesh.errors import Invalid
from mesh.formats import structural

_VARIANTS = re.compile(rb'"[a-z][a-zA-Z0-9]*_[a-zA-Z0-9_]*":|\\[rn]|[\[:,]null')
_NUMBER = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]+)?")
_WHOLE = re.compile(r"-?(0|[1-9][0-9]*)")
_DIGITS_MAX = 40
_BREAKS = str.maketrans("", "", "\r\n")


def may_vary(raw: bytes) -> bool:
    """Return whether JSON may use Protobuf variants, such as snake_case, that the fast decoders would misread."""
    # Each variant has one of these, and they are found many times faster than the pattern.
    is_possible = b"_" in raw or b"\\" in raw or b"null" in raw
    return is_possible and _VARIANTS.search(raw) is not None


def normalize(declared: Any, value: Any) -> Any:
    """Rewrite the Protobuf JSON variants in a value to the declared type's canonical form. Unknown fields are kept."""
    return _plain(structural.type_info(declared), value)


def read[T](declared: type[T], value: Any) -> T:
    """Normalize a Protobuf JSON value and convert it to the declared type. Raises Invalid with all its errors."""
    plain = normalize(declared, value)
    if errors := structural.validation_errors(declared, plain, ""):
        raise Invalid(errors)
    return msgspec.convert(plain, declared)


def _plain(info: mi.Type, value: Any) -> Any:
    while isinstance(info, mi.Metadata):
        if (info.extra or {}).get("format") == "byte" and isinstance(value, str):
            return value.translate(_BREAKS)
        info = info.type
    if isinstance(info, mi.UnionType):
        return _plain(next(option for option in info.types if not isinstance(option, mi.NoneType)), value)
    if isinstance(info, mi.StructType) and isinstance(value, dict):
        return _struct(info, value)
    if isinstance(info, mi.VarTupleType) and isinstance(value, list):
        return [_plain(info.item_type, _zero(info.item_type) if item is None else item) for item in value]
    if isinstance(info, mi.DictType) and isinstance(value, dict):
        of = info.value_type
        return {name: _plain(of, _zero(of) if item is None else item) for name, item in value.items()}
    if isinstance(info, mi.IntType | mi.FloatType) and isinstance(value, str):
        return _number(value, whole=isinstance(info, mi.IntType))
    return value


def _struct(info: mi.StructType, value: dict[str, Any]) -> dict[str, Any]:
    rest = dict(value)
    normalized = {}
    members = _enumerations(info.cls)
    for field in info.fields:
        given = rest.pop(field.name, None)
        # If both spellings are present, the documented one wins over snake_case.
        given = rest.pop(field.encode_name, given)
        if given is None:
            continue
        numbers = members.get(field.name)
        if numbers and isinstance(given, int) and not isinstance(given, bool):
            given = numbers.get(given, given)
        normalized[field.encode_name] = _plain(field.type, given)
    return rest | normalized


def _zero(info: mi.Type) -> Any:
    """Return the replacement for a null item of a list or map: "" for a string, {} for a message, otherwise None."""
    while isinstance(info, mi.Metadata):
        info = info.type
    if isinstance(info, mi.StrType):
        return ""
    return {} if isinstance(info, mi.StructType) else None


def _number(text: str, *, whole: bool) -> Any:
    stripped = text.strip(" \t\r\n")
    form = _WHOLE if whole else _NUMBER
    return json.loads(stripped) if len(text) <= _DIGITS_MAX and form.fullmatch(stripped) else text


@lru_cache(maxsize=1024)
def _enumerations(struct: type) -> Mapping[str, Mapping[int, str]]:
    """The fields of a struct that are enumerations: the names of their members by number.

    Members are declared in the order of their numbers. These are 0, 1, 2 ... unless `Meta(extra={"numbers": ...})`
    lists them. (What msgspec tells of a type has lost the order.)
    """
    by_field: dict[str, Mapping[int, str]] = {}
    for name, hint in get_type_hints(struct, include_extras=True).items():
        extra = next((meta.extra or {} for meta in getattr(hint, "__metadata__", ())), {})
        for option in (hint, *get_args(hint)):
            if get_origin(option) is Literal:
                members = get_args(option)
                by_field[name] = dict(zip(extra.get("numbers", range(len(members))), members, strict=True))
    return by_field
