"""Find the causes of the calls that proxies count as failed. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from http import HTTPStatus

from msgspec.structs import replace

from cp.diagnosis.calls.causes import OF_DESTINATION, cause_of
from cp.diagnosis.calls.chains import PASSED_ON, fails_for_it
from cp.diagnosis.calls.evidence import (
    Call,
    Evidence,
    ProbableCause,
    Rates,
    call_of,
)
from cp.diagnosis.calls.symptom import Symptom
from cp.observability.traffic.edges import INBOUND, PASSTHROUGH, UNROUTED, Edge, Target, Values
from cp.observability.traffic.failures import Failure, Reason

# Clients cancel some requests in any mesh. At the destination, a caller's timeout looks the same.
CANCELLED_SHARE = 0.25
FAILURES_PER_EDGE_MAX = 20


def failed_calls(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield the causes of the failures that callers report, and of those that only their destinations report."""
    totals: dict[Call, float] = defaultdict(float)
    for edge, values in evidence.traffic.outbounds():
        totals[call_of(edge)] += values.rate
    inbounds: dict[Target, list[Values]] = defaultdict(list)
    for _, values in evidence.traffic.inbounds():
        for target in values.serves:
            inbounds[target].append(values)
    failing = set()
    for edge, values in evidence.traffic.outbounds():
        if values.failures or values.retried:
            failing.add(target := edge[1].addressed())
            for cause in _of_edge(evidence, edge, values, totals[call_of(edge)]):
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
    call = call_of(edge)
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
