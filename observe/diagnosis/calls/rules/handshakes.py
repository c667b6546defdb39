"""Find gateways with which clients cannot establish TLS. Pure.

Scanners fail their handshakes all day, and browsers open connections that they never use. So such connections only
count if they have taken the place of those that carried requests. Callers with a proxy report their own handshakes.

The counts come from a logger, because Envoy's `ssl.*` counters have no reasons. Many clients give up without a TLS
alert, so empty connections count, too. Addresses and server names are no tags: anybody could create any number.

If a gateway serves nobody, and its clients leave without saying why, the result is inconclusive.
"""

from collections.abc import Iterator
from datetime import datetime

from msgspec.structs import replace

from mesh.redaction import secret_references
from mesh.resource import Resource, ResourceKey
from observe.diagnosis.calls.comparisons.displacement import Split, harm_since, splits_of
from observe.diagnosis.calls.comparisons.flows import failing_for, flow_of
from observe.diagnosis.calls.continuity import date_cause
from observe.diagnosis.calls.evidence import (
    Evidence,
    ProbableCause,
    Rates,
    Suspects,
    call_of,
    nothing,
    of_resources,
)
from observe.diagnosis.calls.symptom import Symptom
from observe.traffic.edges import Edge, Source, Values
from observe.traffic.failures import Failure, Reason, describe
from raftmesh_api.problems import Severity

_WITHOUT_ALERT = (
    "clients close their connections without a request, as many do when they refuse a certificate"
)


def failed_handshakes(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each TLS port of a gateway whose clients no longer get as far as a request."""
    for edge, values in evidence.traffic.handshakes():
        severity = _severity(evidence, edge) if _unused_rate(values) else None
        if severity is None:
            continue
        failure = _most_risen(values, evidence.usual.get(edge))
        detail = _WITHOUT_ALERT if failure.reason == Reason.CANCELLED else describe(failure)
        message = f"has clients that cannot establish TLS at port {edge[1].port}"
        problem = Symptom(evidence, *edge, values, failure).problem("handshakes-failing", message, detail)
        suspects = of_certificates(evidence.gateway_of(edge[0]))
        cause = ProbableCause(replace(problem, severity=severity), suspects, is_configured=True)
        cause.calls[call_of(edge)] = Rates(values.rate, _unused_rate(values))
        # It may be a scanner on a quiet night, when no user would show the recovery.
        cause.lapses_when_idle = True
        date_cause(evidence, cause, edge, failure)
        yield cause


def _unused_rate(values: Values) -> float:
    return values.error_rate + values.empty_rate


def _severity(evidence: Evidence, edge: Edge) -> Severity | None:
    flow = flow_of(evidence, edge)
    now, before = splits_of(flow, _unused_rate)
    if harm := harm_since(now, before):
        return harm
    # A connection is counted when it closes, so a gateway may serve many requests without counting any.
    if round(now.good) or _has_forwarded(evidence, edge[0]):
        return None
    # Nobody is served, and the baseline does not tell whether that is new. Scanners do not verify certificates.
    refused = flow.count_now(failing_for(Reason.CERTIFICATE_REFUSED))
    if Split(refused, 0.0, refused, now.duration_s).is_mostly_bad:
        return "error"
    # Scanners do not know a valid host name either.
    named = now.bad - flow.count_now(failing_for(Reason.HANDSHAKE_FAILED))
    has_worked = before.good > before.bad
    if (has_worked and round(named) > 1) or Split(named, 0.0, named, now.duration_s).is_mostly_bad:
        return "unknown"
    return None


def _has_forwarded(evidence: Evidence, gateway: Source) -> bool:
    """Return whether a gateway has called any service in the window."""
    return evidence.last_gateway_calls.get(gateway, 0.0) > evidence.traffic.now - evidence.window_s


def _most_risen(values: Values, usual: Values | None) -> Failure:
    """Return the failure whose rate exceeds its baseline the most."""

    def rise(failure: Failure) -> float:
        is_empty = failure.reason == Reason.CANCELLED
        measure = Values.unanswered_rate if is_empty else failing_for(failure.reason)
        return measure(values) - (measure(usual) if usual else 0.0)

    failures = [failure for failure, _ in (*values.failures, *values.suspects)]
    return max(failures, key=rise, default=Failure(Reason.UNKNOWN))


def of_invalid_certificate(holder: Resource | None, expired: str) -> Suspects:
    """Return a filter for the changes that may have installed a certificate that was invalid at that time.

    Args:
        expired: Its expiry in RFC 3339, or "" if it is not valid yet.
    """
    expired_s = datetime.fromisoformat(expired).timestamp() if expired else 0.0
    of_holder = of_certificates(holder)
    return lambda noted: noted.time_s >= expired_s and of_holder(noted)


def of_certificates(holder: Resource | None) -> Suspects:
    """Return a filter for changes to a resource, and to the Secrets that it names."""
    if holder is None:
        return nothing
    secrets = (ResourceKey("Secret", holder.mesh, name) for _, name in secret_references(holder))
    return of_resources(holder.key, *secrets)
