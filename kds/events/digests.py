"""Finds what differs between two sets of resources, with few bytes if little differs.

Each resource has a key hash and a fingerprint of its key and content, both of 64 bits. Both sides sort their
resources by key hash, so that a range of hashes names a part of the set, and compare the sums of the fingerprints in
a range. If a sum differs, the range is divided in sixteen; a short one is listed. N differences among M resources
cost about N * log16(M) * 16 sums, and none cost sixteen.
"""

from __future__ import annotations

import hashlib
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import lru_cache
from itertools import accumulate
from typing import NamedTuple

from kds.events.limits import FINGERPRINTS_MAX
from mesh.documents.codec import encode_value
from mesh.resource import Resource, ResourceKey

BITS = 64
PART_BITS = 4
PARTS = 1 << PART_BITS
_MODULUS = 1 << BITS


class Range(NamedTuple):
    """The hashes from `start` to start + 2**bits."""

    start: int
    bits: int

    def parts(self) -> Iterator[Range]:
        bits = self.bits - PART_BITS
        return (Range(self.start + (part << bits), bits) for part in range(PARTS))


EVERYTHING = Range(0, BITS)


class Item(NamedTuple):
    """One resource: hash and fingerprint, and its key."""

    hash: int
    fingerprint: int
    key: ResourceKey


def key_hash(key: ResourceKey) -> int:
    return _hash("\0".join(key).encode())


@lru_cache(maxsize=FINGERPRINTS_MAX)
def item(resource: Resource, *, with_status: bool) -> Item:
    """with_status: whether the status is copied; otherwise, the receiver has its own."""
    if not with_status and resource.status is not None:
        resource = replace(resource, status=None)
    name = "\0".join(resource.key).encode()
    return Item(_hash(name), _hash(name + b"\0\0" + encode_value(resource)), resource.key)


def _hash(data: bytes) -> int:
    return int.from_bytes(hashlib.blake2b(data, digest_size=BITS // 8).digest(), "big")


class Digests:
    """A set of resources, for comparison."""

    def __init__(self, items: Iterable[Item]) -> None:
        self._items = sorted(items)
        self._sums = [0, *accumulate(item.fingerprint for item in self._items)]

    def __len__(self) -> int:
        return len(self._items)

    def sum(self, part: Range = EVERYTHING) -> int:
        """Return the sum of the fingerprints in a range; equal for equal sets."""
        start, end = self._bounds(part)
        return (self._sums[end] - self._sums[start]) % _MODULUS

    def count(self, part: Range) -> int:
        start, end = self._bounds(part)
        return end - start

    def items(self, part: Range = EVERYTHING) -> Sequence[Item]:
        start, end = self._bounds(part)
        return self._items[start:end]

    def find(self, hash: int) -> ResourceKey | None:
        at = bisect_left(self._items, hash, key=_hash_of)
        return self._items[at].key if at < len(self._items) and self._items[at].hash == hash else None

    def _bounds(self, part: Range) -> tuple[int, int]:
        start = bisect_left(self._items, part.start, key=_hash_of)
        return start, bisect_left(self._items, part.start + (1 << part.bits), lo=start, key=_hash_of)


def _hash_of(item: Item) -> int:
    return item.hash
