"""Resolves Envoy cluster names to destinations, using only the view.

A proxy may report to a worker that does not derive its configuration. Only destinations and zones that exist are
accepted, so a proxy cannot invent edges, and clusters of the proxy itself (ADS, admin, logs) are left out.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from typing import Any

from mesh import naming
from mesh.admission.zone_naming import current_name
from mesh.kinds.base import required
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.proxies.dataplane_networking import Inbound
from mesh.kinds.proxies.pods import is_of_headless, is_pod, name_in_zone
from mesh.policy.matching.targetref import matched
from mesh.proxies.coverage import has_mesh_ca
from mesh.proxies.external_access import may_connect
from mesh.proxies.identity import announced_ids, caller_name, services_of
from mesh.proxies.installed_hosts import proven_address, stream_of
from mesh.records.loading import Place
from mesh.resource import DISPLAY_NAME, SERVICE_TAG, Resource
from mesh.view import View
from observe.traffic import limits
from observe.traffic.edges import INBOUND, TAGGED, Source, Target
from observe.traffic.failures import Failure
from raftstore.net.sockets import host_port
from xds.engine import Query
from xds.envoy.draft import stat_name
from xds.envoy.resources.backends import shared_cluster_name
from xds.envoy.resources.cross_mesh import cross_mesh_cluster_name
from xds.envoy.resources.redirection.direct_access import address_in
from xds.model.inputs.addresses.floating import floating_servers
from xds.model.inputs.cross_mesh_listeners import cross_mesh_listeners
from xds.model.inputs.endpoints import multi_zone_members, service_selector
from xds.model.inputs.facts import DESTINATION_KINDS, destination, is_http
from xds.model.inputs.other_zones import egresses, other_zones
from xds.model.inputs.protocols import service_exists, service_protocol
from xds.model.inputs.services import services_of as tagged_services

# The suffix of subset clusters, and of all gateway clusters (xds/envoy/messages/cluster_names.py).
_HASH = re.compile(r"-[0-9a-f]{16}$")
_KINDS = {naming.short_name(kind): kind for kind in DESTINATION_KINDS}


def source_of(dataplane: Resource[Dataplane]) -> Source | None:
    """Return a proxy's calling service; None for a zone proxy, which only forwards the calls of others."""
    networking = dataplane.spec.networking
    if networking is None or (networking.listeners and not networking.inbound):
        return None
    name = caller_name(dataplane)
    return Source(dataplane.mesh, name, "Service" if networking.gateway is None else "Gateway")


def inbound_with(dataplane: Resource[Dataplane], port: int) -> Inbound | None:
    """Return the first inbound of a Dataplane that has a port."""
    inbounds = required(dataplane.spec.networking).inbound
    return next((inbound for inbound in inbounds if inbound.port == port), None)


def inbound_of(dataplane: Resource[Dataplane], source: Source, cluster: str, zone: str) -> Target | None:
    """Return the inbound to whose application a cluster leads; None for other clusters."""
    for inbound in required(dataplane.spec.networking).inbound:
        port = inbound.service_port or inbound.port
        if cluster in (naming.local_cluster_name(port), naming.contextual("inbound", inbound.section)):
            return inbound_at(dataplane, source, str(inbound.port), zone)
    return None


def inbound_at(dataplane: Resource[Dataplane], source: Source, port: str, zone: str) -> Target | None:
    """Return the inbound of a proxy at a port."""
    for inbound in required(dataplane.spec.networking).inbound:
        if str(inbound.port) == port:
            name, protocol = inbound.service or source.name, _protocol(inbound.app_protocol)
            return Target(INBOUND, source.mesh, name, "", inbound.port, zone, protocol)
    return None


def tagged_service(cluster: str) -> str:
    """Return the service of a cluster whose destination is known by tags."""
    return _HASH.sub("", cluster)


def places_of(view: View, target: Target) -> Iterator[Place]:
    """Yield the destination that a proxy must have loaded to call a target, if there is one."""
    if target.kind == TAGGED:
        yield Place("", target.name)
    for key in view.lookup("by_display_name", target.kind, target.mesh, target.name):
        resource = required(view.get(*key))
        known = naming.identifier_of(resource)
        is_in_zone = key.kind != "MeshService" or known.zone in ("", target.zone)
        if known.namespace == target.namespace and is_in_zone and not is_of_headless(resource.labels):
            yield Place(key.kind, key.name)


def version_of(dataplane: Resource[Dataplane], port: int) -> str:
    """Return the tag `version` of an inbound, or else that label of its proxy."""
    inbound = inbound_with(dataplane, port)
    tags = (inbound and inbound.tags) or {}
    return tags.get("version") or dataplane.labels.get("version", "")


class Names:
    """Resolves names in one view. It is the Context of the derivations that it calls, and memoises nothing."""

    def __init__(self, view: View, zone: str) -> None:
        self.get, self.list, self.lookup = view.get, view.list, view.lookup
        self._zone = zone

    def derive(self, query: Query) -> Any:
        return query.derivation.fn(self, *query.args)

    def target(self, mesh: str, cluster: str, locality: str = "") -> Target | None:
        """Return the destination of a proxy's cluster, or None.

        Args:
            mesh: The proxy's mesh; "" for a zone proxy that all meshes share.
            locality: The zone of the endpoints that responded.
        """
        if not mesh:  # a zone proxy of all meshes, whose names of clusters have their mesh
            if cluster.startswith("kri_"):
                meshes = cluster.split("_")[2:3]
            else:
                meshes = [
                    resource.name for resource in self.list("Mesh", "") if cluster.startswith(resource.name)
                ]
            targets = (
                self.target(mesh_name, cluster.removeprefix(f"{mesh_name}:"), locality)
                for mesh_name in meshes
                if mesh_name
            )
            return next(filter(None, targets), None)
        if (socket := address_in(cluster)) is not None:
            server = self._server_at(mesh, *socket)
            return None if server is None else self.direct_target(server, socket[1])
        plain = _HASH.sub("", cluster)
        target = self._resource(mesh, cluster) or self._tagged(mesh, cluster)
        if target is None and plain != cluster:
            target = (
                self._resource(mesh, plain) or self._cross_mesh(mesh, cluster) or self._tagged(mesh, plain)
            )
        if target is None or target.zone:
            return target
        return target._replace(zone=locality if self._is_other_zone(locality) else self._zone)

    def _server_at(self, mesh: str, address: str, port: int) -> Resource[Dataplane] | None:
        """Return the Dataplane, other than a pod's, that receives the calls to an address."""

        def rank(server: Resource[Dataplane]) -> tuple[bool, bool, str]:
            # Any proxy may claim an address, and a reused one also has the Dataplane of its former host.
            is_unproven = proven_address(self, server) != address
            return is_unproven, stream_of(self, server).disconnect_time is not None, server.name

        if names := floating_servers(self, mesh).get((address, port)):
            return self.get("Dataplane", mesh, names[0])  # all of them belong to the service
        keys = self.lookup("dataplane_by_address", mesh, address, str(port))
        servers = (required(self.get(*key)) for key in keys)
        return min((server for server in servers if not is_pod(server)), key=rank, default=None)

    def direct_target(self, server: Resource[Dataplane], port: int) -> Target | None:
        """Return the destination under which a call to an instance's own address is counted."""
        targets = self.served_by(server, port, with_roles=False)
        served = [target for target in targets if target.kind in ("MeshService", TAGGED)]
        return min(served)._replace(zone=self._zone, protocol="tcp") if served else None

    def served_by(
        self, dataplane: Resource[Dataplane], port: int, *, with_roles: bool = True
    ) -> Iterator[Target]:
        """Yield the destinations that lead to an inbound, as callers address them."""
        mesh, pairs = dataplane.mesh, {*dataplane.labels.items(), (DISPLAY_NAME, dataplane.name)}
        inbound = inbound_with(dataplane, port)
        if inbound is None:
            return
        if inbound.service:
            yield Target(TAGGED, mesh, inbound.service).addressed()
        pairs |= set((inbound.tags or {}).items())
        if with_roles:
            pairs.update((SERVICE_TAG, role) for role in dataplane.spec.roles)
        for key in {
            key
            for pair in pairs
            for key in self.lookup("by_selected", mesh, *pair)
            if key.kind == "MeshService"
        }:
            facts, selector = destination(self, *key), service_selector(self, mesh, key.name)
            if facts is None or selector is None or facts.zone not in ("", self._zone):
                continue
            if not {*selector.tags, *selector.labels} <= pairs or selector.name not in ("", dataplane.name):
                continue
            for service_port in (
                candidate
                for candidate in facts.ports
                if candidate.target in (inbound.target_port, inbound.section)
            ):
                yield Target(
                    facts.kind, mesh, facts.display_name, facts.namespace, service_port.number, self._zone, ""
                )
                yield from self._spanning(mesh, key.name, service_port.number)

    def _spanning(self, mesh: str, service: str, port: int) -> Iterator[Target]:
        for resource in self.list("MeshMultiZoneService", mesh):
            facts = destination(self, *resource.key)
            if (
                facts is not None
                and facts.port(port)
                and service in multi_zone_members(self, mesh, resource.name)
            ):
                yield Target(facts.kind, mesh, facts.display_name, facts.namespace, port, "", "")

    @cached_property
    def zone_proxies(self) -> dict[str, tuple[str, str]]:
        """The kind and the name of the zone proxy at each "ip:port"."""
        proxies = {}
        for proxy in (*self.list("ZoneIngress", ""), *self.list("ZoneEgress", "")):
            if (at := proxy.spec.networking) is not None:
                identity = proxy.kind, name_in_zone(proxy)
                proxies[host_port(at.address, at.port)] = identity
                if proxy.kind == "ZoneIngress":
                    proxies[host_port(at.advertised_address, at.advertised_port)] = identity
        for mesh in self.list("Mesh", ""):
            for name, address, port in egresses(self, mesh.name, ""):
                proxies[host_port(address, port)] = "ZoneEgress", name
        return proxies

    def _resource(self, mesh: str, cluster: str) -> Target | None:
        if cluster.startswith("kri_") and cluster.count("_") == 6:
            _, short, _, zone, namespace, name, section = cluster.split("_")
        elif cluster.startswith(f"{mesh}_") and cluster.count("_", len(mesh) + 1) >= 4:
            name, namespace, zone, short, section = cluster[len(mesh) + 1 :].rsplit("_", 4)
        else:
            return None
        for key in self.lookup("by_display_name", _KINDS.get(short, ""), mesh, name):
            facts = destination(self, *key)
            if facts is None or (facts.envoy_zone, facts.namespace) != (zone, namespace):
                continue
            if (port := facts.section(section)) is not None:
                home = (facts.zone or self._zone) if facts.kind == "MeshService" else ""
                return Target(facts.kind, mesh, name, namespace, port.number, home, _protocol(port.protocol))
        return None

    def _tagged(self, mesh: str, service: str) -> Target | None:
        if not service_exists(self, mesh, service):
            return None
        return Target(TAGGED, mesh, service, protocol=_protocol(service_protocol(self, mesh, service)))

    def _cross_mesh(self, mesh: str, cluster: str) -> Target | None:
        for listener in cross_mesh_listeners(self, mesh):
            if cross_mesh_cluster_name(listener) == cluster:
                return Target(TAGGED, listener.mesh, listener.service, port=listener.port)
        return None

    def _is_other_zone(self, zone: str) -> bool:
        if zone in ("", self._zone):
            return False
        return bool(self.lookup("by_zone", "MeshService", zone)) or zone in other_zones(self, self._zone)


class NamesCache:
    """Caches the name resolution of `Names`. Results may be outdated by up to NAMES_CACHED_S.

    Attributes:
        statistics: The collector's parsed statistics by mesh and name, which expire with the other results.
        cleared_at: When the cache was last cleared.
    """

    def __init__(self, view: Callable[[], View], zone: str) -> None:
        self._view = view
        self.statistics: dict[tuple[str, bytes], tuple[Any, ...]] = {}
        self._configured_zone = zone
        self._known: dict[tuple[object, ...], Any] = {}
        self._unknown: set[tuple[str, str, str]] = set()  # only while the view stays the same
        self._unknown_index = self._cached_index = 0
        self.cleared_at = 0.0

    @property
    def _zone(self) -> str:
        return current_name(self._view(), self._configured_zone)

    def expire(self, now: float) -> None:
        """Evict the results that may be outdated, or all if the cache is full."""
        index, is_full = self._view().index, len(self._known) + len(self._unknown) > limits.NAMES_MAX
        if index != self._unknown_index or is_full:
            self._unknown.clear()
            self._unknown_index = index
        if is_full or (index != self._cached_index and abs(now - self.cleared_at) > limits.NAMES_CACHED_S):
            self._known.clear()
            self.statistics.clear()
            self.cleared_at, self._cached_index = now, index

    def target(self, mesh: str, cluster: str, locality: str) -> Target | None:
        """Return the cached destination of a cluster; see `Names.target`."""
        key = mesh, cluster, locality
        target: Target | None = self._known.get(key)
        if (
            target is None
            and key not in self._unknown
            and len(cluster) + len(locality) <= limits.NAME_CHARS_MAX
        ):
            if (target := Names(self._view(), self._zone).target(*key)) is None:
                self._unknown.add(key)
            else:
                self._known[key] = target
        return target

    def cluster_of(self, proxy: Resource, name: str) -> str:
        """Return a cluster's real name, given its name in Envoy's statistics, where "." and ":" have become "_"."""
        if name.startswith("localhost_"):
            return name.replace("_", ":")
        plain = _HASH.sub("", name)
        changed = self._cached(
            ("statistics", proxy.mesh), lambda names: dict(_changed_names(names, proxy.mesh))
        )
        return changed[plain] + name[len(plain) :] if plain in changed else name

    def served_by(self, dataplanes: Iterable[Resource], port: int) -> list[Target]:
        """Return the destinations that lead to an inbound of some proxies."""
        served: set[Target] = set()
        for dataplane in dataplanes:
            served |= self._cached(
                (dataplane.key, dataplane.version, port),
                lambda names, dataplane=dataplane: set(names.served_by(dataplane, port)),
            )
        return sorted(served)

    def identities(self, dataplane: Resource) -> list[str]:
        """Return the SPIFFE IDs that a proxy may present."""
        view, mesh = self._view(), dataplane.mesh
        of_mesh = [
            naming.service_id(mesh, service) for service in services_of(dataplane) if has_mesh_ca(view, mesh)
        ]
        return [
            *of_mesh,
            *self._cached(
                (dataplane.key, dataplane.version), lambda _: announced_ids(view, dataplane, self._zone)
            ),
        ]

    def placed(self, names: Names, target: Target, failure: Failure) -> Failure:
        """Return a failure with the name of the proxy at its address, if that serves the destination or a zone."""
        if not failure.address:
            return failure
        if (proxy := names.zone_proxies.get(failure.address)) is not None:
            return failure._replace(via=proxy[0], instance=proxy[1])
        if target.zone not in ("", self._zone):
            return failure._replace(via="ZoneIngress")
        host, _, port = failure.address.rpartition(":")
        for key in names.lookup("dataplane_by_address", target.mesh, host.strip("[]"), port):
            if target.addressed() in self.served_by(filter(None, [names.get(*key)]), int(port)):
                return failure._replace(instance=key.name)
        return failure

    def host_name(self, proxy: Resource, target: Target) -> str:
        """Return the host name that a proxy has to resolve for an external service; "" if it needs none."""
        view = self._view()
        for key in (
            view.lookup("by_display_name", target.kind, target.mesh, target.name)
            if target.kind == "MeshExternalService"
            else ()
        ):
            external = required(view.get(*key))
            hosts = [endpoint.address for endpoint in external.spec.endpoints or ()]
            is_egress = proxy.kind != "Dataplane" or source_of(proxy) is None
            connects = is_egress or may_connect(view, external, services_of(proxy))
            if connects and hosts and not any(map(_is_address, hosts)):
                return str(hosts[0])
        return ""

    def limits_connections(self, proxy: Resource) -> bool:
        """Return whether a MeshRateLimit that selects a Dataplane has a limit for TCP connections."""
        view = self._view()
        policies = (
            required(view.get(*item.meta.key)).spec for item in matched(view, proxy, "MeshRateLimit").policies
        )
        local = (entry.default.local for policy in policies for entry in (*policy.rules, *policy.from_))
        return any(limit is not None and limit.tcp is not None for limit in local)

    def _cached(self, key: tuple[object, ...], compute: Callable[..., Any]) -> Any:
        if (known := self._known.get(key)) is None:  # read once: another thread may clear the cache
            known = self._known[key] = compute(Names(self._view(), self._zone))
        return known


def _changed_names(names: Names, own_mesh: str) -> Iterator[tuple[str, str]]:
    """Yield (name in statistics, cluster name) for the destinations for which the two differ.

    Args:
        own_mesh: The proxy's mesh; "" for a zone proxy that all meshes share.
    """
    for mesh in [own_mesh] if own_mesh else [stored.name for stored in names.list("Mesh", "")]:
        clusters = [
            service if own_mesh else f"{mesh}:{service}" for service in tagged_services(names, mesh, True)
        ]
        for resource in (stored for kind in DESTINATION_KINDS for stored in names.list(kind, mesh)):
            if "." in mesh + resource.display_name + resource.zone:
                facts = required(destination(names, *resource.key))
                clusters += [
                    shared_cluster_name(facts, port, unified=unified)
                    for port in facts.ports
                    for unified in (False, True)
                ]
        yield from ((stat_name(cluster), cluster) for cluster in clusters if stat_name(cluster) != cluster)


def _is_address(host: str) -> bool:
    return ":" in host or "/" in host or host.replace(".", "").isdecimal()


def _protocol(protocol: str) -> str:
    return "http" if is_http(protocol) else "tcp"
