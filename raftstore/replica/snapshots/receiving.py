"""The follower's side of a snapshot transfer (protocol: transfer.py).

Received bytes are written to a file whose name identifies the snapshot by index, size and checksum. So the file is
all that is needed to resume the transfer, also after a restart. It is valid up to its last intact chunk, because a
crash may have left an incomplete write.

There are two procedures. One writes the received bytes. The other reads them from the file, decodes them in slices,
so that the event loop is not blocked, and finally installs the snapshot; it continues during a disconnect.
"""

import logging
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

import google_crc32c

from raftstore import limits
from raftstore.consensus.core_start import SnapshotMeta
from raftstore.consensus.node import Node
from raftstore.driver.interface import Lane, Send
from raftstore.driver.procedures import Procedure, Procedures, Promise, Signal, Steps
from raftstore.errors import Corrupt, StoreError
from raftstore.log.disk import disk_error
from raftstore.state import release, snapshot
from raftstore.state.machine import StateMachine
from raftstore.state.records import State
from raftstore.state.snapshot import Snapshot, SnapshotReader
from raftstore.state.storage import Storage

log = logging.getLogger(__name__)


_SLICE_BYTES = 32 * limits.KIB
# The share of the event loop's time for decoding. It is high because the replica is stale until the end.
SHARE = 0.5


@dataclass(frozen=True, slots=True)
class Offer:
    """The leader's offer to send a snapshot.

    Attributes:
        size: The file's size in bytes.
        identity: The file's checksum (`snapshot.identity`).
    """

    index: int
    size: int
    identity: int

    @property
    def part(self) -> str:
        """The name of the file for the received bytes."""
        return f"{self.index:020d}.{self.size}-{self.identity:08x}{snapshot.PART_SUFFIX}"


@dataclass(eq=False)
class _Receiving:
    """The progress of the snapshot that a follower is receiving.

    Attributes:
        written: The number of bytes in the partial file; -1 until that has been checked.
        expected: The offset of the next chunk.
        accepting: Whether chunks are accepted.
        more: Is set when a chunk arrives, or `written` increases.
    """

    peer: str
    offer: Offer
    reader: SnapshotReader
    written: int = -1
    expected: int = 0
    accepting: bool = False
    chunks: deque[bytes] = field(default_factory=deque)
    more: Signal = field(default_factory=Signal)
    fetching: Procedure | None = None
    decoding: Procedure | None = None


class Receiver:
    """Receives, verifies and installs snapshots from the leader, one at a time.

    Args:
        restore: Replaces the state machine's state.
        installed: Is called with the snapshot's index afterwards.
    """

    def __init__(
        self,
        storage: Storage,
        node: Node,
        procedures: Procedures,
        send: Send,
        wake: Callable[[], None],
        restore: Callable[[State], None],
        installed: Callable[[int], Steps[None]],
    ) -> None:
        self._cluster_id = storage.cluster_id
        self._disk = storage.snapshots
        self._machine: StateMachine = storage.machine
        self._node = node
        self._procedures = procedures
        self._send = send
        self._wake = wake
        self._restore = restore
        self._installed = installed
        self._current: _Receiving | None = None

    @property
    def busy(self) -> bool:
        """Whether a snapshot is being received."""
        return self._current is not None

    @property
    def written(self) -> int:
        """The bytes received of the current snapshot; 0 if there is none."""
        return max(0, self._current.written) if self._current is not None else 0

    def offered(self, peer: str, offer: Offer) -> None:
        """Request the snapshot from `peer`, or decline it if the state is already as new."""
        if offer.index <= self._node.applied_index:
            self._send_offset(peer, offer.index, offer.size)
            return
        current = self._current
        if current is None or current.offer != offer:
            self._stop()
            reader = SnapshotReader(f"the snapshot from {peer}", cluster_id=self._cluster_id)
            current = self._current = _Receiving(peer, offer, reader)
            current.decoding = self._start(current, self._decode_and_install(current))
        elif current.written == offer.size:
            current.peer = peer  # completely received, and being installed
            return
        elif current.fetching is not None and current.peer == peer:
            # The leader has stopped the transfer and started it again, and needs the offset.
            if current.accepting:
                self._send_offset(peer, offer.index, current.expected)
            return
        else:
            # After a disconnect, or from a new leader with an identical snapshot; the former leader stops sending.
            self._stop_fetching(current)
        current.peer = peer
        current.fetching = self._start(current, self._fetch(current))

    def chunk(self, peer: str, index: int, offset: int, crc: int, data: bytes) -> None:
        """Accept the next chunk. Bytes that were already received are ignored, because the leader may restart a
        transfer at an earlier offset. Raises ValueError if bytes are missing, corrupt, or beyond the window."""
        current = self._current
        if current is None or not current.accepting or (current.peer, current.offer.index) != (peer, index):
            return
        size = current.offer.size
        if offset > current.expected or offset + len(data) > size or not data:
            raise ValueError(f"{len(data)} bytes at {offset} of {size}, not at {current.expected}")
        if offset + len(data) - current.written > limits.TRANSFER_UNWRITTEN_BYTES_MAX:
            raise ValueError(f"{offset + len(data)} bytes received, but only {current.written} acknowledged")
        if google_crc32c.value(data) != crc:
            raise ValueError(f"checksum mismatch at byte {offset}")
        if new := data[current.expected - offset :]:
            current.expected += len(new)
            current.chunks.append(new)
            current.more.set()

    def peer_down(self, peer: str) -> None:
        """Pause a snapshot transfer from a disconnected peer, and keep the partial file so that it can resume."""
        current = self._current
        if current is not None and current.peer == peer:
            self._stop_fetching(current)

    def tick(self) -> None:
        """Stop if the snapshot is not needed any more because log entries have arrived, e.g. from a new leader."""
        current = self._current
        if current is not None and current.offer.index <= self._node.applied_index:
            self._stop()

    # --- the two procedures --------------------------------------------------------------------------

    async def _fetch(self, current: _Receiving) -> None:
        """Request the rest of a snapshot, append its chunks to the partial file, and acknowledge the progress."""
        offer = current.offer
        try:
            if current.written < 0:
                current.written = await self._blocking(partial(self._resume_offset, offer))
            await self._blocking(partial(self._disk.truncate, offer.part, current.written))
            text = "resuming the snapshot at %d at byte %d of %d from %s"
            if current.written == 0:
                text = "receiving the snapshot at %d from byte %d of %d from %s"
            log.info(text, offer.index, current.written, offer.size, current.peer)
            current.more.set()
            current.chunks.clear()
            current.expected, current.accepting = current.written, True
            while current.written < offer.size:
                self._send_offset(current.peer, offer.index, current.written)
                while not current.chunks:
                    await current.more.wait()
                data = current.chunks.popleft()
                await self._blocking(partial(self._disk.append, offer.part, data))
                current.written += len(data)
                current.more.set()
        except OSError as error:
            raise disk_error(error, f"receiving the snapshot at {offer.index}") from error

    def _resume_offset(self, offer: Offer) -> int:
        """Return how many bytes of this snapshot are already intact on disk, and delete other partial snapshots.

        Blocks.
        """
        for name in self._disk.list():
            if name.endswith(snapshot.PART_SUFFIX) and name != offer.part:
                self._disk.unlink(name)
        if offer.part not in self._disk.list():
            return 0
        return min(snapshot.intact_bytes(snapshot.read_blocks(self._disk, offer.part)), offer.size)

    async def _decode_and_install(self, current: _Receiving) -> None:
        try:
            await self._install(current, await self._decode(current))
        except OSError as error:
            raise disk_error(error, f"installing the snapshot at {current.offer.index}") from error

    async def _decode(self, current: _Receiving) -> Snapshot:
        offer, at, pace = current.offer, 0, self._procedures.pace(SHARE)
        while at < offer.size:
            size = min(snapshot.READ_BYTES, current.written - at)
            if size <= 0:
                await current.more.wait()
                continue
            data = await self._blocking(partial(self._disk.read_at, offer.part, at, size))
            await self._procedures.run_paced(
                pace, snapshot.read_in_slices(data, current.reader, _SLICE_BYTES)
            )
            at += len(data)
            # Show the leader that this replica is alive, even when everything has been sent. Not before the rest has
            # been requested: the leader would take this offset for the request, and start at the wrong one.
            if at < offer.size and current.accepting:
                self._send_offset(current.peer, offer.index, at)
        decoded = current.reader.finish()
        if decoded.header.index != offer.index:
            raise Corrupt(
                f"the snapshot was offered with index {offer.index}, but has index {decoded.header.index}"
            )
        return decoded

    async def _install(self, current: _Receiving, found: Snapshot) -> None:
        header = found.header
        name = snapshot.snapshot_name(header.index)
        await self._blocking(partial(snapshot.commit_file, self._disk, current.offer.part, name))
        meta = SnapshotMeta(header.index, header.term, header.voters)
        old = release.release(self._machine.state)
        installed = self._node.install_snapshot(meta, partial(self._restore, found.state))
        self._current = None
        self._send_offset(current.peer, header.index, current.offer.size)
        await self._installed(header.index)
        if installed:
            log.info("installed the snapshot at %d", header.index)
            await self._procedures.run_paced(self._procedures.pace(SHARE), old)

    # --- private ----------------------------------------------------------------------------------

    def _blocking[T](self, work: Callable[[], T]) -> Promise[T]:
        """Queue disk work on the snapshot receiver's thread, behind any pending write of an interrupted transfer."""
        return self._procedures.blocking(Lane.RECEIVING, work)

    def _send_offset(self, peer: str, index: int, offset: int) -> None:
        self._send(peer, ("snapshot_at", index, offset))
        self._wake()

    def _start(self, current: _Receiving, steps: Steps[None]) -> Procedure:
        return self._procedures.start(steps, partial(self._ended, current))

    def _ended(self, current: _Receiving, result: StoreError | None) -> None:
        if result is None:
            return
        log.warning("receiving the snapshot at %d failed: %s", current.offer.index, result)
        if self._current is not current:
            return
        self._stop()  # the leader offers it again after a timeout
        if isinstance(result, Corrupt):
            self._blocking(partial(self._disk.unlink, current.offer.part))

    def _stop(self) -> None:
        current, self._current = self._current, None
        if current is not None:
            self._stop_fetching(current)
            self._procedures.stop(current.decoding)

    def _stop_fetching(self, current: _Receiving) -> None:
        current.accepting = False
        self._procedures.stop(current.fetching)
        current.fetching = None
