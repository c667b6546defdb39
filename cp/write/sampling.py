"""Divide Dataplanes into sets that a change of policies affects alike, although their services differ. Pure.

A timeout changes the proxy of one HTTP service if and only if it changes that of another, unless something tells the
two apart. So each Dataplane is described without the names and ports that no policy mentions, and with the properties
of its destinations in place of their names. All other fields count, including those that are added later.

One proxy of a set tells whether the others change or drain, but not what their Envoy resources are called.
tests/unit/agreement/test_sampling.py compares the result with a derivation of all proxies.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from typing import Any

import msgspec
from msgspec.structs import replace

from cp.write.reach import Twins, connection_of, stem_of, twins_among
from mesh.kinds.proxies import pods
from mesh.kinds.proxies.dataplane_networking import Inbound, Networking, Outbound
from mesh.policy.binding import PERMISSION
from mesh.policy.matching.proxy import item_of
from mesh.proxies.container_networks import NETWORK_TAG
from mesh.proxies.host_addresses import is_ip
from mesh.proxies.installed_hosts import learned_access
from mesh.proxies.unreachable import is_unreachable
from mesh.registry import POLICY_KINDS, policies_with
from mesh.resource import (
    DISPLAY_NAME,
    MESH,
    PROTOCOL_TAG,
    SERVICE_TAG,
    SYNC_LABELS,
    WORKLOAD,
    Resource,
    is_binding,
)
from mesh.view import Change, View
from mesh.work import pause_point

# These decide neither where calls go nor who may call, and match no names or addresses of Envoy resources.
_SAMPLED_KINDS = frozenset(
    policies_with(lambda kind: not (kind.is_route or kind.decides_paths or kind.protects))
) - {"MeshPassthrough", "MeshProxyPatch"}
_RESERVED_DOMAINS = ("kuma.io", "raftmesh.io")
# The reserved tags and labels whose values are only names.
_NAMING = frozenset(
    (
        *SYNC_LABELS,
        DISPLAY_NAME,
        SERVICE_TAG,
        WORKLOAD,
        pods.INSTANCE_TAG,
        pods.OWNER,
        pods.POD_UID,
        pods.SERVICE_ACCOUNT,
        pods.SERVICE_NAME,
    )
)


def can_sample(changes: Sequence[Change]) -> bool:
    """Return whether `similar_among` is valid for some changes. They can then break no call."""
    return all(key.kind in _SAMPLED_KINDS for key, _ in changes)


def similar_among(dataplanes: Sequence[Resource], before: View, after: View, mesh: str) -> Twins:
    """Divide some Dataplanes of a mesh into sets of which either all or none differ between two views."""
    # A patch matches the names of Envoy resources, and a floating address gives only some proxies another listener.
    has_floating = any(service.spec.floating_addresses for service in before.list("MeshService", mesh))
    if has_floating or before.count("MeshProxyPatch", mesh):
        return twins_among(dataplanes, before, after, set())
    shapes = _Shapes(before, mesh, {*_mentioned(before, mesh), *_mentioned(after, mesh)})
    by_shape: dict[object, list[Resource]] = {}
    for dataplane in dataplanes:
        pause_point()
        by_shape.setdefault(shapes.of(dataplane), []).append(dataplane)
    unusual = twins_among(by_shape.pop(None, ()), before, after, set())
    return {**unusual, **{first.key: others for first, *others in by_shape.values()}}


def _mentioned(view: View, mesh: str) -> Iterator[str]:
    """Yield the stem of each word with which a resource may single out a proxy, a service or a port."""
    kinds = (*POLICY_KINDS, "MeshIdentity", "MeshExternalService")
    resources = [resource for kind in kinds for resource in view.list(kind, mesh)]
    resources += (ingress for ingress in view.list("ZoneIngress") if ingress.origin == "global")
    for resource in resources:
        # Most services have a permission of their own, and it hides the effect of no other policy.
        if resource.kind != PERMISSION or is_binding(resource.labels):
            yield from _stems(item_of(resource).spec)
        if resource.kind == "MeshExternalService":
            yield from _stems([resource.display_name, resource.labels])


def _stems(value: Any) -> Iterator[str]:
    if isinstance(value, Mapping):
        for key, inner in value.items():
            # A label of an external service has the name of a client in its key.
            yield stem_of(key.rpartition("/")[2])
            yield from _stems(inner)
    elif isinstance(value, list | tuple):
        for inner in value:
            yield from _stems(inner)
    else:
        yield stem_of(str(value))


class _Shapes:
    """Describes the Dataplanes of a mesh without the names and ports that nothing mentions."""

    def __init__(self, view: View, mesh: str, mentioned: set[str]) -> None:
        self._view = view
        self._mesh = mesh
        # The callers of a role get other clusters and retries.
        networkings = (dataplane.spec.networking for dataplane in view.list("Dataplane", mesh))
        roles = (
            role
            for networking in networkings
            if networking and networking.checks
            for role in networking.roles
        )
        self._mentioned = mentioned | set(map(stem_of, roles))
        self._outbounds: dict[bytes, bytes] = {}
        self._mesh_service = cache(self._describe_mesh_service)
        self._protocols = cache(self._describe_tagged_service)

    def of(self, dataplane: Resource) -> object:
        """Return a Dataplane's description, or None if its names, ports or addresses may matter."""
        networking = dataplane.spec.networking
        if networking is None or dataplane.spec.probes or _is_unusual(networking):
            return None
        inbounds = [self._inbound(inbound) for inbound in networking.inbound]
        proxying = networking.transparent_proxying
        reachable = proxying.reachable_backends.refs if proxying and proxying.reachable_backends else ()
        if reachable:
            proxying = replace(proxying, reachable_backends=None)
        rest = replace(
            networking,
            address=":" in networking.address,
            advertised_address=bool(networking.advertised_address),
            admin=bool(networking.admin and networking.admin.port),
            inbound=inbounds,
            outbound=self._declared(networking.outbound),
            transparent_proxying=proxying,
        )
        connection = connection_of(self._view, dataplane)
        description = (
            self._name(dataplane.name),
            self._tags(dataplane.labels),
            replace(dataplane.spec, networking=rest),
            [self._referenced(reference) for reference in reachable],
            sorted(learned_access(self._view, dataplane)) if connection or proxying else (),
        )
        return msgspec.msgpack.encode(description), connection

    def _name(self, name: str) -> str | None:
        return name if stem_of(name) in self._mentioned else None

    def _port(self, port: int) -> int | None:
        return port if str(port) in self._mentioned or not port else None

    def _tags(self, tags: Mapping[str, str] | None) -> dict[str, str | None]:
        described: dict[str, str | None] = {}
        for key, value in (tags or {}).items():
            is_name = key in _NAMING or not key.partition("/")[0].endswith(_RESERVED_DOMAINS)
            described[key] = self._name(value) if is_name else value
        return described

    def _inbound(self, inbound: Inbound) -> Inbound:
        service_port = self._port(inbound.service_port)
        return replace(
            inbound, port=self._port(inbound.port), service_port=service_port, tags=self._tags(inbound.tags)
        )

    def _declared(self, outbounds: Sequence[Outbound]) -> bytes:
        """Describe a list of outbounds. The instances of a service usually have the same."""
        encoded = msgspec.msgpack.encode(outbounds)
        if encoded not in self._outbounds:
            self._outbounds[encoded] = msgspec.msgpack.encode(
                [self._outbound(outbound) for outbound in outbounds]
            )
        return self._outbounds[encoded]

    def _outbound(self, outbound: Outbound) -> object:
        if outbound.backend_ref is not None:
            return replace(outbound, port=None, backend_ref=self._referenced(outbound.backend_ref))
        if MESH in (outbound.tags or {}):
            return outbound
        return replace(outbound, port=None, tags=self._tags(outbound.tags)), self._protocols(outbound.service)

    def _referenced(self, reference: Any) -> object:
        """Describe the destination of a reference. Only a local MeshService with a stored name may be anonymous."""
        is_by_name = (
            reference.kind == "MeshService"
            and not reference.labels
            and not getattr(reference, "namespace", "")
        )
        return (is_by_name and self._mesh_service(reference.name, reference.port)) or reference

    def _describe_mesh_service(self, name: str, number: int | None) -> bytes | None:
        service = self._view.get("MeshService", self._mesh, name)
        if service is None or service.origin == "global":
            return None
        ports = [
            (port.port == number, self._port(port.port), self._name(port.section), port.app_protocol)
            for port in service.spec.ports
        ]
        selector = self._tags(service.spec.selector and service.spec.selector.dataplane_tags)
        status = service.status and (service.status.tls, bool(service.status.vips))
        return msgspec.msgpack.encode(
            (self._name(name), self._tags(service.labels), bool(number), ports, selector, status)
        )

    def _describe_tagged_service(self, service: str) -> list[str]:
        """Describe the inbounds from which the protocol of a service follows."""
        offers = set()
        for key in self._view.lookup("dataplane_by_service", self._mesh, service):
            dataplane = self._view.get(*key)
            assert dataplane is not None
            networking = dataplane.spec.networking
            # A host name may not have been resolved.
            state = (
                is_unreachable(self._view, *key),
                pods.POD_UID in dataplane.labels,
                is_ip(networking.address) or key,
            )
            for inbound in networking.inbound:
                if inbound.service == service:
                    offers.add((inbound.app_protocol, inbound.tags.get(PROTOCOL_TAG), state))
        return sorted(map(str, offers))


def _is_unusual(networking: Networking) -> bool:
    """Return whether the listeners of a proxy depend on its own addresses and ports, or on those of other proxies."""
    proxying = networking.transparent_proxying
    if networking.gateway or networking.listeners or (proxying and proxying.direct_access_services):
        return True
    if not is_ip(networking.address) or any(
        NETWORK_TAG in (inbound.tags or ()) for inbound in networking.inbound
    ):
        return True
    # Of two listeners or local clusters with one port, a proxy may get only the first.
    ports = [outbound.port for outbound in networking.outbound]
    for inbound in networking.inbound:
        ports += {inbound.port, inbound.service_port or inbound.port}
    return len(set(ports)) < len(ports)
