"""Summarize a proxy from its resource and its insight, the status resource that records its xDS streams.

Kuma's status (mesh/overview.py) is "online" even while a proxy rejects its configuration. Here it is "rejecting".
"""

import sys
from collections.abc import Iterator
from typing import Any

from mesh.conditions import Condition
from mesh.documents.json_form import rfc3339
from mesh.kinds.observability.insights import (
    DiscoverySubscription,
    DiscoverySubscriptionStatus,
    DuplicateProxy,
    HostCondition,
    MtlsInsight,
    RejectedResource,
    Version,
)
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.proxies.dataplane_networking import Networking
from mesh.proxies.identity import caller_name
from mesh.proxies.readiness import ClosedPorts, check_results, closed_ports_in, held_roles_in, unready_inbound
from mesh.resource import Resource, ResourceKey
from raftmesh_api.topology import CheckState, ProxyState, UnreadyPort

_NONE = ("", "0")


class ProxySummary(ProxyState, frozen=True, kw_only=True):
    """The API's `ProxyState`, with precise types for the fields that are copied from the proxy's status resource."""

    rejections: tuple[RejectedResource, ...]
    conditions: tuple[HostCondition, ...] = ()
    duplicate: DuplicateProxy | None = None

    @property
    def key(self) -> ResourceKey:
        """The key of the proxy's resource."""
        return ResourceKey(self.type, self.mesh, self.name)

    @property
    def unknown_name(self) -> str:
        """A mesh hostname that its application keeps failing to resolve, or ""."""
        for condition in self.conditions:
            if condition.type == Condition.UNKNOWN_NAME:
                return condition.message
        return ""

    def serves(self, service: str) -> bool:
        """Return whether the proxy is connected and ready for traffic to `service`, which must be one of its own."""
        is_ready = self.status not in ("offline", "unready") and service not in self.unready_services
        return is_ready and self.roles.get(service, True)

    def stands_by(self, role: str) -> bool:
        """Return whether the proxy is ready, and would get the calls of a role if its check passed."""
        has_result = any(check.role == role and check.state == "standby" for check in self.checks)
        return has_result and self.status != "unready"


def summarise(proxy: Resource, insight: Resource | None, own_zone: str) -> ProxySummary:
    """Summarize a proxy's connection state, readiness, versions and certificate.

    Args:
        insight: The proxy's status resource, or None if it has none yet.
        own_zone: The control plane's zone, which is assumed if the proxy names none.
    """
    stream = _current_stream(insight)
    is_connected = bool(stream.connect_time and not stream.disconnect_time)
    rejections = rejections_of(stream.status) if stream.status and is_connected else ()
    version = stream.version or Version()
    certificate = getattr(insight and insight.spec, "mtls", None) or MtlsInsight()
    closed = closed_ports_in(proxy, insight)
    of_kind = _of_dataplane(proxy, closed) if DATAPLANE.owns(proxy) else _of_zone_proxy(proxy)
    if rejections or not is_connected:
        of_kind["status"] = "rejecting" if rejections else "offline"
    if DATAPLANE.owns(proxy):
        held = held_roles_in(proxy, insight) if is_connected else {}
        of_kind["roles"] = {role: held.get(role, False) for role in proxy.spec.roles}
        of_kind["checks"] = tuple(_check_states(proxy, insight, is_connected=is_connected))
    return ProxySummary(
        type=proxy.kind,
        mesh=proxy.mesh,
        name=proxy.name,
        zone=zone_of(proxy, own_zone),
        address=proxy.spec.networking.address if proxy.spec.networking else "",
        since=stream.disconnect_time or stream.connect_time or "",
        version=version.kuma_dp.version if version.kuma_dp else "",
        envoy_version=version.envoy.version if version.envoy else "",
        certificate_issued=certificate.last_certificate_regeneration or "",
        certificate_expires=certificate.certificate_expiration_time or "",
        rejections=rejections,
        conditions=stream.conditions if is_connected else (),
        omitted_sni=stream.omitted_sni if is_connected else None,
        duplicate=stream.duplicate,
        **of_kind,
    )


def _check_states(proxy: Resource, insight: Resource | None, *, is_connected: bool) -> Iterator[CheckState]:
    for check, reported in check_results(proxy, insight):
        role = check.name if check.name in proxy.spec.roles else ""
        if reported is None or not reported.result:
            yield CheckState(check.title, "unknown", "no result yet", role=role)
        elif not is_connected:
            yield CheckState(check.title, "unknown", f"{reported.result} before it went offline", role=role)
        elif reported.passes:
            yield CheckState(check.title, "passing", reported.result, rfc3339(reported.since_ms), role)
        else:
            since = rfc3339(reported.since_ms)
            yield CheckState(check.title, "standby" if role else "failing", reported.result, since, role)


def zone_of(resource: Resource, own_zone: str) -> str:
    """Return the zone in which a proxy or service runs."""
    return getattr(resource.spec, "zone", "") or resource.zone or own_zone


def _current_stream(insight: Resource | None) -> DiscoverySubscription:
    """Return a proxy's newest open xDS stream, or else its newest closed one, or else an empty placeholder."""
    streams = insight.spec.subscriptions if insight is not None else ()
    candidates = [
        stream for stream in streams if stream.connect_time and not stream.disconnect_time
    ] or streams
    return candidates[-1] if candidates else DiscoverySubscription()


def rejections_of(status: DiscoverySubscriptionStatus) -> tuple[RejectedResource, ...]:
    """Return the xDS resources that a proxy currently rejects (NACKs) on a stream.

    A Kuma control plane records only counts of ACKs and NACKs. For its proxies, a resource type is reported if it has
    been rejected and never accepted.
    """
    counted = {"Cluster": status.cds, "Endpoints": status.eds, "Listener": status.lds, "Routes": status.rds}
    return status.rejections or tuple(
        RejectedResource(name, "(all responses)", message="see the control plane's log for Envoy's error")
        for name, counts in counted.items()
        if counts and counts.responses_rejected not in _NONE and counts.responses_acknowledged in _NONE
    )


def _of_zone_proxy(proxy: Resource) -> dict[str, Any]:
    networking = proxy.spec.networking
    return {
        "role": _zone_role(proxy.kind),
        "status": "online",
        "tags": _pairs(proxy.labels),
        "ports": (networking.port,) if networking and networking.port else (),
    }


def _of_dataplane(proxy: Resource, closed: ClosedPorts) -> dict[str, Any]:
    networking, tag_sets, services = proxy.spec.networking, proxy.spec.tag_sets, proxy.spec.services
    if networking is None:
        return {"role": "sidecar", "status": "online", "tags": _pairs(proxy.labels), "caller": proxy.name}
    inbounds = [declared for declared in networking.inbound if declared.state != "Ignored"]
    unready = []
    ready_services = set()
    for inbound in inbounds:
        if (why := unready_inbound(inbound, closed)) is None:
            ready_services.add(inbound.service)
        else:
            unready.append(UnreadyPort(inbound.port, why.reason.value, why.message, inbound.service))
    return {
        "role": _role(networking),
        "status": "online" if not unready else "degraded" if ready_services else "unready",
        "tags": _pairs(proxy.labels, *tag_sets),
        "caller": caller_name(proxy),
        "calls": _destinations(networking),
        "services": services,
        "unready_services": tuple(sorted({entry.service for entry in unready} - ready_services)),
        "ports": tuple(active.port for active in inbounds),
        "unready_ports": tuple(entry.port for entry in unready),
        "unready_reasons": tuple(unready),
    }


def _role(networking: Networking) -> str:
    if networking.listeners and not networking.inbound:
        return _zone_role(networking.listeners[0].type or "ZoneIngress")
    return "sidecar" if networking.gateway is None else "gateway"


def _zone_role(kind: str) -> str:
    return kind.removeprefix("Zone").lower()


def _destinations(networking: Networking) -> tuple[str, ...]:
    names = {
        outbound.backend_ref.name if outbound.backend_ref else outbound.service
        for outbound in networking.outbound
    }
    if redirected := networking.transparent_proxying:
        names.update(redirected.reachable_services)
        if redirected.reachable_backends:
            names.update(ref.name for ref in redirected.reachable_backends.refs)
    return tuple(sorted(names - {""}))


def _pairs(*mappings: Any) -> tuple[str, ...]:
    # The instances of a service have the same tags, and a summary is kept for each.
    pairs = {sys.intern(f"{name}={value}") for mapping in mappings for name, value in mapping.items()}
    return tuple(sorted(pairs))
