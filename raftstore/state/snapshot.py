"""The format of snapshots, on disk, on the wire and in backups: the state as a sequence of chunks with checksums.

    file  = "RMSNAP" | u8 cluster version | frame*
    frame = u32 length | u32 CRC32C(type, payload) | u8 type | payload (msgpack)

    HEADER    index, term, voters, cluster id, log time, counts, digest
    RECORDS   about 500 records, in the order of their keys; older files have any order
    REQUESTS  about 500 outcomes of requests, oldest first
    TRAILER   CRC32C of every byte before the trailer

A state is immutable (records.py), so the state machine continues while a snapshot is written. `encode` is a generator
that creates one chunk per step, for use in a thread or between other work. `save` writes to a temporary file and
renames it after the sync, so a file whose name ends in .snap is always complete.

`SnapshotReader` accepts bytes in blocks of any size. An interrupted transfer is resumed at the end of
the last intact chunk (`intact_bytes`). A snapshot is used only after trailer, counts and digest have been verified.
"""

import heapq
import re
import struct
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from enum import IntEnum
from itertools import islice
from operator import attrgetter
from typing import Any

import google_crc32c

from raftstore import codec, limits
from raftstore.build import check_supported
from raftstore.codec import CodecError
from raftstore.errors import Corrupt, WrongDataDir
from raftstore.log.disk import Disk, disk_error
from raftstore.state.cluster_version import version_of
from raftstore.state.digest import MODULUS, hash_of
from raftstore.state.records import Records, RecordsEdit, Requests, RequestsEdit, State, record_hash
from raftstore.types import Record

MAGIC = b"RMSNAP"
_PREAMBLE_BYTES = len(MAGIC) + 1
SUFFIX = ".snap"
# For a snapshot that is being received (replica/snapshots/receiving.py); the name also starts with the index.
PART_SUFFIX = ".part"
READ_BYTES = limits.MIB
_KEY = attrgetter("key")
_FRAME = struct.Struct("<IIB")
_NAME = re.compile(r"\d{20}\.snap")


class _Type(IntEnum):
    HEADER = 1
    RECORDS = 2
    REQUESTS = 3
    TRAILER = 4


@dataclass(frozen=True, slots=True)
class Header:
    """A snapshot's metadata.

    Attributes:
        term: The term of the entry at `index`.
        voters: The voters' IDs, sorted.
    """

    index: int
    term: int
    voters: tuple[str, ...]
    cluster_id: str
    log_time_ms: int
    records: int
    requests: int
    digest: str


@dataclass(frozen=True, slots=True)
class Snapshot:
    header: Header
    state: State


def header_of(
    state: State, *, term: int, voters: Iterable[str], cluster_id: str, index: int | None = None
) -> Header:
    """Return the snapshot header for a state, with its counts and digest.

    Args:
        index: Raft's applied index, which exceeds the default, `state.index`, if the last entries had no commands.

    Raises:
        ValueError: The index is below the state's.
    """
    at = state.index if index is None else index
    if at < state.index:
        raise ValueError(f"the state is already at index {state.index}, above {at}")
    counts = (len(state.records), len(state.requests))
    members = tuple(sorted(voters))
    return Header(at, term, members, cluster_id, state.log_time_ms, *counts, state.digest())


# --- writing -----------------------------------------------------------------------------


def encode(header: Header, state: State) -> Iterator[bytes]:
    """Yield the file's bytes, at most one chunk per step; a step takes about a millisecond."""
    crc = 0
    for data in _body(header, state):
        crc = google_crc32c.extend(crc, data)
        yield data
    yield _frame(_Type.TRAILER, (crc,))


def _body(header: Header, state: State) -> Iterator[bytes]:
    yield MAGIC + bytes([version_of(state)])
    yield _frame(_Type.HEADER, tuple(getattr(header, name) for name in Header.__slots__))
    # In the order of keys, all replicas write the same bytes, so a new leader can resume a transfer.
    # Sorting all records in one step would stall the replica.
    runs = []
    for chunk in chunks(state.scan()):
        runs.append(sorted(chunk, key=_KEY))
        yield b""
    for chunk in chunks(heapq.merge(*runs, key=_KEY)):
        yield _frame(_Type.RECORDS, tuple(codec.record_to_wire(record) for record in chunk))
    requests = (
        (request_id, codec.outcome_to_wire(entry.outcome), entry.time_ms)
        for request_id, entry in state.requests.in_order()
    )
    while batch := tuple(islice(requests, limits.SNAPSHOT_CHUNK_RECORDS)):
        yield _frame(_Type.REQUESTS, batch)


def chunks(records: Iterable[Record]) -> Iterator[tuple[Record, ...]]:
    """Records in chunks limited by count and bytes (at least one record each)."""
    chunk: list[Record] = []
    size = 0
    for record in records:
        if chunk and size + len(record.value) > limits.SNAPSHOT_CHUNK_BYTES:
            yield tuple(chunk)
            chunk, size = [], 0
        chunk.append(record)
        size += len(record.value)
        if len(chunk) == limits.SNAPSHOT_CHUNK_RECORDS:
            yield tuple(chunk)
            chunk, size = [], 0
    if chunk:
        yield tuple(chunk)


def _frame(kind: _Type, fields: tuple[Any, ...]) -> bytes:
    payload = codec.pack(fields)
    return _FRAME.pack(len(payload), _crc(kind, payload), kind) + payload


def snapshot_name(index: int) -> str:
    return f"{index:020d}{SUFFIX}"


def index_of(name: str) -> int:
    """Return the log index in the file name of a complete or partly received snapshot."""
    return int(name[:20])


def snapshot_names(disk: Disk) -> list[str]:
    """Return the file names of the complete snapshots, oldest first."""
    return [name for name in disk.list() if _NAME.fullmatch(name)]


def save(disk: Disk, header: Header, state: State) -> str:
    """Write a snapshot and return its name. Blocks. Raises DiskFull, DiskFailed.

    If it is interrupted or fails, only a temporary file remains, which the next snapshot replaces.
    """
    name = snapshot_name(header.index)
    temporary = name + ".tmp"
    try:
        disk.truncate(temporary, 0)
        for data in encode(header, state):
            disk.append(temporary, data)
        commit_file(disk, temporary, name)
    except OSError as error:
        raise disk_error(error, f"writing snapshot {name}") from error
    return name


def commit_file(disk: Disk, temporary: str, name: str) -> None:
    """Give a completely written file its name, durably."""
    disk.datasync(temporary)
    disk.rename(temporary, name)
    disk.sync_dir()


def prune(disk: Disk, spare: Collection[str] = ()) -> list[str]:
    """Remove all snapshots except the newest and those in `spare`, and the remains of incomplete ones.

    For a file that is being written, `spare` must contain the final name. Partly received snapshots are removed if
    there is a newer complete one. Returns the names. Blocks.
    """
    names = snapshot_names(disk)
    old = [name for name in names[:-1] if name not in spare]
    newest = index_of(names[-1]) if names else 0
    temporary = [name for name in disk.list() if name.endswith(SUFFIX + ".tmp")]
    gone = old + [name for name in temporary if name.removesuffix(".tmp") not in spare]
    gone += [name for name in disk.list() if name.endswith(PART_SUFFIX) and index_of(name) <= newest]
    try:
        for name in gone:
            disk.unlink(name)
        disk.sync_dir()
    except OSError as error:
        raise disk_error(error, "removing old snapshots") from error
    return gone


TRAILER_BYTES_MAX = 64


def identity(tail: bytes) -> int:
    """Return a snapshot file's checksum from its trailer, to identify it when a transfer resumes. Raises Corrupt.

    Index and size are not enough, because two replicas' snapshots at one index have the records in different orders.

    Args:
        tail: The file's last TRAILER_BYTES_MAX bytes.
    """
    for size in range(_FRAME.size + 1, min(len(tail), TRAILER_BYTES_MAX) + 1):
        length, crc, kind = _FRAME.unpack_from(tail, len(tail) - size)
        payload = tail[len(tail) - size + _FRAME.size :]
        if kind == _Type.TRAILER and length == len(payload) and _crc(kind, payload) == crc:
            return int(codec.unpack(payload, "trailer")[0])
    raise Corrupt("the snapshot does not end with a trailer")


def intact_bytes(blocks: Iterable[bytes]) -> int:
    """Return the length of the complete and intact chunks at the start of a file; fast, because nothing is decoded."""
    buffer, offset = bytearray(), 0
    for data in blocks:
        buffer += data
        while size := _intact_chunk(buffer, offset):
            offset += size
            del buffer[:size]
        if len(buffer) > _FRAME.size + limits.SNAPSHOT_CHUNK_BYTES_MAX:
            break
    return offset


def _intact_chunk(buffer: bytearray, offset: int) -> int:
    """The size of the chunk that `buffer` starts with; 0 when it is incomplete or damaged."""
    if offset == 0:
        return _PREAMBLE_BYTES if len(buffer) >= _PREAMBLE_BYTES and buffer.startswith(MAGIC) else 0
    if len(buffer) < _FRAME.size:
        return 0
    length, crc, kind = _FRAME.unpack_from(buffer)
    payload = bytes(buffer[_FRAME.size : _FRAME.size + length])
    known = kind in _Type.__members__.values() and length <= limits.SNAPSHOT_CHUNK_BYTES_MAX
    return _FRAME.size + length if known and len(payload) == length and _crc(kind, payload) == crc else 0


def _crc(kind: int, payload: bytes) -> int:
    return int(google_crc32c.extend(google_crc32c.value(bytes([kind])), payload))


# --- reading -----------------------------------------------------------------------------


class SnapshotReader:
    """Decodes and verifies a snapshot incrementally. It must not be used after `feed` has raised Corrupt.

    Args:
        cluster_id: The cluster ID that the header must contain, or None to accept any.
    """

    def __init__(self, name: str = "the snapshot", *, cluster_id: str | None = None) -> None:
        self.name = name
        self.header: Header | None = None
        self.offset = 0
        self._cluster_id = cluster_id
        self._buffer = bytearray()
        self._crc = 0
        self._records, self._records_sum = RecordsEdit(Records()), 0
        self._requests, self._requests_sum = RequestsEdit(Requests()), 0
        self._result: Snapshot | None = None

    def feed(self, data: bytes) -> int:
        """Read the next bytes; returns `offset`, the end of the last intact chunk."""
        self._buffer += data
        while self._step():
            pass
        return self.offset

    def finish(self) -> Snapshot:
        """Return the snapshot. Raises Corrupt when it is incomplete."""
        if self._result is None:
            raise self._corrupt("the trailer is missing")
        return self._result

    def _step(self) -> bool:
        if self.offset == 0:
            return self._preamble()
        if len(self._buffer) < _FRAME.size:
            return False
        length, crc, kind = _FRAME.unpack_from(self._buffer)
        if self._result is not None or kind not in _Type.__members__.values():
            raise self._corrupt("there is data after the trailer")
        if length > limits.SNAPSHOT_CHUNK_BYTES_MAX:
            raise self._corrupt(f"impossible chunk of {length} bytes")
        end = _FRAME.size + length
        if len(self._buffer) < end:
            return False
        frame = bytes(self._buffer[:end])
        payload = frame[_FRAME.size :]
        if _crc(kind, payload) != crc:
            raise self._corrupt("checksum mismatch")
        self._take(_Type(kind), payload)
        self._crc = google_crc32c.extend(self._crc, frame)
        self._consume(end)
        return True

    def _preamble(self) -> bool:
        if len(self._buffer) < _PREAMBLE_BYTES:
            return False
        head = bytes(self._buffer[:_PREAMBLE_BYTES])
        if head[:-1] != MAGIC or not head[-1]:
            raise self._corrupt("not a snapshot")
        check_supported(head[-1], self.name)
        self._crc = google_crc32c.value(head)
        self._consume(_PREAMBLE_BYTES)
        return True

    def _consume(self, count: int) -> None:
        del self._buffer[:count]
        self.offset += count

    def _take(self, kind: _Type, payload: bytes) -> None:
        try:
            wire = codec.unpack(payload, kind.name.lower())
            if (kind is _Type.HEADER) != (self.header is None):
                raise CodecError("the header is missing, or there are two")
            if kind is _Type.HEADER:
                self._start(_header_from_wire(wire))
            elif kind is _Type.RECORDS:
                self._take_records(wire)
            elif kind is _Type.REQUESTS:
                for request_id, outcome, time_ms in wire:
                    self._requests_sum += hash_of((request_id, outcome, time_ms))
                    self._requests.add(request_id, codec.outcome_from_wire(outcome), time_ms)
            else:
                self._end(wire[0])
        except (CodecError, TypeError, ValueError) as error:
            raise self._corrupt(str(error)) from error

    def _take_records(self, wire: Any) -> None:
        """Add records, and their hashes to the digest: computing it at the end would block for long."""
        for item in wire:
            record = codec.record_from_wire(item)
            old = self._records.put(record)
            self._records_sum += record_hash(record)
            if old is not None:
                self._records_sum -= record_hash(old)

    def _start(self, header: Header) -> None:
        if self._cluster_id not in (None, header.cluster_id):
            raise WrongDataDir(
                f"{self.name} belongs to cluster {header.cluster_id!r}, not to {self._cluster_id!r}"
            )
        self.header = header

    def _end(self, crc: int) -> None:
        header = self.header
        assert header is not None
        records = self._records.done(self._records_sum % MODULUS)
        requests = self._requests.done(self._requests_sum % MODULUS)
        state = State(header.index, header.term, header.log_time_ms, records, requests)
        if crc != self._crc:
            raise CodecError("chunks are missing or out of order")
        if (len(state.records), len(state.requests)) != (header.records, header.requests):
            raise CodecError(
                f"it contains {len(state.records)} records, but its header says {header.records}"
            )
        if state.digest() != header.digest:
            raise CodecError("its digest differs from the one in its header")
        self._result = Snapshot(header, state)

    def _corrupt(self, reason: str) -> Corrupt:
        return Corrupt(f"{self.name} is corrupt at offset {self.offset}: {reason}")


def _header_from_wire(wire: Any) -> Header:
    if not isinstance(wire, tuple) or len(wire) != len(Header.__slots__):
        raise CodecError("the header is invalid")
    header = Header(*wire)
    numbers = (header.index, header.term, header.log_time_ms, header.records, header.requests)
    texts = (header.cluster_id, header.digest, *header.voters)
    texts_only = isinstance(header.voters, tuple) and all(type(t) is str for t in texts)
    if not texts_only or not all(type(n) is int and n >= 0 for n in numbers):
        raise CodecError("the header is invalid")
    return header


def read_in_slices(data: bytes, reader: SnapshotReader, slice_bytes: int) -> Iterator[int]:
    """Pass bytes to a snapshot reader in slices, and yield its offset after each, so that the caller can pause."""
    for start in range(0, len(data), slice_bytes):
        yield reader.feed(data[start : start + slice_bytes])


def load(disk: Disk, name: str, *, cluster_id: str | None = None) -> Snapshot:
    """Read one snapshot without loading the whole file. Blocks. Raises Corrupt, WrongDataDir, DiskFailed."""
    reader = SnapshotReader(name, cluster_id=cluster_id)
    for data in read_blocks(disk, name):
        reader.feed(data)
    return reader.finish()


def read_blocks(disk: Disk, name: str, start: int = 0) -> Iterator[bytes]:
    """Yield the file's bytes from `start` on. Blocks. Raises DiskFailed."""
    try:
        while data := disk.read_at(name, start, READ_BYTES):
            yield data
            start += len(data)
    except OSError as error:
        raise disk_error(error, f"reading {name}") from error


def load_latest(disk: Disk, *, cluster_id: str | None = None) -> Snapshot | None:
    """Return the newest snapshot, or None when there is none. Blocks. Raises Corrupt with the remedy.

    It does not fall back to an older one: the log between the two is dropped already.
    """
    names = snapshot_names(disk)
    if not names:
        return None
    try:
        return load(disk, names[-1], cluster_id=cluster_id)
    except Corrupt as error:
        raise Corrupt(
            f"{error}. Restart this replica with --recover-from-peers to fetch it from the other replicas."
        ) from error
