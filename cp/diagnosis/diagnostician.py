"""Computes the list of problems from the analyzers' diagnostics and the reported traffic (ADR 96).

The list depends only on the log and on the reports of all workers, so any worker can compute it.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from cp.diagnosis.calls.changes import Noted, changes_in
from cp.diagnosis.calls.evidence import Evidence
from cp.diagnosis.calls.problems import diagnose
from cp.diagnosis.expirations import of_resources
from cp.diagnosis.inputs import ClusterState
from cp.diagnosis.runner import ClusterAnalysis
from cp.diagnosis.worker import Worker, own_zone
from cp.observability.drains.counts import Drained, count_drained, last_drained
from cp.observability.traffic.edges import Query
from cp.observability.traffic.limits import DRAINS_LISTED_S
from cp.observability.traffic.summary import Summary
from cp.runtime.reconciliation.stalls import Stalls
from cp.runtime.view.history import Entry
from cp.write.analysis import analysis_context
from mesh.analysis.diagnostic import Diagnostic
from mesh.analysis.registry import Category
from mesh.analysis.topology import Topology, topology_of
from mesh.view import View
from raftstore.types import Commit

HOUR_S = 3600.0
# The rates are those of two reports, or of WINDOW_S if their interval is automatic.
WINDOW_S, WINDOW_MIN_S = 30.0, 6.0
# How long the counts of all workers serve all who ask.
FRESH_S = 1.0
FRESH_S_MAX = 15.0
LARGE_FRESH_S = 5.0  # in a large zone, where they take seconds
CHANGES_MAX = 10_000


class Problems(NamedTuple):
    """The result of one diagnosis.

    Attributes:
        listed: All problems, one for each root cause.
        of_state: The analyzers' diagnostics, before they were merged with the evidence from traffic.
        failing: The number of edges of the service graph that have errors.
        calls: The number of edges that have calls.
    """

    listed: Sequence[Diagnostic] = ()
    of_state: Sequence[Diagnostic] = ()
    failing: int = 0
    calls: int = 0


class Diagnostician:
    """Computes the list of problems from the stored state and the traffic. Concurrent requests share the result.

    Args:
        is_undoable: Returns whether a rollback can revert a commit.
    """

    def __init__(self, worker: Worker, is_undoable: Callable[[Commit], bool]) -> None:
        self._worker = worker
        self._is_undoable = is_undoable
        self._analysis = ClusterAnalysis()
        self._advice = ClusterAnalysis(Category.ADVICE)
        self._advising = asyncio.Lock()
        interval_s = worker.config.traffic.report_interval
        self._window_s = max(2 * interval_s, WINDOW_MIN_S) if interval_s else WINDOW_S
        self._computing = asyncio.Lock()
        self._changes: deque[Noted] = deque(maxlen=CHANGES_MAX)
        self._changes_index = 0
        self._traffic = Summary(0.0, 0.0)
        self._traffic_until = 0.0
        self._drained: list[Drained] = []
        self._drains_counted_until = 0.0
        self._stalled: list[Diagnostic] = []
        self._view: View | None = None
        self._problems = Problems()
        # Computations are numbered: the last one that began, and the one that produced `_problems`.
        self._begun = 0
        self._newest = 0

    async def now(self) -> Problems:
        """Return the current problems, from the latest stored state and briefly cached traffic statistics."""
        begun_before = self._begun
        async with self._computing:
            if self._newest > begun_before:  # so all who have waited for one list share the next
                return self._problems
            self._begun += 1
            is_due = time.monotonic() >= self._traffic_until
            if is_due:
                await asyncio.gather(self._ask_workers(), self._ask_leader())
            view = self._worker.live.view
            if is_due or view is not self._view:
                history = self._worker.live.history
                commits = list(history.oldest_first(max(self._changes_index, history.base_index)))
                self._changes_index = view.index
                state = await self._state(view, time.time(), self._stalled)
                self._changes += await asyncio.to_thread(self._changes_in, commits)
                self._problems = await asyncio.to_thread(
                    self._diagnose, state, self._traffic, tuple(self._changes)
                )
                self._view = view
            self._newest = self._begun
            return self._problems

    async def at(self, view: View, time_s: float) -> list[Diagnostic]:
        """Return the problems in a past snapshot at the Unix time `time_s`, without those that only traffic shows."""
        return await asyncio.to_thread(self._analysis.run, await self._state(view, time_s))

    async def advice(self, view: View, time_s: float) -> list[Diagnostic]:
        """Return the findings that may be intended and raise no alert, for a snapshot at the Unix time `time_s`."""
        async with self._advising:  # more threads would only compete with the event loop
            return await asyncio.to_thread(self._advice.run, await self._state(view, time_s))

    async def _state(self, view: View, time_s: float, stalled: Sequence[Diagnostic] = ()) -> ClusterState:
        worker = self._worker
        return ClusterState(
            worker.config,
            view,
            analysis_context(worker.config, view),
            await topology_for(worker, view),
            time_s,
            expirations=list(of_resources(worker, view)),
            is_stale=bool(worker.live.stale_reason),
            stalled=stalled,
        )

    def _changes_in(self, commits: Iterable[tuple[View, Entry]]) -> list[Noted]:
        changes: list[Noted] = []
        for before, entry in commits:
            changes += changes_in(before, entry, is_undoable=self._is_undoable(entry.commit))
        return changes

    async def _ask_leader(self) -> None:
        worker = self._worker
        stalls = worker.state(Stalls)
        self._stalled = await stalls.problems(worker.workers, own_zone(worker))

    async def _ask_workers(self) -> None:
        traffic, began = self._worker.traffic, time.monotonic()
        is_large = traffic.collector.is_large()
        self._traffic = await traffic.summary(
            Query(traffic.clock() - HOUR_S, window_s=self._window_s, finds_degraded=True, with_history=True)
        )
        await self._count_drains()
        # However many ask, a worker spends at most a third of its time on this, unless it is overloaded.
        rest_s = max(LARGE_FRESH_S if is_large else FRESH_S, 2 * (time.monotonic() - began))
        self._traffic_until = time.monotonic() + min(rest_s, FRESH_S_MAX)

    async def _count_drains(self) -> None:
        """Update the drained connections. The workers are only asked when a proxy has reported new ones."""
        now = self._worker.traffic.clock()
        start = now - DRAINS_LISTED_S
        newest = last_drained(self._traffic)
        if newest > max(start, self._drains_counted_until):
            query = Query(start, window_s=DRAINS_LISTED_S, at=now, finds_degraded=True)
            summary = await self._worker.traffic.summary(query)
            self._drained = await asyncio.to_thread(list, count_drained(summary, now, DRAINS_LISTED_S))
            self._drains_counted_until = newest
        self._drained = [edge for edge in self._drained if edge.reported_at > start]

    def _diagnose(
        self,
        state: ClusterState,
        traffic: Summary,
        changes: Sequence[Noted],
    ) -> Problems:
        of_state = self._analysis.run(state)
        evidence = Evidence(
            state.view,
            state.topology,
            state.zone,
            traffic,
            self._window_s,
            traffic.baselines(),
            changes,
            self._drained,
        )
        failing = sum(bool(values.error_rate) for values in traffic.edges.values())
        since = traffic.now - self._window_s
        calls = sum(
            called_at > since for callers in traffic.last_calls().values() for called_at in callers.values()
        )
        return Problems(diagnose(evidence, of_state), of_state, failing, calls)


class _LatestTopology:
    """Caches the latest summary of proxies and services. Requests share it, and the next one reuses most of it."""

    def __init__(self) -> None:
        self._view: View | None = None
        self._topology = Topology()
        self._computing = asyncio.Lock()

    async def get(self, view: View, zone: str) -> Topology:
        async with self._computing:
            if view is not self._view:
                self._topology = await asyncio.to_thread(topology_of, view, zone, self._topology)
                self._view = view
            return self._topology


async def topology_for(worker: Worker, view: View) -> Topology:
    """Return the summaries of all proxies and services in a snapshot. The worker caches the latest result."""
    return await worker.state(_LatestTopology).get(view, own_zone(worker))
