"""Add the revocations of a newer backup or data directory to a backup that is being restored. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from kds.rules.held_changes import is_revocation_list, with_revocations
from mesh.documents.codec import decode_value, encode_value
from mesh.resource import Resource, ResourceKey
from raftstore.types import Key, Record


def merged_lists(backup: Iterable[Record], newer: Iterable[Record], index: int) -> Iterator[Record]:
    """Yield the revocation lists with the entries of both states. All voters compute the same records.

    Args:
        index: The backup's log index, which no record's version may exceed.
    """
    restored = {record.key: record for record in backup}
    for record in newer:
        key = record.key
        has_mesh = not key.mesh or Key("Mesh", "", key.mesh) in restored
        if key.kind not in ("Secret", "GlobalSecret") or not has_mesh:
            continue
        merged = _decoded(record)
        if not is_revocation_list(merged):
            continue
        if key in restored:
            merged = with_revocations(_decoded(restored[key]), merged)
        yield replace(record, value=encode_value(merged), version=index)


def _decoded(record: Record) -> Resource:
    return decode_value(ResourceKey(*record.key), record.value, record.version, 0, 0)
