"""Periodically compare a worker's view with the store, by their checksums at the same index, and repair differences.

A view is built from single events, for weeks. A lost event, whatever the cause, would be missing for ever: a proxy that
left would remain among the endpoints. So differences are detected here, logged, counted, and repaired from a snapshot.

    checksum of the store ──equal?──> done
                             └─no──> a snapshot, record by record ──differs?──> LiveView.repair
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import cast

from prometheus_client import Counter

from cp.runtime.metrics import Metrics
from cp.runtime.view.live import LiveView
from mesh.documents.codec import decode_value, encode_value
from mesh.errors import BadRequest
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from mesh.wording import some_of
from raftstore.errors import StoreError, Unavailable
from raftstore.port import Store
from raftstore.state.checksum import sum_of
from raftstore.state.digest import MODULUS
from raftstore.state.records import record_hash
from raftstore.types import FeedItem, Key, Record, SnapshotChunk, SnapshotEnd, SnapshotStart

log = logging.getLogger(__name__)

# If the view has not moved for this long, although the store has, the view is not busy: its feed is lost. The index is
# read several times, since a process that was suspended finds that time has passed while events are still queued.
STANDSTILL_S, STANDSTILL_LOOKS = 10.0, 5
REPAIR_S = 60.0
NAMES_LOGGED_MAX = 20


@dataclass(frozen=True, slots=True)
class Report:
    """The result of one comparison of the view with the store.

    Attributes:
        index: The log index at which they were compared.
        differences: The resources that were missing, stale or left over in the view. They have been repaired.
        standstill: Whether the view had stopped following the store. That has been repaired too.
    """

    index: int
    differences: tuple[ResourceKey, ...] = ()
    standstill: bool = False

    @property
    def consistent(self) -> bool:
        return not self.differences and not self.standstill


class ViewCheck:
    """Compares a worker's view with the store, periodically or on request, and repairs it.

    Attributes:
        repaired: The number of resources repaired since the worker started. A stalled view counts as one.
    """

    def __init__(self, store: Store, live: LiveView, metrics: Metrics, interval_s: float) -> None:
        self._store = store
        self._live = live
        self._interval_s = interval_s
        self._unlike: dict[ResourceKey, _EncodingMismatch] = {}
        self._checking = asyncio.Lock()
        self.repaired = 0
        self._begun = 0
        self._last: tuple[int, Report] = (0, Report(0))
        self._checks = Counter(
            "view_checks", "Times this worker's view was compared with the store.", registry=metrics.registry
        )
        self._differences = Counter(
            "view_differences",
            "Resources of this worker's view that differed from the store and were repaired.",
            registry=metrics.registry,
        )

    async def run(self) -> None:
        """Check the view at each interval until cancelled."""
        while True:
            await asyncio.sleep(self._interval_s)
            try:
                await self.check()
            except StoreError as error:
                log.debug("cannot compare the view with the store: %s", error)

    async def check(self) -> Report:
        """Compare the view with the store, repair any difference, and return the result.

        The comparison begins after this call. One runs at a time, and callers that arrive during it share the next.

        Raises:
            StoreError: The store does not answer, or the comparison or repair cannot be completed now.
        """
        asked = self._begun
        async with self._checking:
            if self._last[0] <= asked:
                self._begun += 1
                number = self._begun
                self._last = number, await self._check()
            return self._last[1]

    async def _check(self) -> Report:
        expected = await self._store.checksum()
        try:
            view = await self._view_at(expected.index)
        except _Standstill:
            log.error(
                "the view stopped at index %d, while the store is at %d; repairing it from a snapshot",
                self._live.index,
                expected.index,
            )
            await self._repair(1, ())
            return Report(expected.index, standstill=True)
        self._checks.inc()
        if await self._sum(view) == expected.sum:
            return Report(expected.index)
        report = await self._compared()
        if not report.consistent:
            log.error(
                "the view differs from the store at index %d, which is a bug in raftmesh; repairing it from a "
                "snapshot: %s",
                report.index,
                some_of(["/".join(filter(None, key)) for key in report.differences], NAMES_LOGGED_MAX),
            )
            await self._repair(len(report.differences), report.differences)
        return report

    async def _repair(self, count: int, keys: tuple[ResourceKey, ...]) -> None:
        self.repaired += count
        self._differences.inc(count)
        try:
            async with asyncio.timeout(REPAIR_S):
                await self._live.repair(keys)
        except TimeoutError:  # the repair goes on as soon as the feed is back
            raise Unavailable(f"the view is wrong, and no snapshot arrived within {REPAIR_S:g} s") from None

    async def _view_at(self, index: int) -> View:
        """Wait until this worker has applied an index that the store has reached, and return the view at it.

        Raises:
            _Standstill: The view has not advanced for STANDSTILL_S.
            Compacted: The index has already left the retained history.
            Unavailable: The view is being loaded from a snapshot.
        """
        looks = 0
        while looks < STANDSTILL_LOOKS:
            before = self._live.index
            if await self._live.wait_for(index, STANDSTILL_S / STANDSTILL_LOOKS):
                return self._live.at(index)[1]
            if not self._live.ready:
                raise Unavailable("the view is being read from a snapshot")
            looks = looks + 1 if self._live.index == before else 0
        raise _Standstill(f"the view stopped at index {before}")

    async def _sum(self, view: View) -> int:
        """Return the checksum that the store should have if this view is correct."""
        total = await sum_of(_record(resource) for resource in view.unordered())
        for key, unlike in self._unlike.items():
            if view.get(*key) is unlike.resource:
                total += unlike.hash - (record_hash(_record(unlike.resource)) if unlike.resource else 0)
        return total % MODULUS

    async def _compared(self) -> Report:
        """Compare the view with a snapshot of the store, record by record, and return the differences."""
        comparison = _Comparison(self._live.view)
        async with aclosing(cast("AsyncGenerator[FeedItem]", self._store.feed(None))) as items:
            async for item in items:
                match item:
                    case SnapshotStart(index):
                        comparison = _Comparison(await self._view_at(index))
                    case SnapshotChunk(records):
                        comparison.take(records)
                    case SnapshotEnd(index):
                        self._unlike = comparison.unlike
                        return Report(index, comparison.end())
        raise Unavailable("the store closed its feed")


class _Standstill(Unavailable):
    """The view has stopped advancing although the store is ahead of it."""


@dataclass(frozen=True, slots=True)
class _EncodingMismatch:
    """A stored record whose bytes differ from this release's encoding of the resource in the view.

    Another release wrote the record, or this one cannot decode it. The view's checksum must use the stored record's
    hash instead.

    Attributes:
        resource: The resource in the view. For an unreadable record, that is its previous version, if any.
        hash: The hash of the stored record.
    """

    resource: Resource | None
    hash: int


@dataclass
class _Comparison:
    """Compares a view with a snapshot at the same index."""

    view: View
    differing: list[ResourceKey] = field(default_factory=list)
    unlike: dict[ResourceKey, _EncodingMismatch] = field(default_factory=dict)
    _seen: set[ResourceKey] = field(default_factory=set)

    def take(self, records: Iterable[Record]) -> None:
        """Compare one chunk of the snapshot with the view."""
        for record in records:
            key = ResourceKey(*record.key)
            self._seen.add(key)
            held = self.view.get(*key)
            try:
                right = decode_value(key, record.value, record.version, record.created_ms, record.modified_ms)
            except BadRequest:
                self.unlike[key] = _EncodingMismatch(held, record_hash(record))
                continue
            if held != right:
                self.differing.append(key)
            elif encode_value(right) != record.value:
                self.unlike[key] = _EncodingMismatch(held, record_hash(record))

    def end(self) -> tuple[ResourceKey, ...]:
        """Return the keys that differ, once the snapshot is complete."""
        surplus = (resource.key for resource in self.view.unordered() if resource.key not in self._seen)
        return (*self.differing, *surplus)


def _record(resource: Resource) -> Record:
    """Return the record that this release would write for a resource."""
    value = encode_value(resource)
    return Record(Key(*resource.key), value, resource.version, resource.created_ms, resource.modified_ms)
