"""Compress the audit trail's revisions into chunks, and delete the oldest chunks.

The leader does both with ordinary transactions. So all replicas have the same trail, although their settings, clocks
and compression libraries may differ.
"""

import asyncio
import contextlib
import logging
from collections.abc import Sequence

from prometheus_client import Gauge

from cp.runtime import audit
from cp.runtime.metrics import Metrics
from cp.runtime.provenance import ACTOR, request_id
from cp.runtime.reconciliation.controller import Context, Controller, Placement, single_key
from cp.runtime.settings.schema import HistorySettings
from cp.runtime.view.live import LiveView
from cp.trail import window
from cp.trail.capacity import size_warning
from cp.trail.reading import Moved, Trail
from cp.trail.segments import (
    CHUNK_BYTES,
    CHUNK_PARTS,
    UPGRADED,
    Beginning,
    Chunk,
    Contents,
    Part,
    chunk_writes,
    index_of,
    runs_of,
)
from mesh.view import Changes, View
from raftstore.codec import decode_revision, pack
from raftstore.errors import StoreError
from raftstore.limits import KIB, VALUE_BYTES_MAX
from raftstore.port import Store
from raftstore.state.trail import key_of, parts_of, without_values
from raftstore.types import Commit, Delete, Exists, Precondition, Put, Txn, VersionIs, Write

log = logging.getLogger(__name__)

LOOK_S, RETRY_S = 60.0, 2.0
# A revision is compressed at the latest after this time, or a tenth of `history.maxAge`: only chunks are deleted.
OPEN_S_MAX = 86_400.0
# A chunk is deleted once it has seemed too old for this long, or for a tenth of `history.maxAge`. So a clock that is
# far ahead for a while deletes nothing.
EXPIRED_S = 3600.0
# The time that other replicas get to learn of an upgrade. Until they have, their users' changes are not recorded.
UPGRADE_NOTICED_S = 0.5
# A chunk is at most this share of `history.maxSizeMib`, so that deleting one never removes much.
_CHUNK_SHARE = 16


class Keeper:
    """Maintains the trail's records. Its methods raise StoreError. They may run on several replicas at once."""

    def __init__(self, trail: Trail, store: Store, live: LiveView, settings: HistorySettings) -> None:
        self._trail = trail
        self._store = store
        self._live = live
        self._settings = settings
        self._expired_since: float | None = None
        self.chunk_bytes = min(CHUNK_BYTES, settings.max_bytes // _CHUNK_SHARE)

    async def maintain(self) -> None:
        """Compress the revisions that fill a chunk or have waited long, and delete what exceeds the limits."""
        contents = await self._complete_contents()
        *full, last = list(runs_of(contents.parts, self.chunk_bytes)) or [()]
        with contextlib.suppress(Moved):  # another replica is the leader, too
            for run in [*full, last] if await self._is_due(last) else full:
                await self._compress(run)
        await self._prune(await self._trail.contents() if contents.parts else contents)

    async def rewrite(self, before: int) -> None:
        """Write again all revisions that are in no chunk, and the chunks from before a log index, for a new key."""
        while True:
            contents = await self._complete_contents()
            with contextlib.suppress(Moved):
                for run in runs_of(contents.parts, self.chunk_bytes):
                    await self._compress(run)
                for chunk in contents.chunks:
                    if chunk.version < before:
                        keys = [chunk.key, *chunk.body_keys]
                        writes = list(map(Put, keys, await self._trail.read(keys), strict=True))
                        await self._submit(writes, VersionIs(chunk.key, chunk.version))
                return

    async def copy_window(self) -> None:
        """After an upgrade to cluster version 7, copy the users' earlier changes from this worker's window."""
        if not (await self._trail.contents()).is_upgraded:
            return
        await asyncio.sleep(UPGRADE_NOTICED_S)
        await self._live.confirmed()
        history = self._live.history
        beginning, writes, size = window.beginning_of(history), [], 0
        with contextlib.suppress(Moved):  # another replica was faster
            for before, entry in history.oldest_first(history.base_index):
                revisions = () if entry.commit.revisions else window.revisions_in(before, entry)
                for part in (part for revision in revisions for part in parts_of(revision)):
                    value = pack(part)
                    if len(value) > VALUE_BYTES_MAX - KIB:
                        value = pack(without_values(part))
                    writes.append(Put(key_of(part), value))
                    size += len(value)
                    if size >= CHUNK_BYTES or len(writes) == CHUNK_PARTS:
                        await self._submit(writes, Exists(UPGRADED))
                        writes, size = [], 0
            await self._submit([*writes, Put(beginning.key, b""), Delete(UPGRADED)], Exists(UPGRADED))

    async def _complete_contents(self) -> Contents:
        """Return the trail's records once the window is copied: a chunk must be older than all parts."""
        while (contents := await self._trail.contents()).is_upgraded:
            await self.copy_window()
        return contents

    async def _is_due(self, run: Sequence[Part]) -> bool:
        """Return whether the newest run of parts is full, or has waited long enough. Raises Moved."""
        if not run or len(run) == CHUNK_PARTS:
            return bool(run)
        (oldest,) = await self._trail.read([run[0].key])
        waited_s = self._live.clock.now() - decode_revision(oldest).time_ms / 1000
        return waited_s >= min(OPEN_S_MAX, self._settings.max_age / 10)

    async def _compress(self, run: Sequence[Part]) -> None:
        """Replace the oldest parts with a chunk. Raises Moved."""
        keys = [part.key for part in run]
        parts = [self._trail.decrypted(decode_revision(value)) for value in await self._trail.read(keys)]
        # Every chunk begins with the oldest part, so two that overlap have this precondition in common.
        await self._submit([*chunk_writes(parts), *map(Delete, keys)], Exists(keys[0]))

    async def _prune(self, contents: Contents) -> None:
        excess, beginning = contents.size - self._settings.max_bytes, contents.beginning
        expired = self._expired(contents.chunks)
        with contextlib.suppress(Moved):
            for number, chunk in enumerate(contents.chunks):
                if number >= expired and excess <= 0:
                    return
                later = Beginning(index_of(chunk.last), max(chunk.last_ms, beginning.time_ms))
                gone = map(Delete, (chunk.key, *chunk.body_keys, beginning.key))
                await self._submit([*gone, Put(later.key, b"")], Exists(chunk.key))
                if number >= expired:
                    audit.record("history-cut", index=later.index, reason="history.maxSizeMib")
                excess, beginning = excess - chunk.size, later

    def _expired(self, chunks: Sequence[Chunk]) -> int:
        """Return how many of the oldest chunks are to be deleted for their age."""
        max_age, now = self._settings.max_age, asyncio.get_running_loop().time()
        oldest_ms = (self._live.clock.now() - max_age) * 1000
        count = next((at for at, chunk in enumerate(chunks) if chunk.last_ms >= oldest_ms), len(chunks))
        if count and self._expired_since is None:
            self._expired_since = now
        if (
            count
            and self._expired_since is not None
            and now - self._expired_since < min(EXPIRED_S, max_age / 10)
        ):
            return 0
        self._expired_since = None
        return count

    async def _submit(self, writes: Sequence[Write], precondition: Precondition) -> None:
        """Commit writes. Raises Moved if the precondition is false."""
        txn = Txn(tuple(writes), (precondition,), ACTOR, request_id(), "maintenance of the history")
        if not (await self._store.submit(txn)).applied:
            raise Moved


def _gauges(metrics: Metrics) -> tuple[Gauge, Gauge]:
    warning = "1 if history.maxSizeMib is about to delete changes before history.maxAge, or does."
    return (
        Gauge("history_bytes", "The stored size of the users' changes.", registry=metrics.registry),
        Gauge("history_filling_up", warning, registry=metrics.registry),
    )


class _Schedule:
    """The state of the controller. Whenever a chunk is full, the leader runs the keeper, and each replica measures."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._keeper = context.services.get(Keeper)
        self._revisions = self._bytes = 0
        self._size, self._filling_up = context.services.get_or_create(_gauges, context.services.get(Metrics))
        context.on_stop(context.live.subscribe(self._count))
        context.on_stop(context.leadership.subscribe(context.enqueue))

    def _count(self, view: View, changes: Changes, commit: Commit | None) -> None:
        if commit is None or not commit.revisions:
            return
        self._revisions += len(commit.revisions)
        # The former values are not in the commit, but are about as large as the new ones.
        self._bytes += sum(2 * len(event.value) if event.value else KIB for event in commit.events)
        if self._revisions >= CHUNK_PARTS or self._bytes >= self._keeper.chunk_bytes:
            self._revisions = self._bytes = 0
            self._context.enqueue()

    async def reconcile(self, key: None, view: View, now: float) -> float:
        """Maintain the trail, and return when to look again."""
        context, settings = self._context, self._context.config.history
        pause_s = min(LOOK_S, settings.max_age / 10)
        try:
            if context.leadership.is_leader:
                await self._keeper.maintain()
            contents = await context.services.get(Trail).contents()
            self._size.set(contents.size)
            self._filling_up.set(bool(size_warning(contents, settings, context.live.clock.now())))
        except StoreError as error:
            log.info("the history could not be compressed: %s; retrying", error)
            pause_s = RETRY_S
        return asyncio.get_running_loop().time() + pause_s


CONTROLLER = Controller(
    name="history",
    runs_on=Placement.FIRST_WORKER,
    state=_Schedule,
    resync=single_key,
    reconcile=_Schedule.reconcile,
)
