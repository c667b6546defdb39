"""Compare what callers sent with what an instance received, to tell the network from the application. Pure (ADR 205).

If an application hangs, its own proxy counts each call that the caller abandons. If that proxy knows nothing of these
calls, they or their responses were lost on the way.
"""

from __future__ import annotations

from msgspec.structs import replace

from cp.diagnosis.calls.evidence import ProbableCause
from cp.diagnosis.calls.flows import duration_s, inbounds_of
from cp.diagnosis.calls.siblings import instances_of
from cp.diagnosis.calls.symptom import Symptom
from cp.observability.traffic.comparison import RATE_MARGIN, Rate, compare_rates
from cp.observability.traffic.edges import INBOUND, Values
from cp.observability.traffic.failures import CALLER
from mesh.kinds.proxies.pods import name_in_zone

# The calls are known to fail. This only chooses between two explanations.
_ALPHA = 0.05
_CHECK_NETWORK = "check the firewalls and the network between the callers and these instances"
_CHECK_PROXY = "check whether the proxy is frozen or overloaded, and whether its host has lost the network"


def undelivered(symptom: Symptom) -> ProbableCause | None:
    """Return a cause if calls without a response have not failed at the destination's proxy; None if unknown."""
    evidence, failure = symptom.evidence, symptom.failure
    is_direct = not (failure.via or symptom.is_external or symptom.crosses_zones)
    if failure.seen_by != CALLER or symptom.target.kind == INBOUND or not is_direct:
        return None
    reports = [evidence.traffic.reporting.get(server.key) for server in symptom.servers]
    heard = [report for report in reports if report is not None and report.detailed]
    # The counts of an instance may be at a replica that has not responded.
    if not heard or len(heard) < len(reports) or evidence.traffic.warnings:
        return None
    if all(report.due < evidence.traffic.now for report in heard):
        return _unreachable(symptom, "the proxy has also stopped reporting", _CHECK_PROXY)
    if not _is_unknown_to_servers(symptom):
        return None
    cause = _unreachable(symptom, "the calls or their responses are lost between the proxies", _CHECK_NETWORK)
    if min(report.heard_at for report in heard) < symptom.values.errors_by:
        cause.problem = replace(cause.problem, severity="unknown")  # their next reports may have the calls
    return cause


def _is_unknown_to_servers(symptom: Symptom) -> bool:
    """Return whether far fewer calls have ended badly at the servers than at this caller."""
    evidence, values = symptom.evidence, symptom.values
    edge = symptom.source, symptom.target
    inbounds = inbounds_of(evidence, edge).values()
    if not inbounds:
        return False
    instances = instances_of(evidence, edge)
    received = [instances[server.name].values for server in symptom.servers if server.name in instances]
    seconds = duration_s(evidence, values)
    at_servers = sum(map(_unfinished_rate, received)) * seconds
    if symptom.target.protocol == "tcp":
        # A connection is counted when both ends have closed it, which an application that hangs never does.
        at_servers += sum(inbound.active for inbound in inbounds)
    if not at_servers:
        return True
    alike = [rate for failure, rate in (*values.failures, *values.retried) if failure == symptom.failure]
    at_caller = (sum(alike) or values.unanswered_rate()) * seconds
    return compare_rates(Rate(at_servers, seconds), Rate(at_caller, seconds), RATE_MARGIN, _ALPHA).is_worse


def _unfinished_rate(values: Values) -> float:
    return values.error_rate + values.unanswered_rate()


def _unreachable(symptom: Symptom, detail: str, remedy: str) -> ProbableCause:
    problem = symptom.problem("instance-unreachable", "has instances that calls do not reach", detail)
    instances = (name_in_zone(symptom.servers[0]),) if len(symptom.servers) == 1 else ()
    return ProbableCause(replace(problem, instances=instances, remedy=remedy), symptom.of_servers)
