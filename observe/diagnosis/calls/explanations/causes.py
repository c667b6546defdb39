"""Find the cause of one kind of failure between two services, and the changes that may have introduced it.

A proxy reports only the reason that it saw, such as "no healthy endpoint". Several causes can lead to the same reason,
and the stored state tells them apart. There is no I/O.
"""

import dataclasses
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from http import HTTPStatus

from msgspec.structs import replace

from mesh.analysis.analyzers.denied_traffic import denies_everything
from mesh.analysis.diagnostic import Diagnostic, diagnostic
from mesh.analysis.proxy_state import stopped_ports
from mesh.documents.codec import DEFAULT_MESH
from mesh.kinds.proxies.pods import is_pod, readable_name
from mesh.kinds.security.revoked_certificates import revoked_certificates
from mesh.kinds.security.revoked_instances import revoked_instances
from mesh.policy.binding import PERMISSION
from mesh.policy.fallbacks import is_fallback_policy
from mesh.policy.matching.proxy import item_of
from mesh.proxies.external_access import has_egress, is_unreachable, may_connect
from mesh.proxies.host_addresses import advertised_names, is_ip
from mesh.proxies.identity import PATH_BY_SERVICE, identity_for, path_template, services_of
from mesh.registry import ROUTE_KINDS
from mesh.resource import DIRECT, DIRECT_FROM, SERVICE_TAG, Resource, ResourceKey
from mesh.wording import some_of
from observe.diagnosis.calls.comparisons.delivery import undelivered, while_connecting
from observe.diagnosis.calls.evidence import (
    ProbableCause,
    Suspects,
    any_of,
    did_you_mean,
    named,
    of_resources,
    of_service,
)
from observe.diagnosis.calls.explanations import destinations, reached_limits
from observe.diagnosis.calls.explanations.latency import overdue
from observe.diagnosis.calls.explanations.missing_ingress import conflicting_address, missing_ingress
from observe.diagnosis.calls.explanations.proxyless import proxyless_closed
from observe.diagnosis.calls.explanations.roles import without_holder
from observe.diagnosis.calls.explanations.tls_causes import bypassed_server, tls_rule, without_mtls
from observe.diagnosis.calls.symptom import ASK_ITS_ZONE, Symptom
from observe.diagnosis.incremental.change_log import of_kinds
from observe.traffic.edges import INBOUND, PASSTHROUGH, UNROUTED
from observe.traffic.failures import CALLER, TIMEOUTS, Reason, describe
from xds.envoy.policies import revocation

_GLOBAL_LIMIT = "MeshGlobalRateLimit"
_NOT_ACCEPTING = "has instances whose application does not accept connections"
HEALTH_CHECK_S = 60.0  # until a new health check has failed often enough
DNS_LOOKUP_S = 60.0  # Envoy keeps the former cluster until the first lookup of a new host name has ended

# The causes that follow from the destination and the failure alone, and so are the same for all callers.
OF_DESTINATION = frozenset({
    "application-unreachable", "application-resets", "application-errors", "grpc-errors", "wrong-protocol",
    "instance-unreachable", "no-healthy-endpoint",
})  # fmt: skip


def cause_of(symptom: Symptom) -> ProbableCause:
    """Return the probable cause of a failure. The caller fills in the affected calls and the start time."""
    if symptom.target.kind == PASSTHROUGH:
        address, since = symptom.failure.address, symptom.values.errors_since
        if cause := destinations.unknown_port(symptom.evidence, symptom.source, address):
            return cause
        if gone := destinations.former_destination(symptom.evidence, symptom.source, address, since):
            return destinations.without_instances(symptom.evidence, gone)
    symptom = while_connecting(symptom) or symptom
    if cause := conflicting_address(symptom) or without_holder(symptom):
        return cause
    cause = proxyless_closed(symptom) or _RULES.get(symptom.failure.reason, _unreachable_outside)(symptom)
    return cause or _unavailable_elsewhere(symptom) or _unexplained(symptom)


def _unavailable_elsewhere(symptom: Symptom) -> ProbableCause | None:
    """Return a cause if the destination is in another zone that reports it as unavailable, or None."""
    # An egress without endpoints just closes the connection, so the caller's proxy cannot report the reason.
    if symptom.is_remote and symptom.service and symptom.service.status in ("offline", "empty"):
        return _no_endpoints(symptom)
    return None


def _unexplained(symptom: Symptom) -> ProbableCause:
    problem = symptom.problem("calls-failing", "is failing calls", of_instance=True)
    if symptom.is_remote:
        problem = replace(problem, message=f"is failing calls in zone {symptom.zone}", remedy=ASK_ITS_ZONE)
    return ProbableCause(problem, any_of(symptom.of_servers, of_routes_to(symptom)), is_inferred=True)


# --- the call found no instance --------------------------------------------------------------------


def _no_endpoints(symptom: Symptom) -> ProbableCause | None:
    service = symptom.service
    if symptom.is_external:
        return (
            _egress_down(symptom)
            or _without_egress(symptom)
            or _all_ejected(symptom)
            or _unresolved_name(symptom)
        )
    if cause := missing_ingress(symptom):
        return cause
    if service is None or (service.status == "empty" and not symptom.is_remote):
        cause = destinations.broken_route(
            symptom.evidence, symptom.source, symptom.target, of_all_requests=False
        )
        if cause is None:
            cause = destinations.without_instances(symptom.evidence, symptom.target)
            cause.suspects = any_of(cause.suspects, of_routes_to(symptom))
        return cause
    instances = symptom.evidence.instances(service)
    if instances and all(stopped_ports(instance, service) for instance in instances):
        # A failing serviceProbe has removed them; otherwise they would be endpoints of last resort.
        return ProbableCause(symptom.problem("application-unreachable", _NOT_ACCEPTING, ""))
    elsewhere = [
        namesake
        for namesake in symptom.evidence.services(service.mesh, service.name)
        if namesake.role == "service"
    ]
    if service.status in ("offline", "empty") or (
        service.role == "multizone" and all(namesake.status in ("offline", "empty") for namesake in elsewhere)
    ):
        where = f" in zone {service.zone}" if symptom.is_remote else ""
        return ProbableCause(symptom.problem("no-healthy-endpoint", f"has no healthy endpoint{where}", ""))
    if symptom.is_remote or service.role == "multizone":
        return _all_ejected(symptom) if service.role == "multizone" else _zone_unreachable(symptom)
    return _empty_subset(symptom) or _all_ejected(symptom)


def of_routes_to(symptom: Symptom) -> Suspects:
    """Return a filter for changes to the caller's routes that mention the destination."""
    of_caller = symptom.evidence.of_policies(ROUTE_KINDS, symptom.callers)
    return of_kinds(
        list(ROUTE_KINDS),
        lambda noted: of_caller(noted) and symptom.target.name in _strings(item_of(noted.versions[-1]).spec),
    )


def _empty_subset(symptom: Symptom) -> ProbableCause | None:
    """Return a cause if the caller's route or outbound selects tags that no ready instance has, or None."""
    evidence, name = symptom.evidence, symptom.target.name
    subsets: list[tuple[Resource, Mapping[str, str]]] = [
        (route, ref["tags"])
        for route, rule in destinations.route_rules(evidence, symptom.source, symptom.target)
        for ref in destinations.backends_of(rule)
        if ref.get("name") == name and ref.get("tags")
    ]
    for caller in symptom.callers[:1]:
        subsets += [
            (caller, outbound.tags)
            for outbound in caller.spec.networking.outbound
            if outbound.service == name
        ]
    serving = [set(proxy.tags) for proxy in evidence.instances(symptom.service) if proxy.serves(name)]
    for author, tags in subsets:
        wanted = sorted(f"{tag}={value}" for tag, value in tags.items() if tag != SERVICE_TAG)
        if wanted and not any(instance_tags.issuperset(wanted) for instance_tags in serving):
            present = sorted(
                {tag for instance_tags in serving for tag in instance_tags if tag.partition("=")[0] in tags}
                - {f"{SERVICE_TAG}={name}"}
            )
            message = f"has no instance with {', '.join(wanted)}, to which {named(author)} sends calls"
            detail = f"its instances have {', '.join(present) or 'no such tag'}"
            suspects = any_of(
                of_resources(author.key), of_service(symptom.target.mesh, name, "left", "updated")
            )
            return ProbableCause(
                symptom.problem("empty-subset", message, detail), suspects, True, covers={author.key}
            )
    return None


def _all_ejected(symptom: Symptom) -> ProbableCause | None:
    """Return a cause if the caller's health checks or outlier detection may have removed all endpoints, or None."""
    for kind, path, code, message in (
        (
            "MeshHealthCheck",
            "",
            "health-checks-failing",
            "has no instance that passes the health check of {}",
        ),
        (
            "MeshCircuitBreaker",
            "outlierDetection",
            "instances-ejected",
            "had all its instances ejected by {}",
        ),
    ):
        if setting := symptom.evidence.setting(kind, path, symptom.source, symptom.target):
            if is_fallback_policy(kind, setting.policy.mesh, setting.policy.display_name):
                continue  # it never leaves a caller without instances
            cause = symptom.by_policy(code, message, setting, kind)
            cause.suspects = any_of(cause.suspects, symptom.of_servers)
            cause.is_configured, cause.is_inferred = False, True
            cause.delay_s = HEALTH_CHECK_S if kind == "MeshHealthCheck" else 0.0
            return cause
    return None


# --- the call did not reach the instance -----------------------------------------------------------


def _connection_failed(symptom: Symptom) -> ProbableCause | None:
    if symptom.failure.via == "ZoneEgress" or symptom.is_external:
        return _egress_down(symptom) or _unreachable_outside(symptom)
    if symptom.crosses_zones:
        return _zone_unreachable(symptom)
    if not symptom.servers:
        return None
    message = "has instances that their callers cannot connect to"
    return ProbableCause(
        symptom.problem("instance-unreachable", message, of_instance=True), symptom.of_servers, False, True
    )


def _zone_unreachable(symptom: Symptom) -> ProbableCause:
    if cause := _egress_down(symptom):
        return cause
    message = f"cannot be reached through the ingress of zone {symptom.zone}"
    ingresses = (found for found in symptom.evidence.view.list("ZoneIngress") if found.zone == symptom.zone)
    if names := sorted({name for ingress in ingresses for name in advertised_names(ingress)}):
        message += f", which advertises the host name {some_of(names)}"
    problem = symptom.problem("zone-unreachable", message)
    return ProbableCause(
        problem, of_kinds(["ZoneIngress"], lambda noted: noted.versions[-1].zone == symptom.zone)
    )


def _egress_down(symptom: Symptom) -> ProbableCause | None:
    """Return a cause if the call must pass through an egress of the caller's zone but reaches none, or None."""
    evidence, failure = symptom.evidence, symptom.failure
    egresses = evidence.zone_proxies("egress", symptom.source.mesh, evidence.zone)
    is_dialled = failure.via == "ZoneEgress" and failure.seen_by == CALLER
    resource = evidence.declaration(symptom.service)
    mesh = evidence.view.get("Mesh", "", symptom.source.mesh)
    is_needed = bool(mesh and mesh.spec.routing and mesh.spec.routing.zone_egress)
    if symptom.is_external:
        labels = DIRECT, DIRECT_FROM + symptom.source.name
        is_needed = bool(resource and all(resource.labels.get(label) != "true" for label in labels))
    is_gone = (
        failure.reason == Reason.NO_ENDPOINTS
        and is_needed
        and all(egress.status == "offline" for egress in egresses)
    )
    if not egresses or not (is_dialled or is_gone):
        return None
    subject = "Zone", "", evidence.zone, evidence.zone
    names = tuple(egress.name for egress in egresses if egress.status == "offline") or (failure.instance,)
    problem = diagnostic(
        "egress-down", subject, "has an egress that cannot be reached", describe(failure), "", names
    )
    return ProbableCause(problem, of_resources(*(egress.key for egress in egresses)), is_configured=True)


def _without_egress(symptom: Symptom) -> ProbableCause | None:
    """Return a cause if the caller may not connect to an external service directly and has no egress, or None."""
    view = symptom.evidence.view
    service = symptom.service
    external = view.get("MeshExternalService", service.mesh, service.resource) if service else None
    if external is None or has_egress(view, external.mesh):
        return None
    if is_unreachable(view, external):
        return _unexplained(symptom)  # the analyzer's problem, which concerns all callers, absorbs this one
    caller = symptom.source.name
    names = {caller, *(name for proxy in symptom.callers for name in services_of(proxy))}
    if may_connect(view, external, names):
        return None
    detail = f'it does not have the label {DIRECT_FROM}{caller}: "true"'
    problem = symptom.problem("no-egress", "has no egress, and not all callers may connect directly", detail)
    return ProbableCause(problem, of_resources(external.key), is_configured=True)


def _endpoints(symptom: Symptom) -> list[tuple[str, int]]:
    resource = symptom.evidence.declaration(symptom.service)
    return [
        (endpoint.address, endpoint.port)
        for endpoint in getattr(resource and resource.spec, "endpoints", None) or ()
    ]


def _unreachable_outside(symptom: Symptom) -> ProbableCause | None:
    if not symptom.is_external:
        return None
    if symptom.failure.reason == Reason.UNKNOWN and symptom.failure.status and not _has_egress_hop(symptom):
        # No other proxy is on the way, so a 502, 503 or 504 is the server's own.
        reason = Reason.APPLICATION_ERROR if symptom.failure.status >= 500 else Reason.GRPC_ERROR
        return cause_of(dataclasses.replace(symptom, failure=symptom.failure._replace(reason=reason)))
    if symptom.target.kind == PASSTHROUGH:
        return ProbableCause(
            symptom.problem("external-unreachable", "cannot reach an address outside the mesh")
        )
    where = ", ".join(f"{address}:{port}" for address, port in _endpoints(symptom)[:3])
    return ProbableCause(
        symptom.problem("external-unreachable", f"cannot be reached at {where}"), symptom.of_servers
    )


def _has_egress_hop(symptom: Symptom) -> bool:
    """Return whether an egress has reported calls to the destination."""
    evidence = symptom.evidence
    passed_on = evidence.once(
        "hops", lambda: {target.addressed() for (_, target), _ in evidence.traffic.hops()}
    )
    return symptom.target.addressed() in passed_on


def _unresolved_name(symptom: Symptom) -> ProbableCause | None:
    names = [
        address
        for address, _ in _endpoints(symptom)
        if not is_ip(address) and not address.startswith("unix:")
    ]
    if symptom.failure.reason != Reason.NAME_NOT_RESOLVED and not names:
        return None
    name = ", ".join(names[:3]) or symptom.failure.address
    verb = "calls" if symptom.target.kind == PASSTHROUGH else "has"
    problem = symptom.problem("name-not-resolved", f"{verb} a host name that does not resolve", name)
    return ProbableCause(problem, symptom.of_servers, delay_s=DNS_LOOKUP_S)


def _no_route(symptom: Symptom) -> ProbableCause:
    evidence = symptom.evidence
    if cause := destinations.broken_route(evidence, symptom.source, symptom.target, of_all_requests=False):
        return cause
    suspects = evidence.of_policies(ROUTE_KINDS, symptom.callers)
    if symptom.target.kind != UNROUTED:
        suspects = of_routes_to(symptom)
    if symptom.failure.reason == Reason.UNKNOWN_DESTINATION:
        message = "has a route to a backend that does not exist"
        return ProbableCause(symptom.problem("route-without-backend", message), suspects, is_configured=True)
    return ProbableCause(symptom.problem("no-route", "receives requests that match no route", ""), suspects)


# --- permissions -----------------------------------------------------------------------------------


def _renamed_caller(symptom: Symptom, policies: Sequence[Resource]) -> str:
    """Return an explanation if a permission names a calling pod by another of its Services than its identity does."""
    view = symptom.evidence.view
    allowed = {
        text.rpartition("/")[2] for policy in policies for text in _strings(item_of(policy).spec.get("rules"))
    }
    for pod in filter(is_pod, symptom.callers):
        identity = identity_for(view, pod)
        if identity is None or path_template(identity) != PATH_BY_SERVICE:
            continue
        own, *others = services_of(pod) or ("",)
        if own not in allowed and (former := sorted(allowed.intersection(others))):
            return (
                f"the caller is allowed as {former[0]}, but the Service {readable_name(own)} has changed its identity; "
                f"delete that Service, and then run raftmesh mesh migrate-identity --from {identity.display_name}"
            )
    return ""


def _denied(symptom: Symptom) -> ProbableCause:
    evidence, mesh = symptom.evidence, symptom.target.mesh
    if evidence.once(("denied", mesh), lambda: denies_everything(mesh, evidence.view)):
        problem = diagnostic("traffic-denied", ("Mesh", mesh, mesh, ""), "denies all requests")
        return ProbableCause(_with_allow_command(problem, symptom))
    if symptom.failure.policy == revocation.POLICY:
        return ProbableCause(symptom.problem("revoked-caller", "is refusing a revoked instance"))
    policies = evidence.policies(PERMISSION, symptom.servers)
    caller = (
        symptom.source.name if symptom.target.kind != INBOUND else symptom.failure.peer.rpartition("/")[2]
    )
    detail, covers = describe(symptom.failure), set[ResourceKey]()
    for policy in () if symptom.failure.policy else policies:
        words = {
            text.rpartition("/")[2]
            for text in _strings(item_of(policy).spec.get("from") or item_of(policy).spec.get("rules"))
        }
        typos = (
            word
            for word in sorted(words)
            if not evidence.services(mesh, word) and did_you_mean(word, [caller])
        )
        if typo := next(typos, ""):
            detail += f"; {named(policy)} names {typo}{did_you_mean(typo, [caller])}"
            covers.add(policy.key)
    # With permissions by tags, Envoy does not say that a revocation was the reason.
    if not symptom.failure.policy and (
        revoked_instances(evidence.view, mesh)
        or any(entry.until_s for entry in revoked_certificates(evidence.view, mesh))
    ):
        detail += "; the caller may also be a revoked instance, which no permission admits"
    suspects = evidence.of_policies([PERMISSION], symptom.servers or symptom.callers)
    if denying := [
        permission.key
        for permission in policies
        if symptom.failure.policy in (permission.name, permission.display_name)
    ]:
        suspects = of_resources(*denying)
    elif renamed := _renamed_caller(symptom, policies):
        # The permissions are as they should be, and have worked.
        return ProbableCause(symptom.problem("permission-denied", "is denying calls", f"{detail}; {renamed}"))
    problem = symptom.problem("permission-denied", "is denying calls", detail)
    return ProbableCause(_with_allow_command(problem, symptom), suspects, True, covers=covers)


def _with_allow_command(problem: Diagnostic, symptom: Symptom) -> Diagnostic:
    """Return a problem whose remedy is the command that allows the denied call, if no permission forbids it."""
    source, mesh = symptom.source, symptom.target.mesh
    if symptom.failure.policy or not symptom.callers or source.mesh != mesh or symptom.is_remote:
        return problem
    caller = readable_name(source.name)
    if not symptom.evidence.zone:  # on Global
        caller += f"@{symptom.callers[0].zone}"
    words = ["raftmesh", "mesh", "allow", caller, "--to", readable_name(symptom.name)]
    command = shlex.join(words if mesh == DEFAULT_MESH else [*words, "--mesh", mesh])
    return replace(problem, remedy=f"if the call is wanted, run `{command}`")


def _strings(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, Mapping | list):
        for item in value.values() if isinstance(value, Mapping) else value:
            yield from _strings(item)


# --- the instance, or a policy, failed the call ----------------------------------------------------


def _of_instance(code: str, message: str) -> Callable[[Symptom], ProbableCause | None]:
    def rule(symptom: Symptom) -> ProbableCause | None:
        if code == "application-unreachable" and symptom.is_external:
            return _unreachable_outside(symptom)
        # Only the destination's proxy knows whether a response was the application's. Its report is yet to come.
        is_unconfirmed = symptom.failure.seen_by == CALLER and code != "wrong-protocol"
        if is_unconfirmed and any(symptom.evidence.reports_reasons(server.key) for server in symptom.servers):
            cause = _unexplained(symptom)
            cause.is_unconfirmed = True
            return cause
        return ProbableCause(symptom.problem(code, message, of_instance=True), symptom.of_servers)

    return rule


def _cancelled(symptom: Symptom) -> ProbableCause:
    return overdue(symptom, "slow-application", "does not respond before its callers give up")


def _without_reason(symptom: Symptom) -> ProbableCause | None:
    # A status shows that the call has arrived.
    return _unreachable_outside(symptom) if symptom.failure.status else _connection_closed(symptom)


def _connection_closed(symptom: Symptom) -> ProbableCause | None:
    # The caller's keepalive closes a connection whose packets are dropped.
    return _unreachable_outside(symptom) or undelivered(symptom)


def _request_rejected(symptom: Symptom) -> ProbableCause:
    verb = "receives" if symptom.target.kind == UNROUTED else "is sent"
    problem = symptom.problem("request-rejected", f"{verb} requests that the mesh cannot forward")
    if symptom.failure.status == HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE:
        remedy = "send fewer or smaller headers, or declare the port as tcp; no policy raises this limit"
        problem = replace(problem, remedy=remedy)
    callers = of_service(symptom.source.mesh, symptom.source.name)
    return ProbableCause(problem, any_of(callers, symptom.of_servers))


def _policy(code: str, message: str, kind: str, path: str = "") -> Callable[[Symptom], ProbableCause]:
    return lambda symptom: symptom.by_policy(code, message, symptom.setting(kind, path), kind)


def _rate_limited(symptom: Symptom) -> ProbableCause:
    """Blame the MeshRateLimit if there is one, or else the MeshGlobalRateLimit. Envoy reports both alike."""
    local, shared = symptom.setting("MeshRateLimit", ""), symptom.setting(_GLOBAL_LIMIT, "http")
    who = (
        "is behind a gateway that "
        if symptom.failure.seen_by == CALLER and any(c.spec.networking.gateway for c in symptom.callers)
        else ""
    )
    return symptom.by_policy(
        "rate-limited", who + "rejects calls over the limit of {}", local or shared, "MeshRateLimit"
    )


def _of_opa(code: str, message: str) -> Callable[[Symptom], ProbableCause]:
    def rule(symptom: Symptom) -> ProbableCause:
        proxies = [
            *symptom.servers,
            *(caller for caller in symptom.callers if caller.spec.networking.gateway),
        ]
        names = " and ".join(map(named, symptom.evidence.policies("MeshOPA", proxies)[:3])) or "a MeshOPA"
        suspects = symptom.evidence.of_policies(["MeshOPA"], proxies)
        return ProbableCause(symptom.problem(code, message.format(names)), suspects, is_configured=True)

    return rule


def _passthrough_blocked(symptom: Symptom) -> ProbableCause:
    policies = symptom.evidence.policies("MeshPassthrough", symptom.callers)
    message = f"calls addresses outside the mesh that {named(policies[0]) if policies else 'the Mesh'} does not allow"
    suspects = symptom.evidence.of_policies(["MeshPassthrough"], symptom.callers)
    suspects = any_of(
        suspects, of_resources(ResourceKey("Mesh", "", "" if policies else symptom.source.mesh))
    )
    return ProbableCause(symptom.problem("passthrough-blocked", message), suspects, is_configured=True)


def _not_loaded(symptom: Symptom) -> ProbableCause:
    message = "calls mesh addresses for which its proxies cannot load a destination on demand"
    return ProbableCause(symptom.problem("destination-not-loaded", message))


_UNREACHABLE = _of_instance("application-unreachable", _NOT_ACCEPTING)
_UNTRUSTED = tls_rule("certificate-rejected", "cannot be called, because a certificate is rejected")
_MISMATCH = tls_rule("tls-mismatch", "cannot be called, because the two ends do not agree on TLS")
_TOKENS_REFUSED = _policy("tokens-refused", "refuses requests that {} does not allow", "MeshJWT")
_RULES: Mapping[str, Callable[[Symptom], ProbableCause | None]] = {
    Reason.NO_ENDPOINTS: _no_endpoints,
    Reason.NO_ROUTE: _no_route,
    Reason.UNKNOWN_DESTINATION: _no_route,
    Reason.NAME_NOT_RESOLVED: _unresolved_name,
    Reason.PASSTHROUGH_BLOCKED: _passthrough_blocked,
    Reason.NOT_LOADED: _not_loaded,
    Reason.REQUEST_REJECTED: _request_rejected,
    Reason.CIRCUIT_OPEN: reached_limits.circuit_open,
    **dict.fromkeys(TIMEOUTS, reached_limits.timed_out),
    Reason.CANCELLED: _cancelled,
    Reason.CONNECTION_CLOSED: _connection_closed,
    Reason.UNKNOWN: _without_reason,
    Reason.CONNECTION_REFUSED: _connection_failed,
    Reason.CONNECTION_FAILED: _connection_failed,
    Reason.PROTOCOL_ERROR: _of_instance(
        "wrong-protocol", "does not speak the protocol that is declared for it"
    ),
    Reason.CALLER_NOT_TRUSTED: _UNTRUSTED,
    Reason.SERVER_NOT_TRUSTED: _UNTRUSTED,
    Reason.WRONG_IDENTITY: _UNTRUSTED,
    Reason.CERTIFICATE_EXPIRED: _UNTRUSTED,
    Reason.CALLER_WITHOUT_MTLS: without_mtls,
    Reason.SERVER_WITHOUT_TLS: lambda symptom: bypassed_server(symptom) or _MISMATCH(symptom),
    Reason.TLS_FAILED: _MISMATCH,
    Reason.DENIED: _denied,
    Reason.TOKEN_REJECTED: _TOKENS_REFUSED,
    Reason.TOKEN_MISMATCH: _TOKENS_REFUSED,
    Reason.UNKNOWN_SIGNING_KEY: _policy(
        "unknown-signing-key", "refuses tokens whose signing key {} does not know", "MeshJWT"
    ),
    Reason.TOKEN_DENIED: _TOKENS_REFUSED,
    Reason.KEYS_UNAVAILABLE: _policy(
        "keys-unavailable", "cannot verify the tokens that {} requires", "MeshJWT"
    ),
    Reason.RATE_LIMITED: _rate_limited,
    Reason.RATE_LIMITER_FAILED: _policy(
        "rate-limiter-failed", "rejects calls, because the service of {} fails", _GLOBAL_LIMIT, "backend"
    ),
    Reason.OPA_DENIED: _of_opa("opa-denied", "has calls denied by {}"),
    Reason.OPA_FAILED: _of_opa("opa-failed", "denies calls, because OPA makes no decision for {}"),
    Reason.FAULT_INJECTED: _policy("fault-injected", "has calls aborted by {}", "MeshFaultInjection"),
    Reason.APPLICATION_REFUSED: _UNREACHABLE,
    Reason.APPLICATION_UNREACHABLE: _UNREACHABLE,
    Reason.APPLICATION_CLOSED: _of_instance("application-resets", "closes connections without a response"),
    Reason.APPLICATION_ERROR: _of_instance("application-errors", "responds with server errors"),
    Reason.GRPC_ERROR: _of_instance("grpc-errors", "responds with gRPC errors"),
}
