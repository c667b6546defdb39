"""Turn the analyzers' diagnostics into causes, and find missing traffic reports."""

import contextlib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from functools import partial

from msgspec.structs import replace

from mesh.analysis.diagnostic import Diagnostic, diagnostic
from mesh.analysis.proxies import ProxySummary
from mesh.kinds.proxies.pods import name_in_zone
from mesh.kinds.services.meshservice import is_generated
from mesh.proxies.readiness import Reason, has_deregistered
from mesh.registry import POLICY_KINDS
from mesh.resource import CANARY, Resource, ResourceKey, is_proxyless
from observe.diagnosis.calls.comparisons.siblings import with_detail
from observe.diagnosis.calls.effects import DOWN
from observe.diagnosis.calls.evidence import (
    Call,
    Evidence,
    ProbableCause,
    Rates,
    Suspects,
    any_of,
    nothing,
    of_resources,
    of_service,
    service_name,
)
from observe.diagnosis.calls.rules.handshakes import of_invalid_certificate
from observe.diagnosis.incremental.change_log import IndexedSuspects, of_kinds
from observe.traffic.counting.collector import default_interval_s
from observe.traffic.coverage import format_names
from observe.traffic.edges import Values
from observe.traffic.limits import REPORT_LATE_S

# A new proxy has no users yet, and gets this long for its first report; in a large zone, until that is overdue.
FIRST_REPORT_S = 30.0
START_S = 60.0  # for an Envoy to accept its listeners
# For this long after a graceful and an abrupt disconnect, respectively, a proxy is a problem only if calls fail.
STOPPED_S, MOVE_S = 30.0, 3.0
REJECTION_S = 120.0  # from a change until the log shows that Envoy rejects it
_CUT_OFF = "is cut off from the control plane"
_RECONNECT = "check that its host reaches the replicas' data-plane port, by default 5678"


def probable_causes(evidence: Evidence, problems: Iterable[Diagnostic]) -> Iterator[ProbableCause]:
    """Yield the problems in the stored state as causes, with their service, instances and possibly related changes."""
    for problem in problems:
        key = ResourceKey(problem.type, "" if problem.type == "Mesh" else problem.mesh, problem.name)
        suspects: Suspects = of_resources(key) if problem.type in POLICY_KINDS else nothing
        if (proxy := evidence.topology.proxies.get(key)) is not None:
            service = next(iter(evidence.services_of(key)), "")
            since = proxy.since if problem.code == "proxy-offline" else ""
            problem = replace(
                problem, service=service, instances=(name_in_zone(evidence.resource(proxy)),), since=since
            )
            suspects = _of_proxy(evidence, problem.code, proxy)
            if problem.code == "proxy-offline":
                problem = _if_cut_off(evidence, problem, [proxy])
            if problem.code == "opa-absent":
                suspects = evidence.of_policies(["MeshOPA"], [evidence.resource(proxy)])
        elif problem.type in ("Service", "MeshExternalService"):
            resource = evidence.view.get(*key) if problem.type != "Service" else None
            problem = replace(problem, service=resource.display_name if resource else problem.name)
        if proxy is None and problem.code in ("certificate-expired", "certificate-not-yet-valid"):
            suspects = of_invalid_certificate(evidence.view.get(*key), problem.since)
        if problem.code == "no-proxies" and evidence.zone not in ("", problem.zone):
            continue  # its own zone reports it; here it matters only if it is called
        if problem.code == "no-proxies" and _is_retired(evidence, problem):
            continue
        if problem.code == "no-healthy-endpoint":
            yield _without_endpoints(evidence, problem)
        elif problem.code == "application-unreachable":
            yield _of_stopped_applications(evidence, problem)
        elif problem.code in ("traffic-denied", "zone-not-trusted"):
            yield _of_mesh(evidence, problem)
        elif problem.code in DOWN and proxy is not None and _has_just_left(evidence, proxy):
            yield ProbableCause(
                replace(problem, severity="error"), suspects, is_configured=True
            )  # if calls fail
        else:
            is_counted = problem.code == "no-egress" and _may_be_for_other_zones(evidence, problem)
            yield ProbableCause(problem, suspects, is_configured=True, is_counted=is_counted)
    yield from _ingresses_down(evidence)
    yield from _not_starting(evidence)
    yield from _unknown_names(evidence)


def _is_named_by_outbound(evidence: Evidence, mesh: str, service: str) -> bool:
    proxies = evidence.topology.proxies.values()
    wanted = evidence.once(
        "wanted", lambda: {(proxy.mesh, name) for proxy in proxies for name in proxy.calls}
    )
    return (mesh, service) in wanted


def _may_be_for_other_zones(evidence: Evidence, problem: Diagnostic) -> bool:
    """Return whether a problem's external service came from Global, and no outbound in this zone refers to it."""
    resource = evidence.view.get(problem.type, problem.mesh, problem.name)
    is_copy = bool(evidence.zone) and resource is not None and resource.origin == "global"
    return is_copy and not _is_named_by_outbound(evidence, problem.mesh, problem.service)


def _is_retired(evidence: Evidence, problem: Diagnostic) -> bool:
    """Return whether a problem's MeshService awaits deletion or is left from a canary, and no outbound names it."""
    resources = map(evidence.declaration, evidence.services_in(problem.mesh, problem.name, problem.zone))
    # The outbound is probably for a MeshMultiZoneService of the same name, if there is one.
    is_multizone = any(
        service.role == "multizone" for service in evidence.services(problem.mesh, problem.name)
    )
    is_wanted = not is_multizone and _is_named_by_outbound(evidence, problem.mesh, problem.name)
    return not is_wanted and any(resource is not None and _is_leftover(resource) for resource in resources)


def _is_leftover(service: Resource) -> bool:
    """Return whether a MeshService was created automatically, by the service generator or for a canary."""
    # The label of its grace period comes a moment later, and does not reach Global.
    return is_generated(service.labels) or CANARY in service.labels


def _not_starting(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each proxy whose Envoy is still initializing START_S after it connected."""
    starting = [
        key
        for key, (_, insight) in evidence.topology.sources.items()
        if insight is not None
        and insight.spec.subscriptions
        and insight.spec.subscriptions[-1].state == "starting"
    ]
    for key in sorted(starting):
        proxy = evidence.topology.proxies[key]
        resource = evidence.resource(proxy)
        if proxy.status in ("offline", "rejecting"):
            continue
        if is_proxyless(resource.labels) and not proxy.ports:
            continue  # gRPC asks for its first listener when the application dials a name
        if 0 < since_s(proxy) < evidence.traffic.now + evidence.age_s - START_S:
            message = "has not accepted its listeners since it connected"
            service = next(iter(evidence.services_of(key)), "")
            problem = diagnostic(
                "proxy-not-starting", (*key, proxy.zone), message, "", service, (name_in_zone(resource),)
            )
            yield ProbableCause(replace(problem, since=proxy.since), is_counted=False)


def _unknown_names(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each proxy whose application keeps looking up a mesh host name that does not resolve."""
    for proxy in (
        candidate
        for candidate in evidence.topology.proxies.values()
        if candidate.unknown_name and candidate.caller
    ):
        wanted = proxy.unknown_name.partition(".")[0]
        hint = (
            "; check its spelling, and the caller's reachableBackends"
            if evidence.services(proxy.mesh, wanted)
            else evidence.once(
                ("like", proxy.mesh, wanted), partial(evidence.did_you_mean, proxy.mesh, wanted)
            )
        )
        problem = diagnostic(
            "name-not-resolved",
            ("Service", proxy.mesh, proxy.caller, proxy.zone),
            "looks up a mesh DNS name that does not exist",
            proxy.unknown_name + hint,
            proxy.caller,
            (name_in_zone(evidence.resource(proxy)),),
        )
        # The host name of a Kubernetes Service begins with NAME.NAMESPACE.
        names = (wanted, ".".join(proxy.unknown_name.split(".")[:2]))
        suspects = any_of(*(of_service(proxy.mesh, name, "left", "deleted") for name in names))
        cause = ProbableCause(problem, suspects, True, is_counted=False)
        cause.calls[Call(proxy.caller, proxy.mesh, wanted, proxy.mesh)] = Rates()
        yield cause


def _of_proxy(evidence: Evidence, code: str, proxy: ProxySummary) -> Suspects:
    resource = evidence.resource(proxy)
    if code != "configuration-rejected":
        return _of_down(evidence, [proxy]) if code in DOWN else nothing
    # Envoy rejects what it was sent last. Its own reaction, that it takes no traffic, is no cause.
    policies = evidence.of_policies(POLICY_KINDS, [resource] if resource.kind == "Dataplane" else [])
    fits = any_of(policies, lambda noted: noted.key == resource.key and noted.change.action != "left")
    began_s = evidence.rejecting_since.get(resource.key, 0.0)
    return lambda noted: began_s - REJECTION_S <= noted.time_s <= began_s and fits(noted)


def _of_down(evidence: Evidence, proxies: Sequence[ProxySummary]) -> Suspects:
    """Return a filter for the changes that may have taken these proxies out of service."""
    has_left = {proxy.key: proxy.status == "offline" and proxy.since for proxy in proxies}
    # A proxy's joining cannot explain why it has disconnected.
    return IndexedSuspects(
        list(has_left),
        lambda noted: noted.key in has_left and not (has_left[noted.key] and noted.change.action == "joined"),
    )


def _without_endpoints(evidence: Evidence, problem: Diagnostic) -> ProbableCause:
    service = next(iter(evidence.services_in(problem.mesh, problem.name, problem.zone)), None)
    instances = evidence.instances(service)
    names = {instance.name: name_in_zone(evidence.resource(instance)) for instance in instances}
    states = {
        "disconnected": [names[instance.name] for instance in instances if instance.status == "offline"],
    }
    for proxy in instances:
        if proxy.status != "offline":
            reasons = [port.message for port in proxy.unready_reasons if port.reason != Reason.UNHEALTHY]
            states.setdefault(reasons[0] if reasons else "not ready", []).append(names[proxy.name])
    detail = "; ".join(f"{state}: {format_names(affected)}" for state, affected in states.items() if affected)
    # The problem of a role already has the last result of each instance.
    problem = replace(problem, detail=problem.detail or detail, instances=tuple(sorted(names.values())))
    problem = _if_cut_off(evidence, problem, instances)
    # A connected instance did not lose a role because it joined.
    is_role = service is not None and bool(service.held_role)
    suspects = any_of(
        _of_down(evidence, [proxy for proxy in instances if proxy.status == "offline" or not is_role]),
        of_service(problem.mesh, problem.name, "left"),
    )
    is_changing = bool(instances) and all(
        _has_just_left(evidence, proxy) or _is_starting(proxy) for proxy in instances
    )
    return ProbableCause(problem, suspects, is_configured=True, is_counted=is_changing)


def _is_starting(proxy: ProxySummary) -> bool:
    starting = (Reason.PROXY_STARTING, Reason.REDIRECTION_PENDING)
    return proxy.status == "unready" and all(port.reason in starting for port in proxy.unready_reasons)


def _of_stopped_applications(evidence: Evidence, problem: Diagnostic) -> ProbableCause:
    proxies = [
        evidence.topology.proxies[ResourceKey("Dataplane", problem.mesh, name)] for name in problem.instances
    ]
    names = tuple(name_in_zone(evidence.resource(proxy)) for proxy in proxies)
    # An application that has listened before did not stop because its proxy joined.
    new = [proxy for proxy in proxies if proxy.unready_reasons[0].reason == Reason.APPLICATION_NOT_STARTED]
    return ProbableCause(replace(problem, instances=names), _of_down(evidence, new), is_counted=False)


def _if_cut_off(evidence: Evidence, problem: Diagnostic, proxies: Sequence[ProxySummary]) -> Diagnostic:
    """Add to a problem that its proxies may still be running, if all disconnected without deregistering."""
    insights = [evidence.topology.sources[proxy.key][1] for proxy in proxies]
    is_lost = all(proxy.status == "offline" and proxy.since for proxy in proxies)
    if not proxies or not is_lost or any(insight and has_deregistered(insight) for insight in insights):
        return problem
    if problem.type == "Service" and _has_traffic(evidence, problem, proxies):
        problem = replace(problem, severity="warning", message=_CUT_OFF, remedy=_RECONNECT)
        return with_detail(
            problem, "its calls continue, with the last endpoints and policies that it received"
        )
    problem = with_detail(
        problem, "a proxy that has only lost the control plane keeps running with outdated endpoints"
    )
    return replace(problem, remedy=f"{problem.remedy}; if it is running, {_RECONNECT}")


def _has_traffic(evidence: Evidence, problem: Diagnostic, proxies: Sequence[ProxySummary]) -> bool:
    """Return whether other proxies count successful calls from or to a service, well after it has disconnected."""
    if evidence.traffic.now - max(map(since_s, proxies)) < evidence.window_s + evidence.lag_s:
        return False

    def succeeding() -> set[tuple[str, str, str]]:
        names = set()
        for (_, target), values in evidence.traffic.calls():
            if _mostly_succeeds(values):
                names.add((target.mesh, service_name(target), target.zone))
        for (_, target), values in evidence.traffic.inbounds():
            for identity, share in () if values.duration_s else values.callers.items():
                if _mostly_succeeds(share):
                    names.add((target.mesh, identity.rpartition("/")[2], ""))
        return names

    names = evidence.once("succeeding", succeeding)
    if (problem.mesh, problem.name, problem.zone) in names:
        return True
    # Calls without a zone may be those of a namesake that has taken over.
    zones = {service.zone for service in evidence.services(problem.mesh, problem.name)}
    return zones <= {"", problem.zone} and (problem.mesh, problem.name, "") in names


def _mostly_succeeds(values: Values) -> bool:
    return not values.duration_s and values.rate > 2 * (values.error_rate + values.unanswered_rate())


def _has_just_left(evidence: Evidence, proxy: ProxySummary) -> bool:
    """Return whether a sidecar is draining, has just stopped gracefully, or may be reconnecting to another replica."""
    insight = evidence.topology.sources[proxy.key][1]
    if proxy.role != "sidecar" or insight is None:
        return False
    if proxy.status != "offline":
        return has_deregistered(insight)  # it drains
    if any(stream.silent for stream in insight.spec.subscriptions[-1:]):
        return False
    age_s = evidence.traffic.now + evidence.age_s - since_s(proxy)
    return abs(age_s) < (STOPPED_S if has_deregistered(insight) else MOVE_S)


def since_s(proxy: ProxySummary) -> float:
    """Return the Unix time at which a proxy last connected or disconnected, or 0 if it is unknown."""
    with contextlib.suppress(ValueError):  # the insights of other zones are not validated
        return datetime.fromisoformat(proxy.since).timestamp()
    return 0.0


def _of_mesh(evidence: Evidence, problem: Diagnostic) -> ProbableCause:
    mesh = problem.mesh
    kinds = ("MeshTrafficPermission",) if problem.code == "traffic-denied" else ("MeshTrust", "MeshIdentity")
    is_used = any(
        key.mesh == mesh and proxy.status != "offline" for key, proxy in evidence.topology.proxies.items()
    )
    suspects = any_of(
        of_resources(ResourceKey("Mesh", "", mesh)),
        of_kinds(kinds, lambda noted: noted.change.mesh == mesh),
    )
    return ProbableCause(
        problem if is_used else replace(problem, severity="warning"), suspects, True, is_counted=False
    )


def _ingresses_down(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each zone in which all shared ingresses, or all ingresses of one mesh, are down.

    A frozen ingress stays connected for most of a minute. It counts as down once its reports stop, if calls fail.
    """
    ingresses: dict[tuple[str, str], list[ProxySummary]] = defaultdict(list)
    for proxy in evidence.topology.proxies.values():
        if proxy.role == "ingress":
            ingresses[proxy.zone, proxy.mesh].append(proxy)
    for (zone, mesh), proxies in ingresses.items():
        connected = [ingress for ingress in proxies if ingress.status != "offline"]
        if all(_has_ceased(evidence, ingress) for ingress in connected) and any(
            ingress.since for ingress in proxies
        ):
            resources = [evidence.resource(ingress) for ingress in proxies]
            lack = "ingress that responds" if connected else "connected ingress"
            message = f"has no {lack}, so other zones cannot call its services"
            names = tuple(name_in_zone(resource) for resource in resources)
            problem = diagnostic("ingress-down", ("Zone", mesh, zone, zone), message, "", "", names)
            yield ProbableCause(
                problem,
                nothing if connected else _of_down(evidence, proxies),
                True,
                is_counted=bool(connected),
            )


def _has_ceased(evidence: Evidence, proxy: ProxySummary) -> bool:
    """Return whether a proxy has reported its traffic since it connected, but its next report is overdue."""
    heard = evidence.traffic.reporting.get(proxy.key)
    return heard is not None and since_s(proxy) < heard.heard_at and heard.due < evidence.traffic.now


# --- silence ---------------------------------------------------------------------------------------


def silence(evidence: Evidence) -> Iterator[Diagnostic]:
    """Report blind spots: connected proxies, and on Global whole zones, with missing or partial traffic reports."""
    traffic = evidence.traffic
    used = {known.zone for known in evidence.topology.proxies.values() if known.status != "offline"}
    for zone in sorted(used & traffic.unknown_zones.keys()):
        message, remedy = "does not report its traffic to Global", "check the calls in that zone itself"
        problem = diagnostic(
            "traffic-unknown", ("Zone", "", zone, zone), message, traffic.unknown_zones[zone]
        )
        yield replace(problem, remedy=remedy)
    unseen: dict[tuple[str, str, str], list[str]] = defaultdict(list)
    for key in evidence.topology.proxies.keys() - traffic.fully_reporting:
        proxy = evidence.topology.proxies[key]
        resource = evidence.resource(proxy)
        is_watched = proxy.role in ("sidecar", "gateway") or _has_ceased(evidence, proxy)
        if proxy.status == "offline" or not is_watched:
            continue
        # gRPC only reports the calls that it makes, and no remedy changes that.
        if proxy.zone in traffic.unknown_zones or is_proxyless(resource.labels):
            continue
        if traffic.is_silent(key):
            why = "" if _is_new(evidence, key) else "that do not report their traffic"
        elif not traffic.reporting[key].detailed:
            why = "that only send load reports, which omit most failures"
        else:
            is_capped = traffic.reporting[key].capped_at > traffic.now - evidence.window_s
            why = "that exceed the limit on distinct calls in traffic reports" if is_capped else ""
        if why:
            unseen[key.mesh, proxy.zone, why].append(name_in_zone(resource))
    for (mesh, zone, why), names in sorted(unseen.items()):
        message, detail = f"has proxies {why}: {format_names(names)}", "; ".join(traffic.warnings[:3])
        subject = ("Mesh", mesh, mesh, zone) if mesh else ("Zone", "", zone, zone)
        yield diagnostic("traffic-unknown", subject, message, detail, "", tuple(sorted(names)))


def _is_new(evidence: Evidence, key: ResourceKey) -> bool:
    """Return whether a proxy has just been created or gracefully restarted, and has not reported traffic yet."""
    resource, insight = evidence.topology.sources[key]
    started_s, known = resource.created_ms / 1000, evidence.traffic.reporting.get(key)
    before = insight.spec.subscriptions[-2:-1] if insight is not None else ()
    if any(stream.state in ("draining", "goodbye") for stream in before):
        started_s = since_s(evidence.topology.proxies[key])
    first_s = max(FIRST_REPORT_S, default_interval_s(len(evidence.topology.proxies)) + REPORT_LATE_S)
    return evidence.traffic.now - started_s < first_s and (known is None or known.heard_at < started_s)
