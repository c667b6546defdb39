"""The table of who may set what is complete."""

from __future__ import annotations

from collections.abc import Collection, Iterator

import pytest
from msgspec import inspect

from mesh.proxies.self_registration import FIELDS
from mesh.proxies.types import TYPE_OF_KIND
from mesh.registry import KINDS


def paths(declared: inspect.Type, path: str, rows: Collection[str]) -> Iterator[str]:
    """The paths of a declaration, down to a row of the table or to a value."""
    if path in rows:
        yield path
    elif isinstance(declared, inspect.UnionType):
        for each in declared.types:
            if not isinstance(each, inspect.NoneType):
                yield from paths(each, path, rows)
    elif isinstance(declared, inspect.VarTupleType):
        yield from paths(declared.item_type, path + "[]", rows)
    elif isinstance(declared, inspect.StructType):
        for field in declared.fields:
            yield from paths(field.type, f"{path}.{field.encode_name}".lstrip("."), rows)
    else:
        yield path


@pytest.mark.parametrize("kind", TYPE_OF_KIND)
def test_every_field_has_a_row_and_every_row_a_field(kind: str) -> None:
    common = {"name", "labels"} | ({"mesh"} if KINDS[kind].scope == "mesh" else set())
    declared = paths(inspect.type_info(KINDS[kind].spec_type), "", FIELDS[kind])
    assert common.union(declared) == set(FIELDS[kind])
