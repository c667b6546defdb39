"""Extracts one guard's calls from a traffic summary, and finds the proxies whose reports are missing."""

import asyncio
import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from statistics import fmean
from typing import NamedTuple

from msgspec.structs import replace

from cp.limits import GUARD_DURATION_S_MAX
from cp.runtime.view.clock import TOLERANCE_S
from mesh.kinds.observability.insights import DATAPLANE_INSIGHT
from mesh.proxies.identity import caller_name, services_of
from mesh.records.guards import Call, GuardPlan
from mesh.resource import Resource
from mesh.view import View
from observe.drains.counts import count_drained
from observe.guards import limits
from observe.guards.samples import Counted, choose_baseline, choose_rate, to_stored
from observe.guards.scope import is_within
from observe.guards.untrusted_clients import (
    Refusal,
    UntrustedClients,
    is_refusal,
    served_rates,
    without_failures,
)
from observe.guards.verdict import (
    ANY_CALLER,
    HARM,
    NAMELESS,
    Verdict,
    compare_calls,
    in_order,
    without_lost_baselines,
)
from observe.guards.versions import may_be_health_checked, version_of
from observe.traffic import comparison
from observe.traffic.comparison import Rate
from observe.traffic.edges import (
    INBOUND,
    Edge,
    Query,
    Source,
    Target,
    Values,
    added_up,
)
from observe.traffic.failures import Reason, describe
from observe.traffic.joining import may_be_drained
from observe.traffic.limits import RECENT_S, STEP_S
from observe.traffic.profiles import Profile, Profiles
from observe.traffic.service import Traffic
from observe.traffic.summary import Summary
from raftmesh_api.guards import Canary, Evidence, Sample


class Part(NamedTuple):
    """The traffic between two services for one port, zone or instance.

    Attributes:
        values: Its rates, without the `refusals`.
        seconds: The time over which the rates are averaged.
    """

    call: Call
    values: Values
    refusals: Sequence[Refusal]
    seconds: float
    profile: Profile


class Period:
    """The traffic that a guard watches, during one time window.

    Args:
        end: The end of the window, in Unix seconds.

    Attributes:
        calls: For a canary, the calls to all versions together.
        new, stable: For a canary, those to the new version and to the others, both under the name of the new one.
        served: The successes of each caller that was let through, as `served_rates` names it.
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
        self._end = end
        self._profiles = Profiles(view)
        watched = list(self._watched())
        self._known = {call for call, _, _ in watched} | {call for call, _ in plan.baseline}
        self._reported_s = self._reported_durations()
        self.served = self._count_served(watched)
        shortest_s = min(self._reported_s.values(), default=window_s)
        untrusted = UntrustedClients(summary, dict(plan.served or ()), self.served, shortest_s)

        parts: list[Part] = []
        # By whether the version is the new one.
        versions: dict[bool, list[Part]] = {True: [], False: []}
        unfiltered: dict[bool, list[Part]] = {True: [], False: []}
        for call, edge, values in watched:
            _, target = edge
            seconds = self._averaged_s(values)
            profile = self._profiles.for_edge(edge, values)
            # A caller may report a closed stream before the other end reports that it has drained it.
            is_recent = end - max(values.errors_by, values.errors_resumed) < 2 * plan.interval_s
            undrained = _without_drained(values, expects_drain=is_recent and plan.drain_s is not None)
            whole = call._replace(service=canary.service) if canary else call
            parts.append(Part(whole, *untrusted.split(call, edge, undrained), seconds, profile))
            for is_new, counted in self._by_version(call.mesh, target, values):
                share = _without_drained(counted)
                part = Part(
                    call._replace(service=self._label), *untrusted.split(call, edge, share), seconds, profile
                )
                versions[is_new].append(part)
                # A client that connects to an inbound directly can choose the version that refuses it.
                share = without_failures(share, is_refusal) if target.kind == INBOUND else share
                unfiltered[is_new].append(part._replace(values=share, refusals=()))
        self.calls = self._count(parts)
        self.new = self._count(versions[True])
        self.stable = self._count(versions[False])
        self._unfiltered_new = self._count(unfiltered[True])
        self._unfiltered_stable = self._count(unfiltered[False])

    def _averaged_s(self, values: Values) -> float:
        """Return the time over which the rates of an edge are averaged."""
        age_s = self._end - values.first_seen
        return age_s if 0 < age_s < self._window_s else self._window_s

    def _reported_durations(self) -> dict[tuple[str, str], float]:
        """Return how much of the window the reports of each service cover. The last seconds are always missing."""
        reporting = self._summary.reporting
        # A new proxy has shorter reports. In doubt, rates are too low before the change and too high after it.
        is_baseline = self._plan.served is None
        durations = {}
        for service, proxies in self._proxies(self._view.index).items():
            observed = [reporting[proxy.key].observed_s for proxy in proxies if proxy.key in reporting]
            if any(observed):
                durations[service] = max(observed) if is_baseline else fmean(observed)
        return durations

    def _duration_s(self, call: Call, averaged_s: float) -> float:
        """Return the time during which a call was counted."""
        counter = call.service if call.caller == ANY_CALLER else call.caller
        return min(averaged_s, self._reported_s.get((call.mesh, counter), averaged_s))

    def _count_served(self, watched: Iterable[tuple[Call, Edge, Values]]) -> dict[Call, Rate]:
        served: dict[Call, Rate] = {}
        for call, edge, values in watched:
            seconds = self._averaged_s(values)
            for caller, rate in served_rates(call, edge, values):
                events, duration_s = served.get(caller, Rate(0.0, 0.0))
                served[caller] = Rate(
                    events + rate * seconds, max(duration_s, self._duration_s(call, seconds))
                )
        return served

    def _count(self, parts: Iterable[Part]) -> dict[Call, Counted]:
        """Add up the ports, zones and instances of each call that was made."""
        by_call: dict[Call, list[Part]] = defaultdict(list)
        for part in parts:
            if part.values.rate or part.refusals:
                by_call[part.call].append(part)
        return {
            call: _sum(shares, self._duration_s(call, max(part.seconds for part in shares)))
            for call, shares in by_call.items()
        }

    def _watched(self) -> Iterator[tuple[Call, Edge, Values]]:
        summary = self._summary
        for (source, target), values in chain(summary.outbounds(), summary.inbounds(), summary.handshakes()):
            call = _call_of(source, target)
            if self._canary and self._canary.service in map(self._name, values.serves):
                # An inbound need not have the name of the MeshService that selects it.
                call = call if is_within(self._scope, call) else call._replace(service=self._canary.service)
            if is_within(self._scope, call):
                edge = source, target
                yield call, edge, self._profiles.for_edge(edge, values).reclassify(values)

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
        # Before cluster version 3, a version had a MeshService of its own.
        elif not key or (
            target.kind != INBOUND and service not in (self._name(target), self._plan.new_service)
        ):
            yield self._name(target) == self._plan.new_service, values
        elif key == "version":
            yield from ((version == value, share) for version, share in values.versions.items() if version)

    def as_baseline(self, *shorter: Period) -> GuardPlan:
        """Return the plan with the busiest calls as its baseline.

        Args:
            shorter: Successively shorter periods that end with this one.
        """
        periods = (self, *shorter)
        windows = [period.calls | period.stable for period in periods]
        busiest = sorted(windows[0], key=lambda call: -windows[0][call].sample.calls)[: limits.CALLS_MAX]
        baselines = {
            call: choose_baseline([window.get(call, Counted()).sample for window in windows])
            for call in busiest
        }
        normal = [(call, baseline.normal) for call, baseline in baselines.items() if baseline.normal]
        served = []
        for call in sorted(self.served, key=self.served.__getitem__, reverse=True)[: 2 * limits.CALLS_MAX]:
            rates = [period.served.get(call, Rate(0.0, period._window_s)) for period in periods]
            served.append((call, round(choose_rate(rates), 3)))
        return replace(
            self._plan,
            baseline=tuple((call, baseline.latest) for call, baseline in baselines.items()),
            normal=tuple(normal[: limits.OUTAGES_MAX]),
            served=tuple(served),
        )

    def interval_s(self) -> float:
        """Return the longest report interval of the proxies at either end of the calls.

        Other proxies are ignored, because they can claim any interval.
        """
        reporting, proxies = self._summary.reporting, chain(*self._proxies(self._view.index).values())
        intervals = (reporting[proxy.key].interval_s for proxy in proxies if proxy.key in reporting)
        longest_s = max(intervals, default=0.0) or limits.INTERVAL_S_UNKNOWN
        return min(longest_s, GUARD_DURATION_S_MAX / limits.REPORTS_MIN)

    def verdict(self, since_index: int, pause_s: float, *, is_global: bool) -> tuple[Verdict, str]:
        """Return the verdict on the calls, and the reason why the data may be incomplete ("" if it is complete).

        Args:
            since_index: The log index of the change. A proxy that has disconnected since may still make calls.
            pause_s: As in `compare_calls`.
        """
        proxies = self._proxies(since_index)
        problems = self._problems(chain(*proxies.values()))
        gap = self._summary.warnings[0] if is_global and self._summary.warnings else _named(problems)
        counting = {
            end: own for end, own in proxies.items() if not any(proxy.name in problems for proxy in own)
        }
        before = {call: sample for call, sample in self._plan.baseline if call.service != self._label}
        whole = compare_calls(
            before, self.calls, self._observed_s(before, counting), pause_s, normal=dict(self._plan.normal)
        )
        if self._summary.restarted > self._end - self._window_s - limits.BASELINE_S:
            whole = without_lost_baselines(whole)
        if self._canary is None:
            return whole, gap
        harm = (evidence for evidence in whole.evidence if evidence.verdict in HARM)
        versions = list(self._compare_versions(self._canary))
        if self._may_be_health_checks(self._canary):
            versions = [found for found in versions if found.verdict != "ok"]
        return in_order((*versions, *harm)), gap

    def _may_be_health_checks(self, canary: Canary) -> bool:
        """Return whether the new version may get nothing but health checks, which inbounds count and callers do not."""
        # Callers only tell instances apart by the key `version`.
        calls = self.new if canary.to.rpartition("=")[0] in ("", "version") else self.calls
        sent = sum(counted.sample.calls for call, counted in calls.items() if call.caller != ANY_CALLER)
        mesh = self._plan.scope[0].mesh
        return sent < limits.RARE_CALLS and may_be_health_checked(self._view, mesh, self._plan.new_service)

    def _compare_versions(self, canary: Canary) -> Iterator[Evidence]:
        """Compare the new version with the stable one: at the same time while that has calls, else before."""
        # Both versions meet the same clients and dependencies, so even the 404s of a crawler must be alike.
        stable = {
            call: counted.sample
            for call, counted in self._unfiltered_stable.items()
            if call in self._unfiltered_new and counted.sample.calls >= limits.RARE_CALLS
        }
        concurrent = {call: self._unfiltered_new[call] for call in stable}
        yield from compare_calls(stable, concurrent, {}, is_concurrent=True).evidence

        baseline = dict(self._plan.baseline)
        alone = {call: counted for call, counted in self.new.items() if call not in stable}
        before = {
            call: baseline.get(call) or baseline.get(call._replace(service=canary.service), Sample())
            for call in alone
        }
        yield from compare_calls(before, alone, {}, normal=dict(self._plan.normal)).evidence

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
        """Return, by proxy name, why its traffic reports are missing or unusable.

        The proxies of an unreachable replica either appear not to report, or report to another replica.
        """
        summary, problems = self._summary, {}
        for dataplane in proxies:
            key = "Dataplane", dataplane.mesh, dataplane.name
            if summary.is_silent(key):
                problems[dataplane.name] = "does not report its traffic"
            elif summary.reporting[key].heard_at > summary.now + TOLERANCE_S:
                problems[dataplane.name] = "reports to a replica whose clock is ahead"
            elif not summary.reporting[key].detailed:
                problems[dataplane.name] = "only sends load reports, which omit most failures"
            elif summary.reporting[key].capped_at > summary.now - self._window_s:
                problems[dataplane.name] = "exceeds the limit on distinct calls in traffic reports"
        return problems

    def _observed_s(
        self, before: Mapping[Call, Sample], proxies: Mapping[tuple[str, str], list[Resource]]
    ) -> dict[Call, float]:
        """Return, for each baseline call, the seconds of the window that its proxies' reports cover.

        Inbound calls are included only if the mesh has no known caller, because routes may take them elsewhere.
        """
        has_callers = {call.mesh for call in before if call.caller != ANY_CALLER}
        observed = {}
        for call in before:
            is_inbound = call.caller == ANY_CALLER
            counting = proxies.get((call.mesh, call.service if is_inbound else call.caller))
            if counting and not (is_inbound and call.mesh in has_callers):
                reports = (self._summary.reporting["Dataplane", proxy.mesh, proxy.name] for proxy in counting)
                observed[call] = min(self._window_s, fmean(report.observed_s for report in reports))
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
        if reported_at > start and is_within(scope, _call_of(source, target))
    )


def _call_of(source: Source, target: Target) -> Call:
    caller = ANY_CALLER if target.kind == INBOUND else source.name
    return Call(source.mesh, caller, NAMELESS.get(target.kind, target.service.qualified_name))


def _named(problems: Mapping[str, str]) -> str:
    others = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
    return f"the proxy {min(problems)}{others} {problems[min(problems)]}" if problems else ""


def exact_window_s(end: float, window_s: float) -> float:
    """Shorten a window so that it has no earlier calls: older counts are kept by whole minutes."""
    return window_s if window_s <= RECENT_S else end - math.ceil((end - window_s) / STEP_S) * STEP_S


def query_of(plan: GuardPlan, end: float, window_s: float) -> Query:
    """Return the traffic query for a period. Its explicit end prevents the extrapolation of rates."""
    meshes = {call.mesh for call in plan.scope}
    return Query(
        end - window_s - limits.BASELINE_S, meshes.pop() if len(meshes) == 1 else "", "", window_s, end
    )


async def with_baseline(traffic: Traffic, view: View, plan: GuardPlan, canary: Canary | None) -> GuardPlan:
    """Return the plan with the current traffic as its baseline, and with its proxies' longest report interval."""

    async def period(window_s: float) -> Period:
        end = traffic.clock()
        summary = await traffic.summary(query_of(plan, end, window_s))
        return await asyncio.to_thread(Period, summary, end, window_s, view, plan, canary)

    long = await period(limits.BASELINE_S)
    interval_s = await asyncio.to_thread(long.interval_s)
    windows_s = sorted({limits.SHORT_BASELINE_S, limits.REPORTS_MIN * interval_s}, reverse=True)
    shorter = [await period(window_s) for window_s in windows_s]
    return replace(await asyncio.to_thread(long.as_baseline, *shorter), interval_s=interval_s)


def _sum(parts: Sequence[Part], duration_s: float) -> Counted:
    counts = comparison.pool(comparison.Sample.from_values(part.values, part.seconds) for part in parts)
    failures = [(failure, rate * part.seconds) for part in parts for failure, rate in part.values.failures]
    refused = locked_out = 0.0
    losses = []
    for part in parts:
        for failure, rate, loss in part.refusals:
            refused += rate * part.seconds
            if loss.observed < loss.reference:
                locked_out += rate * part.seconds
                losses.append(loss)
                failures.append((failure, rate * part.seconds))
    reason = describe(added_up(failures)[0][0])[:200] if failures else ""
    sample = to_stored(counts._replace(duration_s=duration_s), refused)
    # Zones may have different profiles of one service.
    busiest = max(parts, key=lambda part: part.values.rate)
    return Counted(sample, reason, Rate(locked_out, duration_s), comparison.worst(losses), busiest.profile)
