"""Attribute cascading failures to the last service in the call chain, not to those that pass them on.

Proxies report at different times. While an outage begins or ends, their rates therefore differ widely, and one may show
failures that another does not. Only the inbound and outbound counts of a single proxy are always consistent.

If a service goes on working for more than a window while a dependency fails, both are listed, because the dependency
seems optional. That includes a service that fails only once its cache has expired.
"""

from collections import defaultdict
from collections.abc import Iterable
from itertools import chain
from operator import attrgetter

from msgspec.structs import replace

from observe.diagnosis.calls.blame import PROPAGATION_S
from observe.diagnosis.calls.evidence import Call, Evidence, ProbableCause, Rates, call_of, per_diagnosis
from observe.traffic.edges import INBOUND, Edge, Source, Values
from observe.traffic.failures import Reason
from observe.traffic.history.episodes import Episode

# A service's failures are put down to those of its own calls, if these are at least this share of them.
EXPLAINED_SHARE = 0.5
# A service is rarely listed as slow unless this share of its calls is slow.
_SLOW_SHARE_MIN = 0.1
_NEARLY_ALL = 0.9
# The problems that an application shows when its upstream calls fail or are slow. Its own proxy counts the first three
# as failures.
_OF_INBOUNDS = ("application-errors", "grpc-errors", "application-resets")
PASSED_ON = (*_OF_INBOUNDS, "slow-application", "no-response", "calls-failing", "client-errors")
_DELAYS = ("slow-application", "slow-network", "fault-injected")

type _Caller = tuple[str, str]
"""The mesh, and the name under which a service makes calls."""


def fold_chains(evidence: Evidence, probable_causes: list[ProbableCause]) -> list[ProbableCause]:
    """Merge the failures of each service into the cause of its failing upstream calls, and return the root causes."""
    if not any(cause.problem.code in PASSED_ON for cause in probable_causes):
        return probable_causes
    by_caller: dict[_Caller, list[tuple[ProbableCause, Call]]] = defaultdict(list)
    for probable_cause in probable_causes:
        for call in probable_cause.calls:
            by_caller[call.caller_mesh, call.caller].append((probable_cause, call))
    passes_on = _passing_on(evidence)

    causes: dict[int, ProbableCause] = {}
    for effect in (candidate for candidate in probable_causes if candidate.problem.code in PASSED_ON):
        problem = effect.problem
        services = evidence.services(problem.mesh, problem.name)
        callers = sorted({(problem.mesh, name) for service in services for name in service.callers})
        verdicts = {passes_on[sender] for sender in callers if sender in passes_on}
        is_excused = problem.code in _OF_INBOUNDS and verdicts == {True}
        affected = 0.0 if is_excused else _affected_rate(effect)
        upstream = [
            (cause, call)
            for caller in callers
            for cause, call in by_caller.get(caller, ())
            if not _had_ceased(evidence, cause, call, effect)
        ]
        candidates = [
            ((_is_current(evidence, cause, call), cause.calls[call].failed), cause)
            for cause, call in upstream
            if cause is not effect
            and _explains(cause, cause.calls[call], problem.code, affected)
            and not _was_tolerated(evidence, cause, call, effect)
        ]
        if candidates:
            causes[id(effect)] = max(candidates, key=lambda pair: pair[0])[1]
        elif is_excused and not any(
            cause is effect or _was_tolerated(evidence, cause, call, effect) for cause, call in upstream
        ):
            effect.problem = replace(problem, severity="unknown", detail="its own calls failed at that time")

    roots = []
    for probable_cause in probable_causes:
        root, passed = probable_cause, set()
        while id(root) in causes and id(root) not in passed:
            passed.add(id(root))
            root = causes[id(root)]
        if root is probable_cause or id(root) in causes:  # a cycle has no known root cause
            roots.append(probable_cause)
        else:
            root.add_calls(probable_cause)
    return roots


def fails_for_it(evidence: Evidence, caller: Source, cancelled: float) -> bool:
    """Return whether a service fails its inbound requests at about the rate at which it cancels upstream calls.

    Args:
        cancelled: The upstream calls that it cancels, per second.
    """
    failed, _ = _received(evidence).get((caller.mesh, caller.name), (0.0, 0.0))
    return 0 < failed * EXPLAINED_SHARE <= cancelled <= failed / EXPLAINED_SHARE


@per_diagnosis
def _received(evidence: Evidence) -> dict[_Caller, tuple[float, float]]:
    others = (entry for entry in evidence.other_edges.items() if entry[0][1].kind == INBOUND)
    return _failures_by_caller(chain(evidence.traffic.inbounds(), others))


def _affected_rate(effect: ProbableCause) -> float:
    """Return the calls per second that fail, or a low estimate of those that are slow."""
    if effect.problem.code != "slow-application":
        return effect.failed
    return effect.failed or _SLOW_SHARE_MIN * sum(rates.total for rates in effect.calls.values())


def _explains(cause: ProbableCause, rates: Rates, code: str, failed: float) -> bool:
    """Return whether a problem with a service's upstream calls accounts for the service's own problem.

    Args:
        cause: The problem with the upstream calls.
        rates: The rates of those upstream calls.
        code: The diagnostic code of the service's own problem.
        failed: The failing or slow requests to the service that need explaining, per second.
    """
    if not rates.total:
        return not cause.is_counted  # its calls have no listener
    if code == "slow-application" and cause.problem.severity == "info":
        return False  # a note must not take the place of a warning
    if code == "slow-application" and cause.problem.code in _DELAYS:
        return True
    return bool(rates.failed) and rates.failed >= failed * EXPLAINED_SHARE


def _is_current(evidence: Evidence, cause: ProbableCause, call: Call) -> bool:
    """Return whether an upstream call was still made during the window."""
    past = cause.past_calls.get(call)
    return past is None or past.last_call > evidence.traffic.now - evidence.window_s


def _had_ceased(evidence: Evidence, cause: ProbableCause, call: Call, effect: ProbableCause) -> bool:
    """Return whether an upstream call was last made before the service began to fail, and so is not the reason."""
    past = cause.past_calls.get(call)
    return past is not None and past.last_call + evidence.lag_s + effect.delay_s < effect.since


def _was_tolerated(evidence: Evidence, cause: ProbableCause, call: Call, effect: ProbableCause) -> bool:
    """Return whether a service went on working while an upstream call was as bad as it is now.

    Then that dependency is optional, and its problem, which may be silenced, must not hide the service's own.
    """
    if effect.worsened is None or not effect.has_worked:
        return False
    rates = cause.calls[call]
    if cause.problem.code in _DELAYS and not rates.failed:
        return False  # a growing delay has no onset
    upstream = _newest_episodes(evidence).get(call)
    # Failures of only some calls pause and return by chance, and at other times than those upstream.
    is_total = effect.failed > _NEARLY_ALL * sum(own.total for own in effect.calls.values())
    is_steady = is_total and (upstream is None or upstream.share > _NEARLY_ALL)
    began_at = effect.worsened.since if is_steady else effect.since
    # The reports of the two calls may be a window apart, and a caller may wait long before it gives up.
    worked_at = began_at - effect.worsened.quiet_s - effect.delay_s - evidence.window_s
    if not rates.total:
        # No proxy counts calls without a listener, so only a change tells when they began to fail.
        return not any(evidence.suspected(cause.suspects, worked_at - PROPAGATION_S))
    return upstream is not None and upstream.worse_by < worked_at


@per_diagnosis
def _newest_episodes(evidence: Evidence) -> dict[Call, Episode]:
    """Map each call to its open episode (a period of bad calls) that got worse most recently."""
    episodes: dict[Call, list[Episode]] = defaultdict(list)
    for edge, values in evidence.traffic.outbounds():
        episodes[call_of(edge)] += (episode for episode in values.episodes if not episode.ended)
    return {call: max(own, key=attrgetter("worse_by")) for call, own in episodes.items() if own}


def _passing_on(evidence: Evidence) -> dict[_Caller, bool]:
    """Map each service with failing inbound requests to whether its failing upstream calls account for them."""
    sent, verdicts = _failures_by_caller(evidence.traffic.outbounds()), {}
    for caller, (failed, failed_at) in _received(evidence).items():
        explaining, explaining_at = sent.get(caller, (0.0, 0.0))
        # A request ends after the call that it made, so the last one may be in a later report.
        in_flight = 1 / evidence.window_s if explaining_at < failed_at else 0.0
        if failed:
            is_recent = explaining_at > failed_at - evidence.lag_s
            verdicts[caller] = is_recent and explaining + in_flight >= failed * EXPLAINED_SHARE
    return verdicts


def _failures_by_caller(edges: Iterable[tuple[Edge, Values]]) -> dict[_Caller, tuple[float, float]]:
    """Map each reporting service to its failures per second, without cancellations, and the time of the last one."""
    totals: dict[_Caller, tuple[float, float]] = {}
    for (source, _), values in (entry for entry in edges if entry[1].last_error):
        failed, failed_at = totals.get((source.mesh, source.name), (0.0, 0.0))
        failed += sum(rate for failure, rate in values.failures if failure.reason != Reason.CANCELLED)
        totals[source.mesh, source.name] = failed, max(failed_at, values.last_error)
    return totals
