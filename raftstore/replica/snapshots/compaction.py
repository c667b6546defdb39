"""Writes snapshots in the background, and compacts the log.

The state is immutable (raftstore/state/records.py), so a reference to it is a consistent snapshot. It is encoded on
the event loop in steps of about a millisecond, with pauses that leave most of the time to other work. A thread would
hold the interpreter lock as long, at times that cannot be chosen. The file is written and synced in a thread. Then
the log entries that it covers are deleted, except for the last ones: followers and watchers that are a little behind
still need them.
"""

import contextlib
import logging
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from raftstore import limits
from raftstore.consensus.node import Node
from raftstore.driver.interface import Driver, Lane
from raftstore.driver.procedures import Pace, Procedures, Promise
from raftstore.errors import StoreError
from raftstore.log.disk import Disk, disk_error
from raftstore.settings import StoreConfig
from raftstore.state import snapshot
from raftstore.state.machine import StateMachine
from raftstore.state.records import State
from raftstore.state.storage import Storage

log = logging.getLogger(__name__)

RETRY_S = 10.0
# The share of the event loop's time for encoding a snapshot.
SHARE = 0.3


class Compactor:
    """Takes a replica's snapshots, and deletes the log entries and older snapshots that they replace.

    Args:
        held: Returns the file names of the snapshots that are being sent to followers, each with its index.

    Attributes:
        index: The log index of the newest snapshot on disk.
        keep_entries: How many log entries before a snapshot are kept.
    """

    write_bytes = limits.MIB
    prune = staticmethod(snapshot.prune)

    def __init__(
        self,
        config: StoreConfig,
        storage: Storage,
        node: Node,
        driver: Driver,
        procedures: Procedures,
        held: Callable[[], Mapping[str, int]],
    ) -> None:
        self.index = storage.snapshot.index if storage.snapshot else 0
        self.keep_entries = config.keep_entries
        self._config = config
        self._cluster_id = storage.cluster_id
        self._machine: StateMachine = storage.machine
        self._disk: Disk = storage.snapshots
        self._wal = storage.wal
        self._node = node
        self._driver = driver
        self._procedures = procedures
        self._held = held
        self._bytes = 0
        self._making: Promise[int] | None = None
        self._writing: set[str] = set()  # the name of the snapshot that is being written
        self._retry_at = 0.0
        self._dropping: Promise[None] | None = None

    @property
    def making(self) -> bool:
        """Whether a snapshot is being written."""
        return self._making is not None

    def applied(self, command_bytes: int) -> None:
        self._bytes += command_bytes

    def tick(self, now: float) -> None:
        """Start a snapshot if enough entries or bytes have been applied since the last one."""
        config = self._config
        entries = self._node.applied_index - self.index
        due = entries >= config.snapshot_entries or (entries and self._bytes >= config.snapshot_bytes)
        if due and self._making is None and now >= self._retry_at:
            self._retry_at = now + RETRY_S
            self._procedures.start(self.take(), _report)

    async def take(self) -> int:
        """Write a snapshot, or wait for the current one; returns its index. Raises StoreError."""
        if self._making is None:
            making = self._making = Promise()
            self._procedures.start(self._make(), partial(self._made, making))
            return await making
        return await self._making

    async def installed(self, index: int) -> None:
        """A snapshot from the leader has been installed; compact the log before it."""
        self.index, self._bytes = index, 0
        await self._drop(index)

    async def remove_before(self, index: int) -> None:
        """Take a snapshot, and delete its log entries below an index, even if followers need them.

        Raises StoreError.
        """
        await self.take()
        await self._drop(self.index, min(index, self.index))

    # --- private --------------------------------------------------------------------------------

    def _made(self, making: Promise[int], result: int | StoreError) -> None:
        self._making = None
        making.settle(result)

    def _state(self) -> State:
        """Return the state for the next snapshot. The simulator overrides this to inject bugs."""
        return self._machine.state

    async def _make(self) -> int:
        node, state = self._node, self._state()
        index = node.applied_index
        term = node.term_at(index)
        if index <= self.index or term is None:
            return self.index
        began, covered_bytes = self._driver.clock(), self._bytes
        voters = node.voters_at(index)
        pace = self._procedures.pace(SHARE)
        await self._procedures.run_paced(pace, state.compute_digest())
        header = snapshot.header_of(state, term=term, voters=voters, cluster_id=self._cluster_id, index=index)
        name = snapshot.snapshot_name(index)
        self._writing = {name}
        try:
            encoded = snapshot.encode(header, state)
            size = await write_file(self._procedures, self._disk, name, pace, encoded, self.write_bytes)
        finally:
            self._writing = set()
        if index > self.index:  # else a newer one from the leader was installed meanwhile
            # Only now, so that a snapshot that has failed is still due.
            self.index, self._bytes = index, max(0, self._bytes - covered_bytes)
            await self._drop(index)
        log.info(
            "wrote a snapshot at index %d: %d bytes in %.1f s", index, size, self._driver.clock() - began
        )
        return index

    async def _drop(self, index: int, at_least: int = 0) -> None:
        """Delete log entries below `index`, except for the last ones and those that transfers need.

        Runs once at a time: a snapshot written here and one from the leader may be completed together, and two
        threads must not wipe the same segment or delete the same file.
        """
        while self._dropping is not None:
            await self._dropping
        done = self._dropping = Promise()
        try:
            await self._drop_now(index, at_least)
        finally:
            self._dropping = None
            done.settle(None)

    async def _drop_now(self, index: int, at_least: int) -> None:
        config, wal, blocking = self._config, self._wal, self._procedures.blocking
        held = self._held()
        furthest = index - max(self.keep_entries, limits.SNAPSHOTS_HELD * config.snapshot_entries)
        goal = min(index - self.keep_entries, max(furthest, min(held.values(), default=index)))
        wal.drop_to(max(goal, at_least), collect=False)
        await blocking(Lane.LOG, wal.collect_garbage)
        await blocking(Lane.COMPACTION, partial(self.prune, self._disk, spare={*held, *self._writing}))
        while await blocking(Lane.COMPACTION, wal.wipe):
            pass


async def write_file(
    procedures: Procedures,
    disk: Disk,
    name: str,
    pace: Pace,
    chunks: Iterable[bytes],
    write_bytes: int = limits.MIB,
) -> int:
    """Write a file under a temporary name, and rename it when it is durable. Returns its size in bytes.

    Raises DiskFull or DiskFailed. The incomplete file is then deleted, because the log may need the space.

    Args:
        write_bytes: How many bytes are buffered for each write.
    """
    temporary = name + ".tmp"
    do = partial(procedures.blocking, Lane.COMPACTION)
    buffer, size = bytearray(), 0
    try:
        await do(partial(disk.truncate, temporary, 0))
        for chunk in pace.timed(chunks):
            buffer += chunk
            if len(buffer) >= write_bytes:
                size += len(buffer)
                await do(partial(disk.append, temporary, bytes(buffer)))
                buffer.clear()
            if pause_s := pace.pause_s():
                await procedures.sleep(pause_s)
        await do(partial(disk.append, temporary, bytes(buffer)))
        await do(partial(snapshot.commit_file, disk, temporary, name))
    except OSError as error:
        with contextlib.suppress(OSError):
            await do(partial(disk.unlink, temporary))
        raise disk_error(error, f"writing snapshot {name}") from error
    return size + len(buffer)


def _report(result: int | StoreError) -> None:
    """Log the error of a snapshot that was started by `tick`."""
    if isinstance(result, StoreError):
        log.warning("writing a snapshot failed: %s; retrying in %g s", result, RETRY_S)
