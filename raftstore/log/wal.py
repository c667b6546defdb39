"""The write-ahead log: its newest entries and hard state in memory, and the records that are to be written.

The core is sans-io in this sense: a change of the log only changes memory and a buffer.
The driver decides when data is written, and blocks only in a thread:

    batch = wal.take()                     # on the loop; None when nothing waits
    wal.write(batch)                       # anywhere; one write, one fdatasync
    wal.mark_durable(batch.lsn)            # on the loop; now it may be acknowledged

All waiting records share one fdatasync (group commit). `flush()` does the three steps at once.

Every change has a number, its *lsn* (log sequence number). All changes up to `durable_lsn` are on
disk, and so are all entries up to `durable_index`. An entry is acknowledged, by the leader as well,
only if it is not above that.

Hard state (term and vote) must be durable before a message that contains it is sent
(Raft, figure 2). `setCurrentTerm` leaves the write to the next batch, so `hard_state_durable`
is False until that is written, also while the disk is full: until then no message may be sent.

A segment that a snapshot has made obsolete is kept for reuse (`wipe`): overwriting allocated blocks
takes half the time of growing a file, because no metadata has to reach the disk. The file is
overwritten with zeros first, so that recovery can still recognise sectors that were never
written, and checksums distinguish old content from new (format.py).

The camel-case methods and the tuples `(command, index, term)` are the interface of
pysyncobj.journal.Journal, which this class satisfies without importing it.

Reusing a file without the zeros, as RocksDB does, would make a torn write and a flipped bit look alike, although only
the second affects acknowledged data. Allocating new files with fallocate gains only half as much, because each write
must still mark blocks as written. A file has another name until its zeros are durable, so a crash while wiping leaves
no doubt. A full disk deletes the spare file first.
"""

import contextlib
import threading
from bisect import bisect_right
from collections import deque
from dataclasses import dataclass
from typing import Self, overload

from raftstore.errors import DiskFailed, DiskFull, StoreError
from raftstore.limits import MIB, WAL_SEGMENT_BYTES, WAL_SPARES
from raftstore.log.disk import Disk, disk_error
from raftstore.log.entries import Entry
from raftstore.log.format import (
    SYNC_RECORD_BYTES,
    Header,
    Seeds,
    Type,
    encode_header,
    encode_record,
    encode_sync,
    reseal,
    seeds_of,
)
from raftstore.log.recovery import SUFFIX, Recovered, Segment, place, recover, segment_name

# Suffixes of a segment that is being overwritten with zeros, and of one that is ready for reuse.
WIPING, FREE = ".wiping", ".free"
_WIPE_BYTES = MIB


@dataclass(frozen=True, slots=True)
class Batch:
    """Encoded WAL records that are written with one write and one fdatasync.

    Attributes:
        offset: Their byte offset in the segment file.
    """

    segment: str
    offset: int
    data: bytes
    lsn: int


class Wal:
    """One replica's log. Created by `Wal.open`. Only write() and collect_garbage() are thread-safe."""

    def __init__(
        self, disk: Disk, state: Recovered, cluster_id: str, node_id: str, segment_bytes: int
    ) -> None:
        self.torn = state.torn
        self._disk = disk
        self._cluster_id = cluster_id
        self._node_id = node_id
        self._segment_bytes = segment_bytes
        self._log = state.log
        self._term = state.term
        self._vote = state.vote
        self._commit = self._commit_written = state.commit
        self._lsn = self._durable_lsn = self._hard_state_lsn = state.lsn
        self._void_lsn = 0
        self._epoch = state.epoch
        self._segments = state.segments
        self._tail_bytes = state.tail_bytes
        self._tail_size = state.tail_size  # of the file; a reused file is larger than its content
        self._wiping: deque[tuple[str, int]] = deque()  # (name, bytes already overwritten)
        self._spares: deque[str] = deque()
        self._buffer: list[bytes] = []
        self._buffer_bytes = 0
        self._buffer_entries: list[tuple[int, int]] = []  # (offset in the buffer, index)
        self._unwritten: deque[Batch] = deque()
        self._io = threading.Lock()
        self._dirty = self._is_segment_ended = False
        self._broken: StoreError | None = None

    @classmethod
    def open(
        cls, disk: Disk, *, cluster_id: str, node_id: str, segment_bytes: int = WAL_SEGMENT_BYTES
    ) -> Self:
        """Recover the log from `disk`, and remove a torn tail. Blocks.

        Raises Corrupt, WrongDataDir, DiskFull, DiskFailed.
        """
        try:
            state = recover(disk, cluster_id, node_id)
            if state.discard:
                disk.unlink(state.discard)
            if state.segments:
                # Needed after a clean end, too: a killed process may have written without a sync.
                tail = state.segments[-1].name
                if state.torn and not state.discard:
                    disk.truncate(tail, state.tail_bytes)
                    state.tail_size = state.tail_bytes
                disk.datasync(tail)
            for name in disk.list():
                if name.endswith(WIPING):
                    disk.unlink(name)
            disk.sync_dir()
            wal = cls(disk, state, cluster_id, node_id, segment_bytes)
            wal._spares.extend(name for name in disk.list() if name.endswith(FREE))
        except OSError as error:
            raise disk_error(error, "opening the log") from error
        return wal

    # --- position -----------------------------------------------------------------------

    @property
    def lsn(self) -> int:
        """The log sequence number of the WAL's last change, whether or not it is durable."""
        return self._lsn

    @property
    def durable_lsn(self) -> int:
        return self._durable_lsn

    @property
    def durable_index(self) -> int:
        """The highest index up to which every entry is on disk; 0 when there is none."""
        durable = bisect_right(self._log.lsns, self._durable_lsn)
        return self._log.first_index + durable - 1 if durable else 0

    @property
    def first_index(self) -> int:
        return self._log.first_index

    @property
    def last_index(self) -> int:
        return self._log.last_index

    @property
    def in_memory(self) -> int:
        """The number of entries whose commands are in memory; the others are read from disk."""
        return self._log.in_memory

    @property
    def hard_state_durable(self) -> bool:
        """Whether term and vote are on disk. Otherwise no message may be sent."""
        return self._durable_lsn >= self._hard_state_lsn

    def pending(self) -> bool:
        """Return whether changes are waiting to be written."""
        return bool(self._buffer or self._unwritten)

    @property
    def pending_bytes(self) -> int:
        """Bytes in memory that are not on disk yet; used for back-pressure."""
        return self._buffer_bytes + sum(len(batch.data) for batch in tuple(self._unwritten))

    @property
    def segments(self) -> tuple[str, ...]:
        return tuple(segment.name for segment in self._segments)

    # --- pysyncobj's Journal ----------------------------------------------------------

    def add(self, command: bytes, idx: int, term: int) -> None:
        """Append an entry. Raises ValueError when it does not follow the last, or is too large."""
        if len(self._log) and idx != self._log.last_index + 1:
            raise ValueError(f"entry {idx} does not follow entry {self._log.last_index}")
        offset = self._buffer_bytes
        self._record(Type.ENTRY, (idx, term, command))
        self._buffer_entries.append((offset, idx))
        self._log.append(command, idx, term, self._lsn)

    def clear(self) -> None:
        """Remove all entries, because a snapshot replaces them."""
        self._record(Type.RESET, ())
        self._void(0)

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        """Remove the entries from *position* entryFrom on."""
        if entryFrom == 0:
            self.clear()  # otherwise entries on disk before the first one in memory would reappear
        elif entryFrom < len(self._log):
            self._record(Type.TRUNCATE, (self._log.first_index + entryFrom,))
            self._void(entryFrom)

    def deleteEntriesTo(self, entryTo: int) -> None:
        """Remove the entries before *position* entryTo, but never the last one; see drop_to."""
        self._log.drop(max(0, min(entryTo, len(self._log) - 1)))

    @overload
    def __getitem__(self, item: int) -> Entry: ...
    @overload
    def __getitem__(self, item: slice) -> list[Entry]: ...
    def __getitem__(self, item: int | slice) -> Entry | list[Entry]:
        """Return entries by list position, not Raft index.

        Raises StoreError if an evicted one cannot be read from disk.
        """
        if isinstance(item, slice):
            start, stop, _ = item.indices(len(self._log))
            return self._log.entries(start, stop)
        at = item if item >= 0 else item + len(self._log)
        if not 0 <= at < len(self._log):
            raise IndexError(f"position {item} of a log of {len(self._log)} entries")
        return self._log.entry(at)

    def __len__(self) -> int:
        return len(self._log)

    def term(self, at: int) -> int:
        """Return the term of the entry at position `at`. This and the next two methods do not read from disk."""
        return self._log.term(at)

    def size(self, at: int) -> int:
        """Return the size in bytes of the command at position `at`."""
        return self._log.size(at)

    def positions(self, first_byte: bytes, start: int) -> list[int]:
        """Return the positions from `start` on whose commands begin with that byte."""
        return list(self._log.positions(first_byte, start))

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Set the commit index, which is written with the next batch.

        It needs no sync, because losing it is harmless.
        """
        self._commit = raftCommitIndex

    def getRaftCommitIndex(self) -> int:
        """Return the commit index, at least 1.

        It is capped at the last index, or later entries would need no quorum.
        """
        return max(1, min(self._commit, self.last_index))

    def setCurrentTerm(self, term: int, vote: str | None) -> None:
        """Record term and vote with the next batch; no message may be sent before (`hard_state_durable`)."""
        if (term, vote) != (self._term, self._vote):
            self._term, self._vote = term, vote
            self._record(Type.HARD_STATE, (term, vote))
            self._hard_state_lsn = self._lsn

    def getCurrentTerm(self) -> int:
        return self._term

    def getVotedForNodeId(self) -> str | None:
        return self._vote

    def onOneSecondTimer(self) -> None:
        """Ignore pysyncobj's periodic timer, because the driver schedules the writes."""

    # --- group commit -----------------------------------------------------------------

    def take(self) -> Batch | None:
        """Return the waiting records as one batch for write(), or else the last batch that is not written yet.

        None when everything is on disk.
        """
        if not self._buffer:
            unwritten = tuple(self._unwritten)
            return unwritten[-1] if unwritten else None
        head, body, restated_bytes = b"", self._buffer, 0
        is_full = self._tail_bytes + self._buffer_bytes > self._segment_bytes
        if not self._segments or is_full or self._is_segment_ended:
            head, restated = self._next_segment()
            seeds = self._segments[-1].seeds
            restated_bytes = sum(map(len, restated))
            body = restated + [reseal(record, seeds) for record in body]
        elif self._commit != self._commit_written:
            body = body + [encode_record(Type.COMMIT, (self._commit,), self._segments[-1].seeds)]
        self._commit_written = self._commit
        self._epoch += 1
        records, tail = b"".join(body), self._segments[-1]
        data = head + encode_sync(self._epoch, len(records), tail.seeds) + records
        start = self._tail_bytes + len(head) + SYNC_RECORD_BYTES + restated_bytes
        for offset, index in self._buffer_entries:
            self._log.placed(index, place(tail.sequence, start + offset))
        batch = Batch(tail.name, self._tail_bytes, data, self._lsn)
        tail.last_lsn = self._lsn
        self._tail_bytes += len(data)
        self._buffer, self._buffer_bytes, self._buffer_entries = [], 0, []
        self._unwritten.append(batch)
        return batch

    def write(self, batch: Batch | None = None) -> None:
        """Write every batch taken so far to disk, in order. Blocks; thread-safe.

        Raises DiskFull: everything is kept; call it again later, with the same batch or
        None. Raises DiskFailed: the process must end.
        """
        with self._io:
            while self._unwritten and (batch is None or self._unwritten[0].lsn <= batch.lsn):
                if self._broken is not None:
                    raise self._broken
                self._write_one(self._unwritten[0])
                self._unwritten.popleft()

    def mark_durable(self, lsn: int) -> None:
        """Record that every change up to `lsn` is on disk (write() has returned)."""
        self._durable_lsn = max(self._durable_lsn, lsn)
        self._log.evict(self._durable_lsn, self._commit)

    def flush(self) -> None:
        """Write everything to disk now. Blocks for one or two fdatasyncs."""
        batch = self.take()
        if batch is not None:
            self.write(batch)
            self.mark_durable(batch.lsn)

    def close(self) -> None:
        """Flush and close the files. Raises DiskFull, DiskFailed; the files are closed in any case."""
        try:
            if self._commit != self._commit_written:
                self._buffer.append(encode_record(Type.COMMIT, (self._commit,), self._seeds))
                self._commit_written = self._commit
            self.flush()
        finally:
            self._disk.close()

    # --- removing what a snapshot covers ------------------------------------------------

    def end_segment(self) -> None:
        """Start a new segment with the next batch, so that the present one can be removed."""
        self._is_segment_ended = True

    def drop_to(self, index: int, *, collect: bool = True) -> None:
        """Remove the entries below `index`, except the last one, and the segments that contain only such entries.

        Call it only when a snapshot at or above `index` is durable.

        Args:
            collect: If False, the files are left to later calls of collect_garbage() and wipe(), for example in
                threads.
        """
        if len(self._log) and index > self._log.first_index:
            self.deleteEntriesTo(index - self._log.first_index)
        if collect:
            self.collect_garbage()
            while self.wipe():
                pass

    def collect_garbage(self) -> int:
        """Release the oldest segments without live entries, and return their number. Blocks; thread-safe.

        One segment at a time, and each removal is durable before the next: so a power cut may leave
        more segments than needed, but never a gap.
        """
        with self._io:
            first = self._log.lsns[:1]  # one atomic step, because the event loop may change the log meanwhile
            if self._durable_lsn < self._void_lsn:
                return 0  # after a crash now, the removed entries would reappear
            # Only below the durable lsn, so that the next segment, which repeats term and vote, is durable, too.
            limit = min(first[0] if first else self._durable_lsn, self._durable_lsn)
            removed = 0
            while len(self._segments) > 1 and self._segments[0].last_lsn < limit:
                self._release(self._segments[0].name)
                del self._segments[0]
                removed += 1
            return removed

    def wipe(self) -> bool:
        """Prepare released segments for reuse, one chunk per call. Returns whether more is to be done.

        Blocks, but not write(), so call it in another thread. Raises DiskFull, DiskFailed; the next start
        removes a file that is not ready.
        """
        if not self._wiping:
            return False
        name, at = self._wiping[0]
        try:
            size = min(_WIPE_BYTES, self._disk.size(name) - at)
            if size > 0:
                self._disk.blank(name, at, size)
                self._wiping[0] = (name, at + size)
                return True
            free = name.removesuffix(WIPING) + FREE
            self._disk.rename(name, free)
            self._disk.sync_dir()
        except OSError as error:
            self._wiping.popleft()
            raise disk_error(error, f"wiping log segment {name}") from error
        self._spares.append(free)
        self._wiping.popleft()
        return bool(self._wiping)

    def _release(self, name: str) -> None:
        """Delete an obsolete segment file, or queue it to be zeroed for reuse. Either is durable on return."""
        kept = len(self._wiping) + len(self._spares) < WAL_SPARES
        try:
            if kept:
                waste = name.removesuffix(SUFFIX) + WIPING
                self._disk.rename(name, waste)
            else:
                self._disk.unlink(name)
            self._disk.sync_dir()
        except OSError as error:
            raise disk_error(error, f"removing log segment {name}") from error
        if kept:
            self._wiping.append((waste, 0))

    # --- inside -----------------------------------------------------------------------

    @property
    def _seeds(self) -> Seeds:
        """The current segment's checksum seeds. Records that end up in the next segment get new checksums."""
        return self._segments[-1].seeds if self._segments else seeds_of(1)

    def _void(self, at: int) -> None:
        """Truncate the in-memory log at a position, and block segment removal until the truncation is durable."""
        self._void_lsn = self._lsn
        first_void = self._log.first_index + at
        while self._buffer_entries and self._buffer_entries[-1][1] >= first_void:
            self._buffer_entries.pop()
        self._log.cut(at)

    def _record(self, kind: Type, fields: tuple[object, ...]) -> None:
        data = encode_record(kind, fields, self._seeds)
        self._lsn += 1
        self._buffer.append(data)
        self._buffer_bytes += len(data)

    def _next_segment(self) -> tuple[bytes, list[bytes]]:
        """Start a segment with its header and a copy of the current state, so that older ones can be removed."""
        sequence = self._segments[-1].sequence + 1 if self._segments else 1
        header = Header(self._cluster_id, self._node_id, sequence, self.last_index + 1)
        self._segments.append(Segment(segment_name(sequence), sequence, self._lsn, header.seeds))
        self._tail_bytes, self._is_segment_ended = 0, False
        restated = [
            encode_record(Type.HARD_STATE, (self._term, self._vote), header.seeds),
            encode_record(Type.COMMIT, (self._commit,), header.seeds),
        ]
        return encode_header(header), restated

    def _write_one(self, batch: Batch) -> None:
        """Write and sync one batch. After a failed append, the next attempt first removes the incomplete data."""
        try:
            if batch.offset == 0:
                self._tail_size = self._take_spare(batch.segment)
            if batch.offset < self._tail_size:
                self._disk.write_at(batch.segment, batch.offset, batch.data)
            else:
                if self._dirty:
                    self._disk.truncate(batch.segment, batch.offset)
                self._dirty = True
                self._disk.append(batch.segment, batch.data)
            self._disk.datasync(batch.segment)
            if batch.offset == 0:
                self._disk.sync_dir()
            self._dirty = False
            self._tail_size = max(self._tail_size, batch.offset + len(batch.data))
        except OSError as error:
            failure = disk_error(error, f"writing log segment {batch.segment}")
            if isinstance(failure, DiskFailed):
                self._broken = failure
            elif isinstance(failure, DiskFull):
                self._drop_spares()
            raise failure from error

    def _take_spare(self, name: str) -> int:
        """Rename a spare file to `name`, if there is one. Returns its size, or 0."""
        if name in self._disk.list():  # an earlier attempt on a full disk created it
            return self._disk.size(name)
        if not self._spares:
            return 0
        spare = self._spares.popleft()
        size = self._disk.size(spare)
        self._disk.rename(spare, name)
        # Before it is used, or a power cut could turn a file with records back into a spare one.
        self._disk.sync_dir()
        return size

    def _drop_spares(self) -> None:
        """Delete the spare files to make room on a full disk."""
        while self._spares:
            with contextlib.suppress(OSError):
                self._disk.unlink(self._spares.popleft())
