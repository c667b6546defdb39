"""The format of the audit trail's records. There is no I/O.

The store writes each revision as one or more *parts* (raftstore/state/trail.py). The leader later replaces the oldest
parts with a *chunk*. Its heads say who changed which keys, and are compressed apart from its body, so that a search
reads only the former. All that is needed to choose records is in their names:

    PART                                            a part: INDEX.POSITION.NUMBER
    PART~PART~FIRST_MS~LAST_MS~PARTS~BYTES~PIECES   the heads of the chunk from one part to another
    (mesh /bodies) PART~NUMBER                      a piece of the body of the chunk that begins with this part
    begin~INDEX~TIME_MS                             changes up to this index may be missing
    upgraded                                        the changes before cluster version 7 are still to be copied
"""

from collections.abc import Iterable, Iterator, Sequence
from compression import zstd
from itertools import batched, groupby
from typing import NamedTuple

import msgspec

from raftstore.codec import pack
from raftstore.limits import KIB
from raftstore.state.trail import KIND, key_of
from raftstore.types import Key, Put, Revision, TrailListing

UPGRADED = Key(KIND, "", "upgraded")
# Compressing or searching a chunk of this size blocks the event loop for a few milliseconds.
CHUNK_PARTS, CHUNK_BYTES = 256, 768 * KIB
# Below the store's limit for a value, also when encrypted.
_PIECE_BYTES = 1000 * KIB
# Begins each piece, whose first byte could otherwise be the mark of an encrypted value.
_PIECE_FORMAT = b"\x01"
# The parts of a chunk that are compressed together. More would take less space, but longer to read one.
_BLOCK_PARTS = 32


class Beginning(NamedTuple):
    """The trail has every change after this log index and time. Both are 0 if it has all since the cluster's start."""

    log_index: int = 0
    time_ms: int = 0

    @property
    def key(self) -> Key:
        return Key(KIND, "", f"begin~{self.log_index}~{self.time_ms}")


class Part(NamedTuple):
    """The record of a part that is in no chunk yet. `size` is in bytes."""

    name: str
    version: int
    size: int

    @property
    def key(self) -> Key:
        return Key(KIND, "", self.name)


class Chunk(NamedTuple):
    """A compressed run of parts.

    Attributes:
        first, last: The names of its first and last part.
        first_ms, last_ms: The earliest and the latest time in it. Leaders' clocks differ, so times are not in order.
        size: The bytes of its heads and body.
        version: The log index at which it was written.
    """

    first: str
    last: str
    first_ms: int
    last_ms: int
    parts: int
    size: int
    pieces: int
    version: int = 0

    @property
    def key(self) -> Key:
        """The key of its heads."""
        return Key(KIND, "", "~".join(map(str, self[:-1])))

    @property
    def body_keys(self) -> list[Key]:
        return [Key(KIND, "/bodies", f"{self.first}~{number}") for number in range(self.pieces)]


class Contents(NamedTuple):
    """The records of a trail, oldest first. All chunks are older than all parts."""

    chunks: list[Chunk]
    parts: list[Part]
    beginning: Beginning
    is_upgraded: bool

    @property
    def size(self) -> int:
        """The stored bytes."""
        return sum(chunk.size for chunk in self.chunks) + sum(part.size for part in self.parts)


def contents_of(listing: TrailListing) -> Contents:
    """Return what the names of a trail's records say."""
    chunks, parts, beginning, is_upgraded = [], [], Beginning(), False
    for name, version, size in sorted(listing):
        match name.split("~"):
            case [UPGRADED.name]:
                is_upgraded = True
            case [_]:
                parts.append(Part(name, version, size))
            case ["begin", index, time_ms]:
                beginning = Beginning(int(index), int(time_ms))
            case [first, last, *numbers]:
                chunks.append(Chunk._make((first, last, *map(int, numbers), version)))
    return Contents(chunks, parts, beginning, is_upgraded)


def has_revisions(key: Key) -> bool:
    """Return whether a record belongs to the trail, and has more to say than its name."""
    return key.kind == KIND and key.name[:1].isdigit()


def index_of(part_name: str) -> int:
    """Return the log index in the name of a part."""
    return int(part_name.partition(".")[0])


def runs_of(parts: Sequence[Part], bytes_max: int = CHUNK_BYTES) -> Iterator[Sequence[Part]]:
    """Split parts into runs that each fit into a chunk. All but the last are full."""
    start = size = 0
    for at, part in enumerate(parts):
        if size and (at - start == CHUNK_PARTS or size + part.size > bytes_max):
            yield parts[start:at]
            start, size = at, 0
        size += part.size
    if parts:
        yield parts[start:]


class Heads(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Who changed which keys in some parts. It has a list for each field, because these are quick to decode and search.

    The first four have an item for each part, and the others one for each change.

    Attributes:
        owners: The position of each change's part.
    """

    indexes: list[int]
    times_ms: list[int]
    actors: list[str]
    causes: list[str]
    owners: list[int]
    kinds: list[str]
    meshes: list[str]
    names: list[str]


def heads_of(parts: Sequence[Revision]) -> Heads:
    """Return the searchable fields of parts."""
    keys = [change.key for part in parts for change in part.changes]
    return Heads(
        [part.index for part in parts],
        [part.time_ms for part in parts],
        [part.actor for part in parts],
        [part.cause for part in parts],
        [number for number, part in enumerate(parts) for _ in part.changes],
        [key.kind for key in keys],
        [key.mesh for key in keys],
        [key.name for key in keys],
    )


def chunk_writes(parts: Sequence[Revision]) -> list[Put]:
    """Return the writes that store consecutive parts as a chunk."""
    heads = zstd.compress(pack(heads_of(parts)))
    body = pack([zstd.compress(pack(block)) for block in batched(parts, _BLOCK_PARTS, strict=False)])
    pieces = [_PIECE_FORMAT + body[at : at + _PIECE_BYTES] for at in range(0, len(body), _PIECE_BYTES)]
    times = [part.time_ms for part in parts]
    names = key_of(parts[0]).name, key_of(parts[-1]).name
    chunk = Chunk(*names, min(times), max(times), len(parts), len(heads) + len(body), len(pieces))
    return [Put(chunk.key, heads), *map(Put, chunk.body_keys, pieces, strict=True)]


def read_heads(stored: bytes) -> Heads:
    """Decode the first record of a chunk."""
    return msgspec.msgpack.decode(zstd.decompress(stored), type=Heads)


def read_parts(pieces: Sequence[bytes], numbers: Iterable[int]) -> Iterator[Revision]:
    """Yield the parts at these ascending positions of a chunk's body. Only their blocks are decompressed."""
    blocks = msgspec.msgpack.decode(b"".join(piece[1:] for piece in pieces), type=list[bytes])
    for block, wanted in groupby(numbers, lambda number: number // _BLOCK_PARTS):
        encoded = msgspec.msgpack.decode(zstd.decompress(blocks[block]), type=list[msgspec.Raw])
        yield from (
            msgspec.msgpack.decode(encoded[number % _BLOCK_PARTS], type=Revision) for number in wanted
        )
