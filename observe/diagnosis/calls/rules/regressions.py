"""Find successes that have turned into 4xx, redirects or missing responses, which are not failures. Pure."""

from collections.abc import Iterator
from http import HTTPStatus

from msgspec.structs import replace

from mesh.policy.binding import PERMISSION
from mesh.registry import ROUTE_KINDS
from mesh.resource import Resource
from observe.diagnosis.calls.comparisons.displacement import harm_since, splits_of
from observe.diagnosis.calls.comparisons.flows import Measure, flow_of
from observe.diagnosis.calls.comparisons.siblings import outliers_by
from observe.diagnosis.calls.continuity import date_cause
from observe.diagnosis.calls.evidence import (
    Evidence,
    ProbableCause,
    Rates,
    any_of,
    call_of,
    named,
    of_resources,
)
from observe.diagnosis.calls.explanations.causes import of_routes_to
from observe.diagnosis.calls.explanations.destinations import route_rules
from observe.diagnosis.calls.explanations.latency import overdue
from observe.diagnosis.calls.explanations.proxyless import proxyless_closed
from observe.diagnosis.calls.severity import harm_of
from observe.diagnosis.calls.symptom import ASK_ITS_ZONE, Symptom
from observe.traffic.comparison import Proportion
from observe.traffic.edges import PASSTHROUGH, UNROUTED, Shares, Values
from observe.traffic.failures import Failure, Reason, grpc_name, is_throttled
from raftmesh_api.problems import Severity

# Only the destination's zone can tell these statuses of its proxies from those of the application.
_OF_POLICIES = {401: "MeshJWT", 403: PERMISSION, 429: "MeshRateLimit"}
# The evidence for these is a comparison with the past, so they may only be a change of habit.
_IF_NORMAL = {
    "client-errors": "if this status is normal, declare it in a MeshServiceProfile",
    "endless-redirects": "if they are normal, declare their status in a MeshServiceProfile",
    "no-response": "if the callers need no response, silence this problem",
}


def refused_calls(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each edge on which 4xx, or the gRPC statuses like them, take the place of successes."""
    for edge, values in evidence.traffic.calls():
        if not (responses := values.client_errors()):
            continue
        symptom = Symptom(evidence, *edge, values, _commonest(responses))
        if severity := harm_of(evidence, edge, _refused_rate) or _if_mostly_refused(symptom):
            cause = proxyless_closed(symptom) or _refused(symptom)
            yield _completed(cause, symptom, _refused_rate, severity)


def redirected_calls(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each edge on which redirects take the place of successes, and so lead to none."""
    for edge, values in evidence.traffic.outbounds():
        if edge[1].kind == PASSTHROUGH or not (responses := values.redirects()):
            continue
        now, before = splits_of(flow_of(evidence, edge), Values.redirect_rate)
        # Siblings alone prove nothing here: followers redirect to their leader.
        is_new = bool(before.good) and now.proportion.share > 2 * before.proportion.share
        severity = harm_of(evidence, edge, Values.redirect_rate) if is_new else harm_since(now, before)
        if severity:
            symptom = Symptom(evidence, *edge, values, _commonest(responses))
            yield _completed(_redirected(symptom), symptom, Values.redirect_rate, severity)


def unanswered_calls(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each edge whose calls no longer get complete responses.

    Streams and one-way protocols never got any, so they are not reported.
    """
    for edge, values in evidence.traffic.calls():
        if values.unanswered_rate() <= 2 * values.error_rate:
            continue  # a known failure also leaves connections unanswered
        is_rare = values.duration_s > evidence.window_s
        if values.last_seen < evidence.traffic.now - evidence.lag_s and not is_rare:
            continue  # a caller that shuts down abandons many calls at once
        if severity := harm_of(evidence, edge, Values.unanswered_rate):
            symptom = Symptom(evidence, *edge, values, Failure(Reason.CANCELLED))
            yield _completed(_unanswered(symptom), symptom, Values.unanswered_rate, severity)


def piled_up_connections(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each TCP edge whose callers keep opening connections, none of which ends."""
    for edge, values in evidence.traffic.calls():
        if values.rate or not 0 < values.backlog_since <= evidence.traffic.now:
            continue
        symptom = Symptom(evidence, *edge, values, Failure(Reason.CANCELLED))
        detail = f"{edge[0].name} has {values.active:.0f} open connections and opens more, but none closes"
        problem = symptom.problem("no-response", "may be frozen", detail)
        # A caller that leaks connections looks the same.
        cause = ProbableCause(replace(problem, severity="warning"))
        cause.is_counted = False
        cause.since = cause.by = values.backlog_since
        age_s = max(evidence.traffic.now - values.backlog_since, evidence.window_s)
        cause.calls[call_of(edge)] = Rates(values.active / age_s)
        yield cause


def _if_mostly_refused(symptom: Symptom) -> Severity | None:
    """Return the severity of 4xx responses that replaced no known successes, as for a service that has never worked."""
    now, before = splits_of(flow_of(symptom.evidence, symptom.edge), _refused_rate)
    if _is_denied_elsewhere(symptom):
        return "warning"  # permissions do not depend on chance, so one call is enough
    if not now.is_mostly_bad:
        return "unknown" if now.is_total and before.good > before.bad else None
    if is_throttled(symptom.failure):
        # Unlike a 404, this is never what a caller wanted to know. At a gateway, the caller may be a crawler.
        return "info" if now.good and symptom.source.kind == "Gateway" else "error"
    return None if now.good else "warning"


def _is_denied_elsewhere(symptom: Symptom) -> bool:
    """Return whether a service's calls to another zone get 403 or PERMISSION_DENIED, with no known success."""
    if not (symptom.is_remote and symptom.evidence.zone and symptom.source.kind == "Service"):
        return False
    failure = symptom.failure
    if failure.status != HTTPStatus.FORBIDDEN and grpc_name(failure.grpc_status) != "PERMISSION_DENIED":
        return False
    now, before = splits_of(flow_of(symptom.evidence, symptom.edge), _refused_rate)
    return not now.good and not before.good


def _denied_elsewhere(symptom: Symptom) -> ProbableCause:
    caller = f"{symptom.source.name}@{symptom.evidence.zone}"
    detail = (
        f"no {PERMISSION} in zone {symptom.zone} allows {caller}, unless the application itself refuses it"
    )
    problem = symptom.problem("permission-denied", "is denying calls", detail)
    command = f"raftmesh mesh allow {caller} --to {symptom.name} --mesh {problem.mesh}"
    return ProbableCause(replace(problem, remedy=f"run {command} on Global or in zone {symptom.zone}"))


def _refused(symptom: Symptom) -> ProbableCause:
    if _is_denied_elsewhere(symptom):
        return _denied_elsewhere(symptom)
    failure = symptom.failure
    share = Proportion(_refused_rate(symptom.values), symptom.values.rate).share
    status = f"gRPC status {grpc_name(failure.grpc_status)}" if failure.grpc_status else failure.status
    problem = symptom.problem("client-errors", f"responds to {share:.0%} of the calls with {status}", "")
    if symptom.is_remote and symptom.evidence.zone and failure.status in _OF_POLICIES:
        detail = f"a {_OF_POLICIES[failure.status]} in zone {symptom.zone} may reject them"
        return ProbableCause(replace(problem, detail=detail, remedy=ASK_ITS_ZONE))
    if route := _route_with_filter(symptom, "URLRewrite", "RequestHeaderModifier"):
        problem = replace(problem, detail=f"{named(route)} alters their URLs or headers")
        return ProbableCause(problem, of_resources(route.key), is_configured=True)
    return ProbableCause(problem, any_of(symptom.of_servers, of_routes_to(symptom)))


def _redirected(symptom: Symptom) -> ProbableCause:
    message = f"has calls that end in redirects with status {symptom.failure.status}, and no longer succeed"
    problem = symptom.problem("endless-redirects", message, "")
    if symptom.target.kind == UNROUTED:
        problem = replace(problem, detail="a route of the gateway redirects them")
        return ProbableCause(problem, symptom.evidence.of_policies(ROUTE_KINDS, symptom.callers))
    if route := _route_with_filter(symptom, "RequestRedirect"):
        problem = replace(problem, detail=f"{named(route)} redirects them")
        return ProbableCause(problem, of_resources(route.key), is_configured=True)
    return ProbableCause(problem, any_of(symptom.of_servers, of_routes_to(symptom)))


def _unanswered(symptom: Symptom) -> ProbableCause:
    if symptom.target.protocol == "tcp":
        return overdue(symptom, "no-response", "no longer responds on the connections that it accepts")
    return symptom.waited("no-response", "does not finish its responses before its callers give up")


def _route_with_filter(symptom: Symptom, *types: str) -> Resource | None:
    """Return a route of the caller to the destination that has a filter of one of these types."""
    for route, rule in route_rules(symptom.evidence, symptom.source, symptom.target):
        filters = (rule.get("default") or {}).get("filters") or ()
        if any(entry["type"] in types for entry in filters):
            return route
    return None


def _completed(cause: ProbableCause, symptom: Symptom, measure: Measure, severity: Severity) -> ProbableCause:
    """Add the severity, the instances and the calls to a cause."""
    evidence, values = symptom.evidence, symptom.values
    if cause.problem.severity == "error":
        cause.problem = replace(cause.problem, severity=severity)
    if habit := _IF_NORMAL.get(cause.problem.code):
        cause.problem = replace(cause.problem, remedy=f"{cause.problem.remedy}; {habit}")
    outliers_by(evidence, symptom.edge, measure).name_in(cause)
    date_cause(evidence, cause, symptom.edge, symptom.failure)
    cause.calls[call_of(symptom.edge)] = Rates(values.rate, measure(values))
    return cause


def _refused_rate(values: Values) -> float:
    return sum(rate for _, rate in values.client_errors())


def _commonest(responses: Shares) -> Failure:
    return max(responses, key=lambda share: share[1])[0]
