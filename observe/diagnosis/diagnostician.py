"""Computes the list of problems from the analyzers' diagnostics and the reported traffic.

The list depends only on the log and on the reports of all workers, so any worker can compute it. In a large zone,
one worker observes the traffic in the background, and the others ask it for the list.
"""

import asyncio
import math
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from msgspec.structs import replace

from cp.api.context import Context
from cp.api.resources.restoration import why_not_undoable
from cp.runtime.reconciliation.stalls import Stalls
from cp.runtime.view.history import Entry
from cp.write.analysis import analysis_context
from mesh.analysis.diagnostic import Diagnostic, by_urgency, diagnostic
from mesh.analysis.registry import Category
from mesh.analysis.topology import Topology, topology_of
from mesh.view import View
from observe.diagnosis.calls.changes import Noted, changes_in
from observe.diagnosis.calls.evidence import Evidence
from observe.diagnosis.calls.problems import diagnose
from observe.diagnosis.calls.state import STOPPED_S
from observe.diagnosis.expirations import expiring_tokens, of_resources
from observe.diagnosis.incremental.change_log import ChangeLog
from observe.diagnosis.incremental.dataplanes import DataplaneAnalysis
from observe.diagnosis.incremental.observer import HOUR_S, Observation, Observer
from observe.diagnosis.incremental.sharing import (
    NOT_KEPT,
    PENDING,
    Problems,
    ProblemsRequest,
    encode_problems,
    fetch_problems,
)
from observe.diagnosis.inputs import ClusterState
from observe.diagnosis.runner import ClusterAnalysis
from observe.traffic.edges import Query
from observe.traffic.limits import LARGE_ZONE_PROXIES, STEP_S
from observe.traffic.past import answerable, as_of
from observe.traffic.service import Traffic
from observe.traffic.summary import Summary
from xds.server.idle import IdleQueue

# The rate window covers two report intervals, or WINDOW_S if the interval is automatic.
WINDOW_S, WINDOW_MIN_S = 30.0, 6.0
# How long the gathered traffic counts are cached: in a small zone, in a large one, and at most.
FRESH_S, LARGE_FRESH_S, FRESH_S_MAX = 1.0, 5.0, 12.0
# If an observation in the background is overdue by this long, the list says that it may be incomplete.
STALE_S = 20.0
# Certificates expire and grace periods end without a write. The background renews a list before it is too old.
RESULT_AGE_S_MAX, RENEWED_AFTER_S = 15.0, 9.0
_CATCH_UP_S = 1.0
# The background diagnosis yields up to this much CPU time to other work, such as an update of all proxies.
_YIELDED_CPU_S_MAX = 3.0
_LATER_TIME = "choose a later time: counts are kept for an hour, and are lost when a replica restarts"


class _Result(NamedTuple):
    """A list of problems and its inputs.

    Attributes:
        computed_at: A time of the monotonic clock.
    """

    problems: Problems = Problems()
    view: View = View.empty()
    observation: Observation | None = None
    computed_at: float = -math.inf
    is_partial: bool = False


class Diagnostician:
    """Computes the list of problems from the stored state and the traffic. Concurrent requests share the result."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._traffic = context.services.get(Traffic)
        interval_s = context.config.traffic.report_interval
        self._window_s = max(2 * interval_s, WINDOW_MIN_S) if interval_s else WINDOW_S

        self._observing = asyncio.Lock()
        self._observer = Observer(self._traffic, self._window_s, self._evidence_for)
        self._observed_until = -math.inf
        self._stalled: list[Diagnostic] = []

        # A thread goes on when its request is cancelled, so a lock alone would not protect these.
        self._thread = ThreadPoolExecutor(1, "diagnosis")
        self._computing = asyncio.Lock()
        self._dataplanes = DataplaneAnalysis()
        self._analysis = ClusterAnalysis()
        self._advice = ClusterAnalysis(Category.ADVICE)
        self._changes = ChangeLog()
        self._changes_index = 0
        self._result = _Result()
        self._looking_back = asyncio.Lock()

        self._is_keeper = False
        self._has_kept_list = False
        self._requests: asyncio.Queue[ProblemsRequest] = asyncio.Queue(1)
        self._encoded = Problems(), NOT_KEPT

    async def now(self, *, with_advice: bool = False) -> Problems:
        """Return the current problems, from the latest stored state and briefly cached traffic statistics."""
        context = self._context
        request = ProblemsRequest(context.live.view.index, with_advice)
        if not self._is_keeper and context.workers is not None and self._is_large():
            problems = await fetch_problems(context.workers, request)
            if problems is not None:
                return problems
        return await self._compute(request)

    async def at(self, view: View, time_s: float, *, with_advice: bool = False) -> Problems:
        """Return the problems in a past snapshot at the Unix time `time_s`, and in the traffic of the minute before."""
        async with self._looking_back:  # more threads would only compete with the event loop
            state = self._state(view, await topology_for(self._context, view), time_s)
            problems = await asyncio.to_thread(self._analysis.run, state)
            advice = await asyncio.to_thread(self._advice.run, state) if with_advice else None
            query = Query(time_s - HOUR_S, window_s=STEP_S, at=time_s, finds_degraded=True)
            traffic = await self._traffic.summary(query)
            async with self._computing:
                await self._note_changes()
            end_s = answerable(query, traffic).at or time_s
            listed = await asyncio.to_thread(self._diagnose_past, state, traffic, end_s, problems)
        return Problems(listed, problems, advice)

    def _diagnose_past(
        self, state: ClusterState, traffic: Summary, end_s: float, of_state: list[Diagnostic]
    ) -> list[Diagnostic]:
        topology = state.topology
        changes = [noted for noted in self._changes.entries if noted.change.index <= state.view.index]
        past = as_of(traffic, topology, end_s)
        listed = diagnose(
            Evidence(state.view, topology, topology.zone, past, STEP_S, changes=changes), of_state
        )
        return [
            replace(problem, message="has traffic that is not known for that time", remedy=_LATER_TIME)
            if problem.code == "traffic-unknown"
            else problem
            for problem in listed
        ]

    # --- keeping the list for all workers --------------------------------------------------------

    async def keep_list(self, is_in_charge: Callable[[], bool]) -> None:
        """Keep the list of a large zone up to date whenever `is_in_charge()`, until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._serve_requests())
                while True:
                    self._is_keeper = is_in_charge() and self._is_large()
                    if self._is_keeper:
                        await self._refresh()
                    self._has_kept_list = self._is_keeper
                    await asyncio.sleep(max(self._observed_until - time.monotonic(), FRESH_S))
        finally:
            self._is_keeper = self._has_kept_list = False

    async def _refresh(self) -> None:
        # The thread of the diagnosis would take half of the interpreter's time from the event loop.
        is_idle = asyncio.Event()
        IdleQueue(busy_s_max=_YIELDED_CPU_S_MAX).submit(is_idle.set)
        await is_idle.wait()
        await self._observe()
        # This leaves little to do for a request, however long ago the last one was.
        request = ProblemsRequest(0, with_advice=self._result.observation is None)
        await self._publish(await self._renew(request))

    def respond(self, request: ProblemsRequest) -> bytes:
        """Answer another worker's KEPT_PROBLEMS query with the encoded problem list, PENDING or NOT_KEPT."""
        if not self._is_keeper:
            return NOT_KEPT
        problems, encoded = self._encoded
        if problems is self._result.problems and self._satisfies(request):
            return encoded
        if self._requests.empty():  # otherwise the worker asks again
            self._requests.put_nowait(request)
        return PENDING

    async def _serve_requests(self) -> None:
        while True:
            request = await self._requests.get()
            if await self._context.live.wait_for(request.index, _CATCH_UP_S):
                await self._publish(await self._compute(request))

    async def _publish(self, problems: Problems) -> None:
        if problems is not self._encoded[0]:
            self._encoded = problems, await asyncio.to_thread(encode_problems, problems)

    # --- traffic ---------------------------------------------------------------------------------

    def _is_large(self) -> bool:
        traffic = self._traffic
        if traffic.of_zones is not None or traffic.unavailable:
            return False
        return (
            self._context.live.view.count("Dataplane") >= LARGE_ZONE_PROXIES or traffic.collector.is_large()
        )

    async def _observe(self) -> None:
        """Ask all workers for their traffic and their stalled controllers, unless that was just done."""
        async with self._observing:
            began = time.monotonic()
            if began < self._observed_until:
                return
            if self._is_large():
                async with self._computing:
                    view = await self._note_changes()
                self._observer.note_profiles(view.list("MeshServiceProfile"))
                await asyncio.gather(
                    self._observer.observe_changes(self._changes.entries), self._ask_leader()
                )
            else:
                await asyncio.gather(self._observer.observe_all(), self._ask_leader())
            self._observed_until = time.monotonic() + self._rest_s(time.monotonic() - began)

    def _rest_s(self, took_s: float) -> float:
        # However many ask, a worker spends at most a third of its time on this, unless it is overloaded.
        rest_s = min(2 * took_s, FRESH_S_MAX)
        if not self._is_large():
            return max(rest_s, FRESH_S)
        if self._observer.is_behind:
            return FRESH_S
        # Reports take 28 s there, so the long rounds at the beginning of a wide outage leave little time to rest.
        return max(min(rest_s, FRESH_S_MAX - took_s), LARGE_FRESH_S)

    async def _ask_leader(self) -> None:
        context = self._context
        self._stalled = await context.services.get(Stalls).problems(context.workers, context.own_zone)

    async def _evidence_for(self, traffic: Summary) -> Evidence:
        async with self._computing:
            topology = await topology_for(self._context, await self._note_changes())
        return await asyncio.to_thread(self._evidence, topology, Observation(traffic))

    # --- the list --------------------------------------------------------------------------------

    def _is_partial(self) -> bool:
        return self._observer.is_partial or time.monotonic() > self._observed_until + STALE_S

    def _satisfies(self, request: ProblemsRequest, age_s_max: float = RESULT_AGE_S_MAX) -> bool:
        result = self._result
        return (
            result.view.index >= request.index
            and (result.is_partial or not self._is_partial())
            and (result.problems.advice is not None or not request.with_advice)
            and time.monotonic() < result.computed_at + age_s_max
        )

    async def _compute(self, request: ProblemsRequest) -> Problems:
        if not self._has_kept_list:
            # A cancelled request must not leave an examination half done.
            await asyncio.shield(self._observe())
        elif self._satisfies(request):
            # It need not wait while the background adds a newer observation.
            return self._result.problems
        return await self._renew(request)

    async def _renew(self, request: ProblemsRequest) -> Problems:
        async with self._computing:
            observation = self._observer.latest
            is_partial = self._is_partial()
            is_current = self._result.observation is observation and self._result.is_partial == is_partial
            if not (is_current and self._satisfies(request, RENEWED_AFTER_S)):
                view = await self._note_changes()
                state = self._state(view, await topology_for(self._context, view), time.time())
                problems = await asyncio.get_running_loop().run_in_executor(
                    self._thread, self._diagnose, state, observation, request.with_advice
                )
                if is_partial:
                    listed = by_urgency([*problems.listed, _partial_list(state.topology.zone)])
                    problems = problems._replace(listed=listed)
                self._result = _Result(problems, view, observation, time.monotonic(), is_partial)
            return self._result.problems

    def _diagnose(self, state: ClusterState, observation: Observation, with_advice: bool) -> Problems:
        dataplanes = self._dataplanes.update(state.view, state.context)
        state = state._replace(dataplanes=dataplanes, stalled=self._stalled)
        of_state = self._analysis.run(state)
        last = self._result
        is_same = last.view is state.view and last.observation is observation and not last.is_partial
        # Time alone can alter the list: a proxy that has just left is not listed yet.
        listed_s = state.now_s - (time.monotonic() - last.computed_at)
        is_in_grace = any(noted.time_s + STOPPED_S > listed_s for noted in self._changes.entries[-1:])
        if is_same and not is_in_grace and of_state == last.problems.of_state:
            listed = last.problems.listed
        else:
            evidence = self._evidence(state.topology, observation)
            evidence.unresolved = dataplanes.unresolved
            listed = diagnose(evidence, of_state, observation.causes)
        return Problems(listed, of_state, self._advice.run(state) if with_advice else None)

    def _state(self, view: View, topology: Topology, time_s: float) -> ClusterState:
        """Return the input of the analyzers. It must run on the event loop, which owns the contents of CA files."""
        context = self._context
        return ClusterState(
            context.config,
            view,
            analysis_context(context.config, view),
            topology,
            time_s,
            expirations=list(of_resources(context, view, expiring_tokens(topology.credentials, time_s))),
            is_stale=bool(context.live.stale_reason),
        )

    def _evidence(self, topology: Topology, observation: Observation) -> Evidence:
        traffic = observation.traffic
        is_examined = observation.causes is not None
        return Evidence(
            topology.view,
            topology,
            topology.zone,
            traffic,
            self._window_s,
            {} if is_examined else traffic.baselines(),
            self._changes.entries,
            observation.drained,
            age_s=max(self._traffic.clock() - traffic.now, 0.0),
            is_reclassified=is_examined,
            change_log=self._changes,
        )

    async def _note_changes(self) -> View:
        """Bring the recent changes up to the latest view, and return that view."""
        view = self._context.live.view
        history = self._context.live.history
        if commits := list(history.oldest_first(max(self._changes_index, history.base_index))):
            self._changes = await asyncio.to_thread(self._with_changes_in, commits)
        self._changes_index = view.index
        return view

    def _with_changes_in(self, commits: Iterable[tuple[View, Entry]]) -> ChangeLog:
        changes: list[Noted] = []
        for before, entry in commits:
            changes += changes_in(before, entry, is_undoable=not why_not_undoable(entry.commit))
        return self._changes.extended(changes)


def _partial_list(zone: str) -> Diagnostic:
    message = "has recent traffic that is not examined yet, so problems may be missing or outdated"
    problem = diagnostic("traffic-unknown", ("Zone", "", zone, zone), message)
    return replace(problem, remedy="ask again in a few seconds; if this persists, give the replicas more CPU")


class _LatestTopology:
    """Caches the latest summary of proxies and services. Requests share it, and the next one reuses most of it."""

    def __init__(self) -> None:
        self._topology = Topology()
        self._computing = asyncio.Lock()

    async def get(self, view: View, zone: str) -> Topology:
        async with self._computing:
            if view is not self._topology.view:
                self._topology = await asyncio.to_thread(topology_of, view, zone, self._topology)
            return self._topology


async def topology_for(context: Context, view: View) -> Topology:
    """Return the summaries of all proxies and services in a snapshot. The worker caches the latest result."""
    return await context.services.get_or_create(_LatestTopology).get(view, context.own_zone)
