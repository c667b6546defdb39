"""Find calls that have become worse although no proxy counts them as failed. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterator

from msgspec.structs import replace

from cp.diagnosis.calls.causes import client_errors, no_response
from cp.diagnosis.calls.evidence import (
    Evidence,
    ProbableCause,
    Rates,
    call_of,
)
from cp.diagnosis.calls.symptom import Symptom
from cp.observability.traffic.edges import Values
from cp.observability.traffic.failures import Failure, Reason
from cp.observability.traffic.limits import SLOW_MS

# A quantile of the latency is a problem above SLOW_MS and SLOW_FACTOR times that of the last hour. By quantile:
# how many requests it takes to tell.
SLOW_FACTOR, SLOW_QUANTILES = 5.0, {0.1: 5, 0.75: 40}
# An application's own 4xx are a problem if there are CLIENT_ERRORS_MIN, and the share of other responses is less than
# that of the last hour by this factor. If the latter is below SUCCESS_SHARE_MIN, they are what it usually does.
CLIENT_ERRORS_MIN, CLIENT_ERROR_FACTOR, SUCCESS_SHARE_MIN = 10, 4.0, 0.1
# Calls that end without a complete response are a problem if the share and the rate of the others have fallen by
# ANSWERED_FACTOR, and by more calls than UNANSWERED_MIN and than chance explains.
ANSWERED_FACTOR, UNANSWERED_MIN, NOISE_DEVIATIONS = 0.6, 5, 4.0


def answered_share(values: Values) -> float:
    """Return the share of complete responses among the calls without an error."""
    rate = values.rate - values.error_rate
    return 1 - values.unanswered_rate() / rate if rate > 0 else 1.0


def _usual_ms(usual: Values | None, quantile: float) -> float:
    """Estimate a latency quantile (0 to 1) of the successful calls in a baseline, in milliseconds; 0 if unknown."""
    if usual is None:
        return 0.0
    # Most failures are immediate, and would make every success look slow. So skip that share of the fastest calls.
    failed = min(usual.error_rate / usual.rate, 1.0) if usual.rate else 0.0
    return usual.percentile_ms(failed + quantile * (1 - failed)) or 0.0


def slow_calls(evidence: Evidence) -> Iterator[ProbableCause]:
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
                cause.calls[call_of(edge)] = Rates(values.rate)
                cause.crosses_zones = symptom.crosses_zones and not delay
                yield cause
                break


def refused_calls(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each caller and destination whose calls used to succeed, but now mostly get 4xx responses."""
    for edge, values in evidence.traffic.calls() if evidence.usual else ():
        share, usual = client_error_share(values), evidence.usual.get(edge)
        if usual is None or not usual.rate or share * values.rate * evidence.window_s < CLIENT_ERRORS_MIN:
            continue
        usually_served = 1 - client_error_share(usual) - usual.error_rate / usual.rate
        if usually_served > max(CLIENT_ERROR_FACTOR * (1 - share), SUCCESS_SHARE_MIN):
            commonest, _ = max(values.client_errors(), key=lambda each: each[1])
            cause = client_errors(Symptom(evidence, *edge, values, commonest), share)
            cause.calls[call_of(edge)] = Rates(values.rate)
            yield cause


def client_error_share(values: Values) -> float:
    return sum(rate for _, rate in values.client_errors()) / values.rate if values.rate else 0.0


def unanswered_calls(evidence: Evidence) -> Iterator[ProbableCause]:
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
            cause.calls[call_of(edge)] = Rates(values.rate, unanswered)
            yield cause
