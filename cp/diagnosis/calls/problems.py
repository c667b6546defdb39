"""The list of problems: one for each root cause, with the calls that it makes fail and the change that began it. Pure.

failures and slow calls --causes.py--.
dead ends (destinations.py) ----------+--> equal causes are merged --> effects are folded into their causes
problems of the state (mesh/analysis) --'                                --> severity, time and change
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from http import HTTPStatus

from msgspec.structs import replace

from cp.diagnosis.calls import state
from cp.diagnosis.calls.avoided_instances import avoided_instances
from cp.diagnosis.calls.causes import OF_DESTINATION, cause_of, client_errors, no_response
from cp.diagnosis.calls.chains import PASSED_ON, fails_for_it, fold_chains
from cp.diagnosis.calls.changes import Noted
from cp.diagnosis.calls.destinations import dead_ends
from cp.diagnosis.calls.drains import drained_connections
from cp.diagnosis.calls.evidence import (
    Call,
    Evidence,
    ProbableCause,
    Rates,
    any_of,
    nothing,
    service_name,
)
from cp.diagnosis.calls.symptom import Symptom
from cp.observability.traffic.coverage import format_names
from cp.observability.traffic.edges import INBOUND, PASSTHROUGH, UNROUTED, Edge, Target, Values, timestamp
from cp.observability.traffic.failures import TIMEOUTS, Failure, Reason
from cp.observability.traffic.limits import SLOW_MS
from cp.observability.traffic.summary import Summary
from mesh.analysis.diagnostic import Diagnostic, by_urgency
from mesh.registry import KINDS
from raftmesh.api.problems import FailingCall, Severity

# Shares of the calls between two services. A single failure says little about its share.
ERROR_SHARE, SINGLE_ERROR_SHARE, WARNING_SHARE = 0.01, 0.2, 0.001
# Of attempts that were retried: users notice only the delay, but the next failure has nothing to hide behind.
RETRIED_ERROR_SHARE, RETRIED_WARNING_SHARE = 0.2, 0.05
# Clients cancel some requests in any mesh. At the destination, a caller's timeout looks the same.
CANCELLED_SHARE = 0.25
# A quantile of the latency is a problem above SLOW_MS and SLOW_FACTOR times that of the last hour. By quantile:
# how many requests it takes to tell.
SLOW_FACTOR, SLOW_QUANTILES = 5.0, {0.1: 5, 0.75: 40}
# An application's own 4xx are a problem if there are CLIENT_ERRORS_MIN, and the share of other responses is less than
# that of the last hour by this factor. If the latter is below SUCCESS_SHARE_MIN, they are what it usually does.
CLIENT_ERRORS_MIN, CLIENT_ERROR_FACTOR, SUCCESS_SHARE_MIN = 10, 4.0, 0.1
# Calls that end without a complete response are a problem if the share and the rate of the others have fallen by
# ANSWERED_FACTOR, and by more calls than UNANSWERED_MIN and than chance explains.
ANSWERED_FACTOR, UNANSWERED_MIN, NOISE_DEVIATIONS = 0.6, 5, 4.0
# Failures that retries hide have no known beginning. A change is named for them only while it is this recent.
UNTIMED_S = 900.0
CALLS_MAX, INSTANCES_MAX, DETAILS_MAX, FAILURES_PER_EDGE_MAX = 20, 10, 3, 20
# Of the causes that are merged into one, this many different ones say which changes are suspected.
SUSPECTS_MAX = 50


def diagnose(evidence: Evidence, of_state: Iterable[Diagnostic]) -> list[Diagnostic]:
    """Return one problem for each root cause, the most urgent first.

    Args:
        of_state: The diagnostics that the analyzers found in the stored state, without looking at traffic.
    """
    rules = _failures, _slow_calls, _client_errors, _unanswered_calls
    counted = _merged(cause for rule in rules for cause in rule(evidence))
    causes = _merged([*state.probable_causes(evidence, of_state), *dead_ends(evidence), *counted])
    causes = fold_chains(evidence, state.fold(evidence, causes))
    causes.sort(key=lambda each: (-each.failed, each.problem.severity != "error"))
    problems = [problem for each in causes if (problem := _problem(evidence, each))]
    return by_urgency(
        [
            *_by_change(problems),
            *avoided_instances(evidence, problems),
            *drained_connections(evidence),
            *state.silence(evidence),
        ]
    )


def needs_usual_latency(traffic: Summary) -> bool:
    """Return whether any traffic looks slow or faulty enough to need a comparison with the last hour's baseline."""
    return any(
        (values.percentile_ms(max(SLOW_QUANTILES)) or 0) > SLOW_MS
        or any(failure.reason in TIMEOUTS for failure, _ in values.failures)
        or _client_error_share(values) > 1 - 1 / CLIENT_ERROR_FACTOR
        or values.unanswered_rate() > (1 - ANSWERED_FACTOR) * values.rate
        for values in traffic.edges.values()
    )


def baselines_to_keep(traffic: Summary, usual: Mapping[Edge, Values], since: float) -> dict[Edge, Values]:
    """Return the baselines that must not be refreshed, because an ongoing lack of responses would look normal.

    A baseline is also kept while there are too few calls to list a problem, since that is no recovery.

    Args:
        traffic: The current rates.
        usual: The current baselines.
        since: A baseline whose last call was before this time has expired.
    """
    kept = {}
    for edge, values in traffic.edges.items():
        baseline = usual.get(edge)
        if baseline is None or baseline.last_seen <= since:
            continue
        if not values.rate or _answered_share(values) < ANSWERED_FACTOR * _answered_share(baseline):
            kept[edge] = baseline
    return kept


def _answered_share(values: Values) -> float:
    """Return the share of complete responses among the calls without an error."""
    rate = values.rate - values.error_rate
    return 1 - values.unanswered_rate() / rate if rate > 0 else 1.0


# --- what the counts show --------------------------------------------------------------------------


def _failures(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield the causes of the failures that callers report, and of those that only their destinations report."""
    totals: dict[Call, float] = defaultdict(float)
    for edge, values in evidence.traffic.outbounds():
        totals[_call(edge)] += values.rate
    inbounds: dict[Target, list[Values]] = defaultdict(list)
    for _, values in evidence.traffic.inbounds():
        for target in values.serves:
            inbounds[target].append(values)
    failing = set()
    for edge, values in evidence.traffic.outbounds():
        if values.failures or values.retried:
            failing.add(target := edge[1].addressed())
            for cause in _of_edge(evidence, edge, values, totals[_call(edge)]):
                if not _is_out_of_step(evidence, cause, values, inbounds[target]):
                    yield cause
    for edge, values in evidence.traffic.inbounds():
        if values.failures:
            only = "" if failing.isdisjoint(values.serves) else Reason.CALLER_WITHOUT_MTLS
            yield from _of_edge(evidence, edge, values, max(values.rate, values.error_rate), only)


def _of_edge(
    evidence: Evidence, edge: Edge, values: Values, total: float, only: str = ""
) -> Iterator[ProbableCause]:
    """Yield a cause for each kind of ongoing failure between one caller and one destination port.

    Args:
        total: The calls per second between the two services, on all ports.
        only: If set, consider only failures with this reason.
    """
    if _has_ended(evidence, values):
        return
    shares = [(each, Rates(total, rate, 0.0)) for each, rate in values.failures[:FAILURES_PER_EDGE_MAX]]
    shares += [(each, Rates(total, 0.0, rate)) for each, rate in values.retried[:FAILURES_PER_EDGE_MAX]]
    call = _call(edge)
    for failure, rates in shares:
        if edge[1].kind == INBOUND and not failure.instance:
            names = (
                name
                for name, own in values.instances.items()
                if any(each.reason == failure.reason for each, _ in own.failures)
            )
            failure = failure._replace(instance=min(names, default=""))
        if only in ("", failure.reason) and not _is_usual(evidence, edge, failure, rates):
            cause = _cause(evidence, edge, values, failure)
            cause.calls[call] = rates
            cause.since, cause.by = values.errors_since, values.errors_by or values.last_error
            # Calls that never succeeded say nothing about when their cause began.
            cause.is_configured |= values.first_seen >= values.errors_since > 0
            if failure.reason == Reason.CALLER_WITHOUT_MTLS and values.last_error <= values.errors_by:
                cause.problem = replace(cause.problem, severity="warning")  # so far, it may be a port scan
            yield cause


def _has_ended(evidence: Evidence, values: Values) -> bool:
    """Return whether calls have gone on without a failure for long enough that all proxies have reported since."""
    return values.last_error > 0 and values.last_seen - values.last_error >= evidence.lag_s


def _is_out_of_step(evidence: Evidence, cause: ProbableCause, values: Values, inbounds: list[Values]) -> bool:
    """Return whether the callers and the destination disagree about failures only because of reporting delays.

    The destination must not be blamed then, because only its own report shows whether it passed on upstream failures.

    Args:
        values: The statistics from the callers' proxies.
        inbounds: The statistics from the destination's proxies.
    """
    recently = evidence.traffic.now - evidence.lag_s
    has_changed = values.errors_resumed > recently or values.last_seen > values.last_error
    if failing := [each for each in inbounds if each.failures]:
        has_recovered = all(_has_ended(evidence, each) for each in failing)
        return has_changed and has_recovered and cause.problem.code in PASSED_ON
    has_left_window = any(each.last_error > recently - evidence.window_s for each in inbounds)
    return cause.is_unconfirmed and (has_changed or has_left_window)


def _is_usual(evidence: Evidence, edge: Edge, failure: Failure, rates: Rates) -> bool:
    """Return whether a failure also occurs in a healthy mesh, like a few cancellations, or junk sent to a gateway."""
    if failure.reason == Reason.DRAINED:
        return True  # drains.py reports it
    if failure.reason == Reason.REQUEST_REJECTED:
        return edge[0].kind != "Service" and failure.status != HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE
    return failure.reason == Reason.CANCELLED and (
        edge[1].kind == INBOUND
        or (
            rates.failed < rates.total * CANCELLED_SHARE and not fails_for_it(evidence, edge[0], rates.failed)
        )
    )


def _cause(evidence: Evidence, edge: Edge, values: Values, failure: Failure) -> ProbableCause:
    """Return the probable cause of a failure, from a cache if it is the same for all callers of the destination."""
    source, target = edge
    known = evidence.once("causes", dict[object, ProbableCause])
    if (cause := known.get(key := (source.mesh, target, failure))) is None:
        cause = cause_of(Symptom(evidence, source, target, values, failure))
        if cause.problem.code not in OF_DESTINATION or target.kind in (PASSTHROUGH, UNROUTED):
            return cause
        known[key] = cause
    return ProbableCause(cause.problem, cause.suspects, cause.is_configured, cause.is_inferred)


def _usual_ms(usual: Values | None, quantile: float) -> float:
    """Estimate a latency quantile (0 to 1) of the successful calls in a baseline, in milliseconds; 0 if unknown."""
    if usual is None:
        return 0.0
    # Most failures are immediate, and would make every success look slow. So skip that share of the fastest calls.
    failed = min(usual.error_rate / usual.rate, 1.0) if usual.rate else 0.0
    return usual.percentile_ms(failed + quantile * (1 - failed)) or 0.0


def _slow_calls(evidence: Evidence) -> Iterator[ProbableCause]:
    for edge, values in evidence.traffic.calls() if evidence.usual else ():
        usual = evidence.usual.get(edge)
        for quantile, count_min in SLOW_QUANTILES.items() if usual and edge[1].protocol == "http" else ():
            now_ms, usual_ms = values.percentile_ms(quantile) or 0.0, _usual_ms(usual, quantile)
            if (
                now_ms > max(SLOW_MS, SLOW_FACTOR * usual_ms)
                and sum(values.buckets) * evidence.window_s >= count_min
            ):
                symptom = Symptom(evidence, *edge, values, Failure(Reason.UNKNOWN))
                detail = f"p{quantile * 100:.0f} of the latency is {now_ms:,.0f} ms; usually it is {usual_ms:,.0f} ms"
                problem = symptom.problem("slow-application", "responds much more slowly than usual", detail)
                cause = ProbableCause(
                    replace(problem, severity="warning"), symptom.of_servers, is_counted=False
                )
                cause.since, cause.by = evidence.traffic.now - evidence.window_s, evidence.traffic.now
                if delay := symptom.evidence.inbound_setting("MeshFaultInjection", "", symptom.servers):
                    delayed = symptom.by_policy(
                        "fault-injected", "has calls delayed by {}", delay, delay.policy.kind
                    )
                    cause.problem = replace(delayed.problem, severity="warning", detail=detail)
                    cause.suspects, cause.is_configured = delayed.suspects, True
                cause.calls[_call(edge)] = Rates(values.rate)
                cause.crosses_zones = symptom.crosses_zones and not delay
                yield cause
                break


def _client_errors(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each caller and destination whose calls used to succeed, but now mostly get 4xx responses."""
    for edge, values in evidence.traffic.calls() if evidence.usual else ():
        share, usual = _client_error_share(values), evidence.usual.get(edge)
        if usual is None or not usual.rate or share * values.rate * evidence.window_s < CLIENT_ERRORS_MIN:
            continue
        usually_served = 1 - _client_error_share(usual) - usual.error_rate / usual.rate
        if usually_served > max(CLIENT_ERROR_FACTOR * (1 - share), SUCCESS_SHARE_MIN):
            commonest, _ = max(values.client_errors(), key=lambda each: each[1])
            cause = client_errors(Symptom(evidence, *edge, values, commonest), share)
            cause.calls[_call(edge)] = Rates(values.rate)
            yield cause


def _client_error_share(values: Values) -> float:
    return sum(rate for _, rate in values.client_errors()) / values.rate if values.rate else 0.0


def _unanswered_calls(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each caller and destination whose calls used to get complete responses, and no longer do.

    Streams and one-way protocols never got any, so they are not reported. Nor is a caller that shuts down: it abandons
    many calls at once, but then it makes no further calls, or those are answered as before.
    """
    for edge, values in evidence.traffic.calls() if evidence.usual else ():
        usual, unanswered = evidence.usual.get(edge), values.unanswered_rate()
        if not (usual and unanswered) or values.last_seen < evidence.traffic.now - evidence.lag_s:
            continue
        rate, usual_rate = (each.rate - each.error_rate for each in (values, usual))
        answered, usually = rate - unanswered, usual_rate - usual.unanswered_rate()
        if (
            usually <= 0 or unanswered <= 2 * values.error_rate
        ):  # a known failure also leaves connections unanswered
            continue
        share = min(usually / usual_rate, 1.0)
        missing = (share * rate - answered) * evidence.window_s
        noise = NOISE_DEVIATIONS * math.sqrt(max(rate, 0) * evidence.window_s * share * (1 - share))
        if answered < ANSWERED_FACTOR * min(usually, share * rate) and missing >= max(UNANSWERED_MIN, noise):
            cause = no_response(Symptom(evidence, *edge, values, Failure(Reason.CANCELLED)))
            cause.since, cause.by = evidence.traffic.now - evidence.window_s, evidence.traffic.now
            cause.calls[_call(edge)] = Rates(values.rate, unanswered)
            yield cause


def _call(edge: Edge) -> Call:
    source, target = edge
    if target.kind == INBOUND:
        return Call("", "", service_name(target), target.mesh)
    return Call(source.name, source.mesh, service_name(target), target.mesh or source.mesh)


# --- one problem for each cause --------------------------------------------------------------------


def _merged(causes: Iterable[ProbableCause]) -> list[ProbableCause]:
    """Merge the causes with the same code and subject; the first one provides the message."""
    by_cause: dict[object, list[ProbableCause]] = defaultdict(list)
    for cause in causes:
        problem = cause.problem
        is_of_calls = cause.calls or problem.code in (
            "no-healthy-endpoint",
            "traffic-denied",
            "proxyless-closed",
        )
        key = (
            (problem.code, problem.type, problem.mesh, problem.name, problem.zone) if is_of_calls else problem
        )
        by_cause[key].append(cause)
    for group in (each for each in by_cause.values() if len(each) > 1):
        first = group[0]
        for cause in group[1:]:
            first.absorb(cause)
        suspects = [*dict.fromkeys(each.suspects for each in group)]
        details = [*dict.fromkeys(each.problem.detail for each in group if each.problem.detail)]
        instances = tuple(sorted({name for each in group for name in each.problem.instances}))
        first.suspects = any_of(*suspects[:SUSPECTS_MAX])
        first.crosses_zones = all(each.crosses_zones for each in group)
        first.covers = {key for each in group for key in each.covers}
        first.problem = replace(first.problem, instances=instances, detail="; ".join(details[:DETAILS_MAX]))
    return [group[0] for group in by_cause.values()]


def _by_change(problems: Sequence[Diagnostic]) -> Iterator[Diagnostic]:
    """Merge problems with the same code that began with the same change to a policy or Mesh.

    If they concern several services, the changed resource becomes the subject of the merged problem.
    """
    groups: dict[object, list[Diagnostic]] = defaultdict(list)
    for number, problem in enumerate(problems):
        change = problem.change
        is_shared = change and problem.service and (KINDS[change.type].is_policy or change.type == "Mesh")
        groups[(problem.code, change) if is_shared else number].append(problem)
    for first, *others in map(by_urgency, groups.values()):
        if not others or first.change is None:
            yield first
            continue
        group, services = [first, *others], {each.service for each in (first, *others)}
        merged = replace(
            first,
            instances=tuple(sorted({name for each in group for name in each.instances}))[:INSTANCES_MAX],
            calls=_worst([call for each in group for call in each.calls]),
        )
        yield (
            merged
            if len(services) == 1
            else replace(
                merged,
                type=first.change.type,
                name=first.change.name,
                message=f"breaks {format_names(services)}; for example, {first.name} {first.message}",
                service="",
            )
        )


# --- severity, time and change ---------------------------------------------------------------------


def _problem(evidence: Evidence, cause: ProbableCause) -> Diagnostic | None:
    """Return a cause's final diagnostic, with severity, start time and blamed change, or None if too few calls fail."""
    problem, measured = cause.problem, _severity(cause, evidence.window_s)
    severity = problem.severity
    if cause.is_counted:
        if measured is None:
            return None
        severity = measured if severity == "error" else severity
        if cause.is_inferred and _is_settling(evidence, cause):
            severity = "unknown"
    elif measured == "error":
        severity = "error"
    noted = _began_with(evidence, cause)
    calls = [
        FailingCall(*call, *(round(each, 4) for each in (rates.total, rates.failed, rates.retried)))
        for call, rates in cause.calls.items()
    ]
    return replace(
        problem,
        severity=severity,
        instances=problem.instances[:INSTANCES_MAX],
        since=timestamp(max(cause.since, noted.time_s if noted else 0.0)) or problem.since,
        calls=_worst(calls),
        change=noted.change if noted else None,
    )


def _severity(cause: ProbableCause, window_s: float) -> Severity | None:
    calls = [each for each in cause.calls.values() if each.total]
    failed = max((each.failed / each.total for each in calls), default=0.0)
    retried = max((each.retried / (each.total + each.retried) for each in calls), default=0.0)
    is_repeated = sum(each.failed + each.retried for each in calls) * window_s > 1.5
    if failed >= (ERROR_SHARE if is_repeated else SINGLE_ERROR_SHARE) or (
        is_repeated and retried >= RETRIED_ERROR_SHARE
    ):
        return "error"
    return (
        "warning" if failed >= WARNING_SHARE or (is_repeated and retried >= RETRIED_WARNING_SHARE) else None
    )


def _is_settling(evidence: Evidence, cause: ProbableCause) -> bool:
    """Return whether it is too early to trust a cause: a report may be missing, or a change may have just fixed it."""
    now = evidence.traffic.now
    if cause.problem.code == "calls-failing" and now - cause.by < evidence.lag_s:
        return True
    after = max(cause.by, now - evidence.window_s)
    return any(map(cause.suspects, evidence.newest_changes(after)))


def _began_with(evidence: Evidence, cause: ProbableCause) -> Noted | None:
    """Return the change that probably introduced a cause: the last relevant one before the failures, or None.

    The change must be recent, unless the cause lies in the configuration.
    """
    if cause.suspects is nothing:
        return None
    earliest = 0.0 if cause.is_configured or not cause.since else cause.since - evidence.lag_s - cause.delay_s
    if cause.is_counted and not (cause.is_configured or cause.since):
        earliest = evidence.traffic.now - UNTIMED_S
    latest = cause.by + evidence.lag_s if cause.by and not cause.is_counted else cause.by or math.inf
    later = None
    for noted in filter(cause.suspects, evidence.newest_changes(earliest)):
        if noted.time_s <= latest:
            return noted
        later = noted
    # A policy that causes failures may be younger than others on the same edge.
    return later if cause.is_configured and later and KINDS[later.change.type].is_policy else None


def _worst(calls: list[FailingCall]) -> tuple[FailingCall, ...]:
    return tuple(
        sorted(calls, key=lambda each: (-each.error_rate, -each.retried_rate, each.caller))[:CALLS_MAX]
    )
