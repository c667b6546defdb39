"""The causes of calls that reach a timeout or a circuit breaker: the proxy, the policy and its field. Pure."""

from collections import defaultdict
from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from mesh.admission.defaults import NO_LIMIT, is_initial_timeout
from mesh.admission.kuma_defaults import IMPLICIT_REQUEST_TIMEOUT
from mesh.formats.durations import parse_s
from mesh.policy.matching.proxy import item_of
from mesh.policy.merging.outbound import outbound_entries
from mesh.resource import Resource
from observe.diagnosis.calls.evidence import ProbableCause, Setting, named, of_resources
from observe.diagnosis.calls.explanations.latency import overdue
from observe.diagnosis.calls.symptom import Symptom
from observe.traffic.failures import CALLER, DESTINATION, Reason, is_cut

# A timeout that was set at most this long before calls began to exceed it is at fault, unless they were faster since.
RECENT_POLICY_S = 300.0

_BREAKER = "MeshCircuitBreaker"
_TCP_LIMITS = ("maxConnections",)
_HTTP_LIMITS = ("maxRequests", "maxPendingRequests", "maxConnections")
_REQUEST_TIMEOUT = "http.requestTimeout"
_TIMEOUT_FIELDS: Mapping[str, str] = {
    Reason.TIMEOUT: _REQUEST_TIMEOUT,
    Reason.STREAM_IDLE: "http.streamIdleTimeout",
    Reason.STREAM_TOO_LONG: "http.maxStreamDuration",
}


class _Limit(NamedTuple):
    """A field of a policy, and its value."""

    field: str
    setting: Setting


def _proxy(symptom: Symptom) -> str:
    """Name the proxy that has enforced the limit."""
    if symptom.failure.seen_by == CALLER:
        return "the caller's proxy"
    if symptom.failure.seen_by == DESTINATION:
        return "the server's proxy"
    return "the egress" if symptom.is_external else "a zone proxy"


def _location(symptom: Symptom, kind: str, policy: Resource | None) -> str:
    """Name the list of a policy that configures this proxy, such as "`to` of MeshTimeout slow"."""
    section = "to"
    if symptom.is_inbound_setting(kind):
        section = "from" if policy is not None and policy.spec.from_ else "rules"
    return f"`{section}` of {named(policy) if policy else f'a {kind}'}"


# --- circuit breakers ------------------------------------------------------------------------------


def circuit_open(symptom: Symptom) -> ProbableCause:
    """Return the cause of a circuit breaker overflow. It names all possible limits, as Envoy does not log which."""
    names = _TCP_LIMITS if symptom.target.protocol == "tcp" else _HTTP_LIMITS
    limits = []
    for name in names:
        field = f"connectionLimits.{name}"
        setting = symptom.enforced_setting(_BREAKER, field)
        if setting is not None and setting.value < NO_LIMIT:
            limits.append(_Limit(field, setting))
    limits.sort(key=lambda limit: limit.setting.value)

    by_location = defaultdict(list)
    for field, (value, policy) in limits:
        by_location[_location(symptom, _BREAKER, policy)].append(f"{field} (now {value})")
    if not limits:
        by_location[_location(symptom, _BREAKER, None)] = [f"connectionLimits.{name}" for name in names]
    changes = " and ".join(f"{', '.join(fields)} in {location}" for location, fields in by_location.items())

    message = f"gets more calls at once than {{}} allows at {_proxy(symptom)}"
    lowest = limits[0].setting if limits else None
    cause = symptom.by_policy("circuit-breaker-open", message, lowest, _BREAKER)
    cause.problem = replace(cause.problem, remedy=f"raise {changes}")
    return cause


# --- timeouts --------------------------------------------------------------------------------------


def timed_out(symptom: Symptom) -> ProbableCause:
    """Return the cause of calls that a timeout has ended, before or during their response."""
    limit = min(_timeouts(symptom), key=lambda limit: parse_s(limit.setting.value), default=None)
    timeout = f"{_describe_timeout(symptom, limit)} at {_proxy(symptom)}"
    remedy = _timeout_remedy(symptom, limit)
    if is_cut(symptom.failure):
        setting = limit.setting if limit else None
        cause = symptom.by_policy("response-cut", f"has responses cut by {timeout}", setting, "MeshTimeout")
        cause.problem = replace(cause.problem, remedy=f"{remedy}; 0s means no limit")
        return cause
    if limit is not None and _is_too_short(symptom, limit.setting):
        problem = symptom.problem("timeout-too-short", f"needs longer than {timeout}", "")
        suspects = of_resources(limit.setting.policy.key)
        return ProbableCause(replace(problem, remedy=remedy), suspects, is_configured=True)
    cause = overdue(symptom, "slow-application", f"does not respond within {timeout}")
    if cause.problem.code == "slow-application":
        cause.problem = replace(cause.problem, remedy=f"{cause.problem.remedy}; to wait longer, {remedy}")
    return cause


def _timeouts(symptom: Symptom) -> list[_Limit]:
    """Return the timeouts of policies that can have ended the call."""
    failure = symptom.failure
    field = _TIMEOUT_FIELDS[failure.reason]
    timeout = symptom.enforced_setting("MeshTimeout", field)
    limits = [_Limit(field, timeout)] if timeout else []
    # Only the caller's proxy has a per-try timeout, which ends with the response headers.
    if failure.reason == Reason.TIMEOUT and failure.seen_by == CALLER and not is_cut(failure):
        field = "grpc.perTryTimeout" if failure.grpc_status else "http.perTryTimeout"
        per_try = symptom.enforced_setting("MeshRetry", field)
        if per_try is not None and not _is_superseded(per_try, timeout):
            limits.append(_Limit(field, per_try))
    return [limit for limit in limits if parse_s(limit.setting.value)]


def _is_superseded(per_try: Setting, request_timeout: Setting | None) -> bool:
    if request_timeout is None:
        return parse_s(per_try.value) > parse_s(IMPLICIT_REQUEST_TIMEOUT)
    # The initial per-try timeout yields to a user's request timeout.
    return _is_initial(per_try) and not _is_initial(request_timeout)


def _is_initial(setting: Setting) -> bool:
    policy = setting.policy
    return is_initial_timeout(policy.kind, policy.mesh, policy.display_name, setting.value)


def _describe_timeout(symptom: Symptom, limit: _Limit | None) -> str:
    if limit is not None:
        return f"the timeout of {limit.setting.value} of {named(limit.setting.policy)}"
    is_callers = symptom.failure.reason == Reason.TIMEOUT and symptom.failure.seen_by == CALLER
    if is_callers and symptom.enforced_setting("MeshTimeout", _REQUEST_TIMEOUT) is None:
        return f"the implicit timeout of {IMPLICIT_REQUEST_TIMEOUT}"
    return "a timeout"


def _timeout_remedy(symptom: Symptom, limit: _Limit | None) -> str:
    field = _TIMEOUT_FIELDS[symptom.failure.reason]
    if limit is None or _is_initial(limit.setting):
        remedy = f"set {field} in {_location(symptom, 'MeshTimeout', None)}"
    else:
        policy = limit.setting.policy
        remedy = f"raise {limit.field} in {_location(symptom, policy.kind, policy)}"
    # The counts do not tell which route a call has taken.
    if symptom.failure.seen_by == CALLER and (of_route := _route_timeout(symptom, field)):
        remedy += f" (on its route, {named(of_route)} applies instead)"
    return remedy


def _route_timeout(symptom: Symptom, field: str) -> Resource | None:
    """Return a MeshTimeout of the caller that sets a field for a MeshHTTPRoute."""
    for policy in symptom.evidence.policies("MeshTimeout", symptom.callers):
        for entry in outbound_entries([item_of(policy)]):
            is_for_route = "MeshHTTPRoute" in (entry.top["kind"], entry.target["kind"])
            if is_for_route and field.removeprefix("http.") in entry.config.get("http", {}):
                return policy
    return None


def _is_too_short(symptom: Symptom, setting: Setting) -> bool:
    """Return whether the timeout is at fault, rather than an application that has become slow."""
    if _is_initial(setting):
        return False  # it is only as new as its mesh
    limit_s = parse_s(setting.value)
    age_s = symptom.values.errors_since - setting.policy.modified_ms / 1000
    usual = symptom.evidence.usual.get(symptom.edge)
    was_faster = usual is not None and (usual.percentile_ms(0.1) or limit_s * 1000) < limit_s * 500
    is_new = age_s < symptom.evidence.lag_s or (age_s < RECENT_POLICY_S and not was_faster)
    return is_new or (limit_s < 1 and not was_faster)
