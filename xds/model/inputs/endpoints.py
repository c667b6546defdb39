"""Select the endpoints of services, and encode each as a frame from which EDS assignments are concatenated.

Frames are derived per Dataplane and selector. So if one of ten thousand proxies changes, one frame is encoded again,
and the others are only concatenated.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from mesh.indexes import inbound_addresses
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.proxies.pods import OWNER, POD_UID, SERVICE_NAME, is_of_service
from mesh.kinds.security.revoked_instances import instance_of, revoked_instances
from mesh.kinds.services.meshservice import MESH_MULTI_ZONE_SERVICE, MESH_SERVICE, is_generated
from mesh.proxies.coverage import has_issuing_identity, has_mesh_ca
from mesh.proxies.identity import services_of
from mesh.proxies.unreachable import is_unreachable
from mesh.reader import Reader
from mesh.records.version_splits import Subset
from mesh.resource import (
    DISPLAY_NAME,
    ENV,
    K8S_NAMESPACE,
    SERVICE_TAG,
    SYNC_LABELS,
    ZONE_TAG,
    selectable_labels,
)
from mesh.work import spend
from xds.encode import endpoint_rest, merged_frame, socket_endpoint_frame
from xds.engine import Context, derivation
from xds.model.inputs.dataplanes import (
    DataplaneFacts,
    InboundFacts,
    closed_ports,
    dataplane_facts,
    held_roles,
)
from xds.model.inputs.facts import Pairs, destination, pairs


@dataclass(frozen=True, slots=True)
class Selector:
    """Selects the inbounds of Dataplanes that serve a port.

    Attributes:
        tags: The tags that the inbound must have.
        labels: The labels that the Dataplane must have.
        name: The Dataplane's name, if only one is selected.
        target: The inbound's port or name; None for all.
        weight: The load-balancing weight of each endpoint.
        service: The name of the Kubernetes Service that the selector represents.
        protocol: The protocol that the inbound must speak; "" for any.
        standby: Whether to select only the instances that offer the role in `tags`, but do not hold it.
    """

    tags: Pairs = ()
    labels: Pairs = ()
    name: str = ""
    target: int | str | None = None
    weight: int = 1
    service: str = ""
    protocol: str = ""
    standby: bool = False

    def at_proxy(self, roles: Sequence[str]) -> tuple[Selector, str]:
        """Return the selector for the inbounds of a proxy with these roles, and the role that it names, or ""."""
        role = next((role for role in roles if (SERVICE_TAG, role) in self.tags), "")
        if not role:
            return self, ""
        return replace(self, tags=tuple(pair for pair in self.tags if pair[0] != SERVICE_TAG)), role

    def is_for(self, tags: Mapping[str, str]) -> bool:
        """Return False for the inbound of another Kubernetes Service, in which a pod can have another readiness."""
        return not self.service or tags.get(SERVICE_NAME, self.service) == self.service

    def takes(self, inbound: InboundFacts) -> bool:
        """Return whether an inbound of a selected Dataplane serves the port and is ready for traffic."""
        if not inbound.ready or not set(self.tags) <= set(inbound.tags):
            return False
        if self.service and not self.is_for(dict(inbound.tags)):
            return False
        if self.protocol and _on_wire(inbound.protocol) != _on_wire(self.protocol):
            return False
        if self.target is None:
            return True
        if isinstance(self.target, str):
            return inbound.named and inbound.section == self.target
        return inbound.target_port == self.target


def _on_wire(protocol: str) -> str:
    """Return the protocol in which a proxy forwards calls. Those for gRPC and Kafka only add statistics."""
    return {"grpc": "http2", "kafka": "tcp"}.get(protocol, protocol)


class Endpoint(NamedTuple):
    """One endpoint of an EDS assignment.

    Attributes:
        frame: The encoded LbEndpoint.
        tags: The tags for locality-aware load balancing.
        unreachable: Whether the control plane cannot tell if it still runs (mesh/proxies/unreachable.py).
        labels: Its Dataplane's labels.
        subset: Its version, if its service has a version split (xds/model/inputs/versions.py).
        is_last_resort: Whether it is not ready but may serve, and so gets requests if there is no other endpoint.
        dataplane: The name of its Dataplane, if it has one.
        may_return: Whether it is a last resort that can become ready again, unlike a terminating pod.
    """

    zone: str
    frame: bytes
    tags: Pairs
    address: str = ""
    port: int = 0
    unreachable: bool = False
    labels: Pairs = ()
    subset: Subset | None = None
    is_last_resort: bool = False
    dataplane: str = ""
    may_return: bool = False


@derivation
def dataplane_endpoints(ctx: Context, mesh: str, name: str, selector: Selector) -> tuple[Endpoint, ...]:
    """Return the endpoints that one Dataplane contributes."""
    facts = dataplane_facts(ctx, mesh, name)
    if facts is None or not has_labels(facts, selector):
        return ()
    selector, role = selector.at_proxy(facts.roles)
    # Without a reported state, its Envoy may not know the role yet, and would let every call pass.
    is_held = held_roles(ctx, mesh, name).get(role) if role else True
    if is_held is None or is_held == selector.standby:
        return ()
    labels = tuple(
        (key, value) for key, value in facts.labels if key not in (DISPLAY_NAME, OWNER, POD_UID, *SYNC_LABELS)
    )
    unreachable = is_unreachable(ctx, "Dataplane", mesh, name)
    taken = _taken_ports(ctx, mesh, name) if unreachable else ()
    endpoints: list[Endpoint] = []
    spend(len(facts.inbounds))
    for inbound in facts.inbounds:
        if inbound.port in taken or not selector.takes(inbound):
            continue
        closed = closed_ports(ctx, "Dataplane", mesh, name)
        is_terminating = closed.is_leaving and facts.is_pod and not _is_revoked_pod(ctx, mesh, name)
        unready = closed.at(inbound.port)
        may_return = unready.may_serve if unready is not None else selector.standby
        is_last_resort = is_terminating or may_return
        if unready is None or is_last_resort:
            tags = tuple(pair for pair in inbound.tags if pair[0] != SERVICE_TAG)
            address, port = inbound.advertised, inbound.port
            if facts.is_pod and any(endpoint.port == port for endpoint in endpoints):
                continue  # two Services have this port, which does not double its share of requests
            frame = socket_endpoint_frame(address, port, endpoint_rest(tags, labels, selector.weight))
            zone = dict(tags).get(ZONE_TAG, "")
            endpoints.append(
                Endpoint(
                    zone,
                    frame,
                    tags,
                    address,
                    port,
                    unreachable=unreachable,
                    labels=facts.labels,
                    is_last_resort=is_last_resort,
                    dataplane=name,
                    may_return=may_return,
                )
            )
    return tuple(endpoints)


def _is_revoked_pod(ctx: Reader, mesh: str, name: str) -> bool:
    """Return whether a pod's instance has been revoked.

    A revocation deregisters a proxy, too. Such a pod must not even be the last resort.
    """
    dataplane = DATAPLANE.get(ctx, mesh, name)
    if dataplane is None:
        return False
    return instance_of(mesh, dataplane.zone, name, dataplane.labels).id in revoked_instances(ctx, mesh)


def _taken_ports(ctx: Reader, mesh: str, name: str) -> set[int]:
    """Return an unreachable proxy's ports that another proxy has since registered at the same address.

    The other proxy would answer the health checks for the unreachable one, even if it takes no traffic or has
    deregistered. With mTLS, callers verify the server, so claiming an address must not displace another service.
    """
    unreachable = DATAPLANE.get(ctx, mesh, name)
    if unreachable is None:
        return set()
    is_verified, services = (
        has_mesh_ca(ctx, mesh) or has_issuing_identity(ctx, mesh),
        set(services_of(unreachable)),
    )
    return {
        int(parts[-1])
        for parts in inbound_addresses(unreachable)
        for key in ctx.lookup("dataplane_by_address", *parts)
        if (other := ctx.get(*key)) is not None and other.version > unreachable.version
        if not is_verified or (services and services.issubset(services_of(other)))
    }


def has_labels(facts: DataplaneFacts, selector: Selector) -> bool:
    """Return whether a proxy has the labels that a selector asks for."""
    return set(selector.labels) <= selectable_labels(dict(facts.labels), facts.name).items()


def preferred_endpoints(endpoints: tuple[Endpoint, ...]) -> tuple[Endpoint, ...]:
    """Drop the last-resort endpoints, unless all other endpoints, in every zone, are unreachable."""
    if all(endpoint.is_last_resort or endpoint.unreachable for endpoint in endpoints):
        return endpoints
    return tuple(endpoint for endpoint in endpoints if not endpoint.is_last_resort)


def merge_addresses(endpoints: Iterable[Endpoint]) -> list[Endpoint]:
    """Return the endpoints, each address once, with the sum of its weights. Reachable endpoints take precedence.

    Envoy 1.40 uses the first of several endpoints of an EDS assignment with equal addresses, and ignores the others
    with their weights (tests/findings/envoy-drops-repeated-endpoints-of-eds.sh).
    """
    merged: dict[tuple[str, int], Endpoint] = {}
    repeated: dict[tuple[str, int], list[bytes]] = {}
    for endpoint in endpoints:
        address = endpoint.address, endpoint.port
        first = merged.setdefault(address, endpoint)
        if first.unreachable and not endpoint.unreachable:
            merged[address] = endpoint
            repeated.pop(address, None)
        elif first is not endpoint and first.unreachable == endpoint.unreachable:
            repeated.setdefault(address, [merged[address].frame]).append(endpoint.frame)
    for address, frames in repeated.items():
        merged[address] = merged[address]._replace(frame=merged_frame(frames))
    return list(merged.values())


@derivation
def selected_endpoints(ctx: Context, mesh: str, selector: Selector) -> tuple[Endpoint, ...]:
    """Return all endpoints in the local zone that a selector matches, ordered by the names of their Dataplanes."""
    endpoints: list[Endpoint] = []
    for name in candidates(ctx, mesh, selector):
        endpoints.extend(dataplane_endpoints(ctx, mesh, name, selector))
    return tuple(endpoints)


def candidates(ctx: Reader, mesh: str, selector: Selector) -> Sequence[str]:
    """Return the names of the Dataplanes that a selector may match, from the most selective index."""
    if selector.name:
        return (selector.name,)
    tags = dict(selector.tags)
    if SERVICE_TAG in tags:
        keys = ctx.lookup("dataplane_by_service", mesh, tags[SERVICE_TAG])
        if offering := ctx.lookup("dataplane_by_role", mesh, tags[SERVICE_TAG]):
            keys = tuple(sorted((*keys, *offering)))
    elif tags:
        tag, value = min(selector.tags, key=_is_common)
        keys = ctx.lookup("dataplane_by_tag", mesh, tag, value)
    elif selector.labels:
        label, value = min(selector.labels, key=_is_common)
        keys = ctx.lookup("by_label", "Dataplane", mesh, label, value)
    else:
        keys = ()
    return [key.name for key in keys]


def _is_common(pair: tuple[str, str]) -> bool:
    return pair[0] in (K8S_NAMESPACE, ENV)


# --- destinations ---------------------------------------------------------------------------------


@derivation
def service_endpoints(ctx: Context, mesh: str, name: str, port: int) -> tuple[Endpoint, ...]:
    """Return the endpoints of one port of a MeshService whose Dataplanes are stored in this zone."""
    selector = _port_selector(ctx, mesh, name, port)
    if selector is None:
        return ()
    # An instance that declares another protocol would fail its share of the calls. It only serves if no other can, as
    # at the end of a rolling update that changes the protocol.
    agreeing = selected_endpoints(ctx, mesh, selector)
    return agreeing or selected_endpoints(ctx, mesh, replace(selector, protocol=""))


@derivation
def falls_back_to_tcp(ctx: Context, mesh: str, name: str, port: int) -> bool:
    """Return whether instances that declare `tcp` serve a MeshService's port, because none with its protocol can."""
    selector = _port_selector(ctx, mesh, name, port)
    if selector is None or selected_endpoints(ctx, mesh, selector):
        return False
    return bool(selected_endpoints(ctx, mesh, replace(selector, protocol="tcp")))


def _port_selector(ctx: Context, mesh: str, name: str, port: int) -> Selector | None:
    """Return the selector for one port of a MeshService. That of a generated one has the port's protocol."""
    facts = destination(ctx, "MeshService", mesh, name)
    service_port = facts.port(port) if facts is not None else None
    selector = service_selector(ctx, mesh, name)
    if facts is None or service_port is None or selector is None:
        return None
    protocol = service_port.protocol if is_generated(dict(facts.labels)) else ""
    return replace(selector, target=service_port.target, protocol=protocol)


@derivation
def service_selector(ctx: Context, mesh: str, name: str) -> Selector | None:
    """Return the selector of a MeshService; None if it selects nothing."""
    resource = MESH_SERVICE.get(ctx, mesh, name)
    if resource is None:
        return None
    selector = resource.spec.selector
    service = resource.labels.get(SERVICE_NAME, "") if is_of_service(resource.labels) else ""
    if selector.dataplane_ref is not None and selector.dataplane_ref.name:
        return Selector(name=selector.dataplane_ref.name, service=service)
    if selector.dataplane_labels is not None:
        return Selector(labels=pairs(selector.dataplane_labels.match_labels), service=service)
    if selector.dataplane_tags:
        return Selector(tags=pairs(selector.dataplane_tags), service=service)
    return None


@derivation
def multi_zone_members(ctx: Context, mesh: str, name: str) -> tuple[str, ...]:
    """Return the stored names of the MeshServices in a MeshMultiZoneService."""
    resource = MESH_MULTI_ZONE_SERVICE.get(ctx, mesh, name)
    if resource is None:
        return ()
    wanted = pairs(resource.spec.selector.mesh_service.match_labels)
    if not wanted:
        return ()
    matches = [set(ctx.lookup("by_label", "MeshService", mesh, label, value)) for label, value in wanted]
    return tuple(key.name for key in sorted(set.intersection(*matches)))
