"""From a summary of traffic to the calls of one guard, and to the proxies that did not count them."""

from __future__ import annotations

import asyncio
import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from statistics import fmean

from msgspec.structs import replace

from cp.guards import limits
from cp.guards.scope import is_within
from cp.guards.untrusted_clients import UntrustedClients, Watched, served_rates, without_failures
from cp.guards.verdict import ANY_CALLER, HARM, Counted, Verdict, baseline_of, compare_calls, in_order
from cp.guards.versions import version_of
from cp.observability.drains.counts import count_drained
from cp.observability.traffic.edges import INBOUND, PASSTHROUGH, UNROUTED, Query, Target, Values
from cp.observability.traffic.failures import Reason, describe
from cp.observability.traffic.joining import may_be_drained
from cp.observability.traffic.limits import RECENT_S, STEP_S
from cp.observability.traffic.service import Traffic
from cp.observability.traffic.summary import Summary
from cp.runtime.view.clock import TOLERANCE_S
from mesh.kinds.observability.insights import DATAPLANE_INSIGHT
from mesh.proxies.identity import caller_name, services_of
from mesh.records.guards import Call, GuardPlan
from mesh.resource import Resource
from mesh.view import View
from raftmesh.api.guards import Canary, Evidence, Sample

_NAMELESS = {PASSTHROUGH: "addresses outside the mesh", UNROUTED: "paths without a route"}
Part = tuple[Call, Values, float]
"""A share of a call, and the seconds over which its rates are averaged."""


class Period:
    """The calls of a guard in a window of `window_s` seconds that ends at `end` (Unix seconds).

    Attributes:
        calls: For a canary, the calls to all versions together.
        new, stable: For a canary, those to the new version and to the others, both under the name of the new one.
    """

    def __init__(
        self,
        summary: Summary,
        end: float,
        window_s: float,
        view: View,
        plan: GuardPlan,
        canary: Canary | None,
    ) -> None:
        self._summary, self._view, self._plan, self._canary = summary, view, plan, canary
        self._window_s = window_s
        self._scope = frozenset(plan.scope)
        parts: list[Part] = []
        new: list[Part] = []
        stable: list[Part] = []
        watched = list(self._watched())
        self._served = served_rates(watched)
        untrusted = UntrustedClients(summary, dict(plan.served or ()), self._served, window_s)
        for call, edge, counted in watched:
            _, target = edge
            values = counted if plan.served is None else untrusted.remove(call, edge, counted)
            seconds = end - values.first_seen if 0 < end - values.first_seen < window_s else window_s
            # A caller may report a closed stream before the other end reports that it has drained it.
            is_recent = end - max(values.errors_by, values.errors_resumed) < 2 * plan.interval_s
            undrained = _without_drained(values, expects_drain=is_recent and plan.drain_s is not None)
            parts.append((call._replace(service=canary.service) if canary else call, undrained, seconds))
            for is_new, share in self._by_version(call.mesh, target, values):
                (new if is_new else stable).append(
                    (call._replace(service=self._label), _without_drained(share), seconds)
                )
        self._known = {call for call, _, _ in parts} | {call for call, _ in plan.baseline}
        self.calls, self.new, self.stable = map(_counted, (parts, new, stable))

    def _watched(self) -> Iterator[Watched]:
        for (source, target), values in chain(self._summary.outbounds(), self._summary.inbounds()):
            caller = ANY_CALLER if target.kind == INBOUND else source.name
            call = Call(source.mesh, caller, _NAMELESS.get(target.kind, self._name(target)))
            if is_within(self._scope, call):
                yield call, (source, target), values

    @property
    def _label(self) -> str:
        canary = self._canary
        return "" if canary is None else f"{canary.service} {canary.to}" if "=" in canary.to else canary.to

    def _name(self, target: Target) -> str:
        """Return the name of a destination in a scope. A namesake in another namespace has another."""
        return target.service.qualified_name

    def _by_version(self, mesh: str, target: Target, values: Values) -> Iterator[tuple[bool, Values]]:
        """The shares of an edge whose version is known, each with whether it is the new one."""
        if self._canary is None:
            return
        service, (key, _, value) = self._canary.service, self._canary.to.rpartition("=")
        if key and target.kind == INBOUND and values.instances:
            for name, share in values.instances.items():
                if dataplane := self._view.get("Dataplane", mesh, name):
                    yield version_of(dataplane, service, key) == value, share
        elif not key or (target.kind != INBOUND and self._name(target) != service):
            yield self._name(target) == self._plan.new_service, values
        elif key == "version":
            yield from ((version == value, share) for version, share in values.versions.items() if version)

    def baseline(self, recent: Period) -> tuple[tuple[Call, Sample], ...]:
        """Return the busiest calls before a change. recent: the last seconds of this period."""
        pairs = [
            (call, baseline_of(counted, newer.get(call, Counted())))
            for older, newer in ((self.calls, recent.calls), (self.stable, recent.stable))
            for call, counted in older.items()
        ]
        return tuple(sorted(pairs, key=lambda pair: -pair[1].calls)[: limits.CALLS_MAX])

    def served(self, recent: Period) -> tuple[tuple[Call, float], ...]:
        """Return the callers that were served before a change, each with the lower rate of both periods."""
        busiest = sorted(self._served.items(), key=lambda pair: -pair[1])[: 2 * limits.CALLS_MAX]
        return tuple((call, round(min(rate, recent._served.get(call, 0.0)), 3)) for call, rate in busiest)

    def interval_s(self) -> float:
        """Return the longest interval at which a proxy at either end of the calls reports. Others may claim any."""
        reporting, proxies = self._summary.reporting, chain(*self._proxies(self._view.index).values())
        intervals = (reporting[each.key].interval_s for each in proxies if each.key in reporting)
        longest_s = max(intervals, default=0.0) or limits.INTERVAL_S_UNKNOWN
        return min(longest_s, limits.DURATION_S_MAX / limits.REPORTS_MIN)

    def verdict(self, since_index: int, pause_s: float, *, is_global: bool) -> tuple[Verdict, str]:
        """Return what the calls show, and why that may not be all; "" if it is.

        Args:
            since_index: The log index of the change. A proxy that has disconnected since may still make calls.
            pause_s: As in `compare_calls`.
        """
        proxies = self._proxies(since_index)
        problems = self._problems(chain(*proxies.values()))
        gap = self._summary.warnings[0] if is_global and self._summary.warnings else _named(problems)
        counting = {
            end: own for end, own in proxies.items() if not any(each.name in problems for each in own)
        }
        before = {call: sample for call, sample in self._plan.baseline if call.service != self._label}
        whole = compare_calls(before, self.calls, self._observed_s(before, counting), pause_s)
        if self._canary is None:
            return whole, gap
        # The stable version is the better measure while it has calls: both meet the same clients and dependencies.
        stable = {call: sample for call, sample in self._plan.baseline if call.service == self._label}
        stable |= {
            call: each.sample for call, each in self.stable.items() if each.sample.calls >= limits.CALLS_MIN
        }
        versions = compare_calls({call: stable[call] for call in self.new if call in stable}, self.new, {})
        harm = (each for each in whole.evidence if each.verdict in HARM)
        return in_order((*map(_unless_broken, versions.evidence), *harm)), gap

    def _proxies(self, since_index: int) -> dict[tuple[str, str], list[Resource]]:
        """The running Dataplanes at both ends of the calls, by mesh and service."""
        ends = {(call.mesh, name) for call in (*self._known, *self._plan.scope) for name in call[1:]}
        found = defaultdict(list)
        for mesh in {mesh for mesh, _ in ends}:
            for dataplane in self._view.list("Dataplane", mesh):
                insight = DATAPLANE_INSIGHT.get(self._view, mesh, dataplane.name)
                if insight is None or not (insight.spec.is_online or insight.version > since_index):
                    continue
                for name in {caller_name(dataplane), *services_of(dataplane)}:
                    if (mesh, name) in ends or Call(mesh, "", "") in self._scope:
                        found[mesh, name].append(dataplane)
        return found

    def _problems(self, proxies: Iterable[Resource]) -> dict[str, str]:
        """Why calls are missing, by proxy. The proxies of a replica that is away are silent, or report to another."""
        summary, problems = self._summary, {}
        for dataplane in proxies:
            key = "Dataplane", dataplane.mesh, dataplane.name
            if summary.is_silent(key):
                problems[dataplane.name] = "does not report its traffic"
            elif summary.reporting[key].heard_at > summary.now + TOLERANCE_S:
                problems[dataplane.name] = "reports to a replica whose clock is ahead"
            elif not summary.reporting[key].detailed:
                problems[dataplane.name] = "only sends load reports, which lack most failures"
            elif summary.reporting[key].capped_at > summary.now - self._window_s:
                problems[dataplane.name] = "makes more kinds of calls than are counted"
        return problems

    def _observed_s(
        self, before: Mapping[Call, Sample], proxies: Mapping[tuple[str, str], list[Resource]]
    ) -> dict[Call, float]:
        """Calls into a service count only if no proxy is known to make them: routes may take them elsewhere."""
        has_callers = {call.mesh for call in before if call.caller != ANY_CALLER}
        observed = {}
        for call in before:
            is_inbound = call.caller == ANY_CALLER
            counting = proxies.get((call.mesh, call.service if is_inbound else call.caller))
            if counting and not (is_inbound and call.mesh in has_callers):
                reports = (self._summary.reporting["Dataplane", each.mesh, each.name] for each in counting)
                observed[call] = min(self._window_s, fmean(each.observed_s for each in reports))
        return observed


def _without_drained(values: Values, *, expects_drain: bool = False) -> Values:
    """Return the calls that no drain has closed. An undo would not bring the others back, and may drain again."""
    return without_failures(
        values,
        lambda failure: failure.reason == Reason.DRAINED or (expects_drain and may_be_drained(failure)),
    )


async def drained_since(traffic: Traffic, plan: GuardPlan, start: float) -> int:
    """Return how many connections and streams of a guard's calls were drained since a time, in Unix seconds."""
    end = traffic.clock()
    # A count is spread over its report, and later over its minute, either of which may have begun earlier.
    window_s = end - start + (2 * plan.interval_s if end - start <= RECENT_S else STEP_S)
    summary = await traffic.summary(query_of(plan, end, window_s))
    scope = frozenset(plan.scope)
    return sum(
        connections
        for source, target, connections, reported_at in count_drained(summary, end, window_s)
        if reported_at > start
        and is_within(
            scope,
            Call(
                source.mesh,
                ANY_CALLER if target.kind == INBOUND else source.name,
                target.service.qualified_name,
            ),
        )
    )


def _unless_broken(evidence: Evidence) -> Evidence:
    """A new version that mostly fails is not verified, even if the stable one fails as well."""
    is_broken = evidence.verdict == "ok" and 2 * evidence.after.failures > evidence.after.calls
    return replace(evidence, verdict="doubtful") if is_broken else evidence


def _named(problems: Mapping[str, str]) -> str:
    others = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
    return f"the proxy {min(problems)}{others} {problems[min(problems)]}" if problems else ""


def exact_window_s(end: float, window_s: float) -> float:
    """Shorten a window so that it has no earlier calls: older counts are kept by whole minutes."""
    return window_s if window_s <= RECENT_S else end - math.ceil((end - window_s) / STEP_S) * STEP_S


def query_of(plan: GuardPlan, end: float, window_s: float) -> Query:
    """Return the query for a period. With an end, nothing is extrapolated."""
    meshes = {call.mesh for call in plan.scope}
    return Query(
        end - window_s - limits.BASELINE_S, meshes.pop() if len(meshes) == 1 else "", "", window_s, end
    )


async def with_baseline(traffic: Traffic, view: View, plan: GuardPlan, canary: Canary | None) -> GuardPlan:
    """Return a plan with how its calls do now, and with the longest interval at which their proxies report."""

    async def period(window_s: float) -> Period:
        end = traffic.clock()
        summary = await traffic.summary(query_of(plan, end, window_s))
        return await asyncio.to_thread(Period, summary, end, window_s, view, plan, canary)

    long = await period(limits.BASELINE_S)
    interval_s = await asyncio.to_thread(long.interval_s)
    recent = await period(limits.REPORTS_MIN * interval_s)
    return replace(plan, baseline=long.baseline(recent), served=long.served(recent), interval_s=interval_s)


def _counted(parts: Iterable[Part]) -> dict[Call, Counted]:
    """Add up the ports, zones and instances of each call that was made."""
    by_call: dict[Call, list[tuple[Values, float]]] = defaultdict(list)
    for call, values, seconds in parts:
        if values.rate:
            by_call[call].append((values, seconds))
    return {call: _sum(shares) for call, shares in by_call.items()}


def _sum(shares: list[tuple[Values, float]]) -> Counted:
    total = Values(0.0, 0.0)
    for values, seconds in shares:
        buckets = [rate * seconds for rate in values.buckets]
        failures = [(failure, rate * seconds) for failure, rate in values.failures]
        total.add(
            Values(
                0.0,
                0.0,
                values.rate * seconds,
                values.error_rate * seconds,
                buckets=buckets,
                failures=failures,
            )
        )
    calls, rate = max(1, round(total.rate)), total.rate / max(seconds for _, seconds in shares)
    p50_ms, p95_ms = (
        None if each is None else round(each, 1) for each in map(total.percentile_ms, (0.5, 0.95))
    )
    sample = Sample(
        calls, min(calls, round(total.error_rate)), round(rate, 3), round(sum(total.buckets)), p50_ms, p95_ms
    )
    client_errors = sum(rate * seconds for values, seconds in shares for _, rate in values.client_errors())
    sample = replace(sample, client_errors=min(calls - sample.failures, round(client_errors)))
    return Counted(sample, total.buckets, describe(total.failures[0][0])[:200] if total.failures else "")
