"""Compare what callers sent with what an instance received, to tell the network from the application. Pure.

If an application hangs, its own proxy counts each call that the caller abandons. If that proxy knows nothing of these
calls, they or their responses were lost on the way.
"""

import dataclasses
from collections.abc import Sequence

from msgspec.structs import replace

from mesh.kinds.proxies.pods import name_in_zone
from mesh.resource import Resource
from observe.diagnosis.calls.comparisons.flows import duration_s, inbounds_of
from observe.diagnosis.calls.comparisons.siblings import instances_of, starved_instances
from observe.diagnosis.calls.evidence import ProbableCause
from observe.diagnosis.calls.symptom import Symptom
from observe.traffic.comparison import Margin, Rate, compare_rates
from observe.traffic.edges import INBOUND, Values
from observe.traffic.failures import CALLER, TIMEOUTS, Reason

# The calls are known to fail. This only chooses between two explanations.
_ALPHA = 0.05
# The windows of the two ends differ by up to one report.
_LOST = Margin(0.3, 0.5)
# Failed connection attempts for each abandoned call. At first, calls still wait on the connections that were open.
_CONNECTING = 0.25
_CHECK_NETWORK = "check the firewalls, the MTU and the network between the callers and these instances"
_CHECK_PROXY = "check whether the proxy is frozen or overloaded, and whether its host has lost the network"


def while_connecting(symptom: Symptom) -> Symptom | None:
    """Return the failed connection attempts during which callers gave up or timed out; None if there are too few.

    This needs no report from the destination, so it also works for external services and other zones.
    """
    failure, values = symptom.failure, symptom.values
    if failure.seen_by != CALLER or (failure.reason != Reason.CANCELLED and failure.reason not in TIMEOUTS):
        return None
    abandoned = dict(values.failures).get(failure, 0.0)
    for attempt, rate in (*values.retried, *values.failures):
        is_same_server = failure.address in ("", attempt.address)
        if (
            attempt.reason == Reason.CONNECTION_FAILED
            and is_same_server
            and rate >= _CONNECTING * abandoned > 0
        ):
            return dataclasses.replace(symptom, failure=attempt)
    return None


def undelivered(symptom: Symptom) -> ProbableCause | None:
    """Return a cause if unanswered calls never reached the destination's proxy, or it is down; None if unknown."""
    evidence, failure = symptom.evidence, symptom.failure
    is_direct = not (failure.via or symptom.is_external or symptom.crosses_zones)
    if failure.seen_by != CALLER or symptom.target.kind == INBOUND or not is_direct:
        return None
    servers = _starved(symptom) or symptom.servers
    reports = [evidence.traffic.reporting.get(server.key) for server in servers]
    heard = [report for report in reports if report is not None and report.detailed]
    # The counts of an instance may be at a replica that has not responded.
    if not heard or len(heard) < len(reports) or evidence.traffic.warnings:
        return None
    if all(report.due < evidence.traffic.now for report in heard):
        return _unreachable(symptom, servers, "the proxy has also stopped reporting", _CHECK_PROXY)
    if not _is_unknown_to_servers(symptom, servers):
        return None
    cause = _unreachable(
        symptom, servers, "the calls or their responses are lost between the proxies", _CHECK_NETWORK
    )
    if min(report.heard_at for report in heard) < symptom.values.errors_by:
        cause.problem = replace(cause.problem, severity="unknown")  # their next reports may have the calls
    return cause


def _starved(symptom: Symptom) -> list[Resource]:
    return [] if symptom.failure.instance else starved_instances(symptom.evidence, symptom.edge)


def _is_unknown_to_servers(symptom: Symptom, servers: Sequence[Resource]) -> bool:
    """Return whether far fewer calls have ended badly at the servers than at this caller."""
    evidence, values = symptom.evidence, symptom.values
    inbounds = inbounds_of(evidence, symptom.edge).values()
    if not inbounds:
        return False
    instances = instances_of(evidence, symptom.edge)
    received = [instances[server.name].values for server in servers if server.name in instances]
    seconds = duration_s(evidence, values)
    at_servers = sum(map(_unfinished_rate, received)) * seconds
    if symptom.target.protocol == "tcp" and symptom.failure.reason == Reason.CANCELLED:
        # Only the caller's proxy reports that a connection got no response, so any that has arrived may be one.
        at_servers = sum(instance.rate for instance in received) * seconds
        # A connection is counted when both ends have closed it, which an application that hangs never does.
        at_servers += sum(inbound.active for inbound in inbounds)
    if not at_servers:
        # A rare caller's failure may have left the window of a busy server, which still remembers it.
        names = {server.name for server in servers}
        return not any(failure.instance in names for inbound in inbounds for failure, _ in inbound.failures)
    failures = (*values.failures, *values.retried)
    at_instance = sum(rate for failure, rate in failures if failure.instance == symptom.failure.instance)
    at_caller = (at_instance or values.unanswered_rate()) * seconds
    return compare_rates(Rate(at_servers, seconds), Rate(at_caller, seconds), _LOST, _ALPHA).is_worse


def _unfinished_rate(values: Values) -> float:
    return values.error_rate + values.unanswered_rate()


def _unreachable(symptom: Symptom, servers: Sequence[Resource], detail: str, remedy: str) -> ProbableCause:
    problem = symptom.problem("instance-unreachable", "has instances that calls do not reach", detail)
    instances = tuple(sorted(map(name_in_zone, servers))) if len(servers) == 1 or _starved(symptom) else ()
    return ProbableCause(replace(problem, instances=instances, remedy=remedy), symptom.of_servers)
