"""From the name of an Envoy cluster to its destination, by the view alone.

A proxy may report to a worker that does not derive its configuration. Only destinations and zones that exist are
accepted, so a proxy cannot invent edges, and clusters of the proxy itself (ADS, admin, logs) are left out.
"""

from __future__ import annotations

import re
from typing import Any

from cp.observability.traffic.edges import INBOUND, TAGGED, Source, Target
from mesh import naming
from mesh.kinds.base import required
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.proxies.identity import caller_name
from mesh.resource import Resource
from mesh.view import View
from xds.engine import Query
from xds.envoy.resources.backends import service_exists, service_protocol
from xds.envoy.resources.cross_mesh import cross_mesh_cluster_name
from xds.model.inputs.cross_mesh_listeners import cross_mesh_listeners
from xds.model.inputs.facts import DESTINATION_KINDS, destination, is_http
from xds.model.inputs.other_zones import other_zones

# Of subsets, and of all clusters of gateways (xds/envoy/messages/cluster_names.py).
_HASH = re.compile(r"-[0-9a-f]{16}$")
_KINDS = {naming.short_name(kind): kind for kind in DESTINATION_KINDS}


def source_of(dataplane: Resource[Dataplane]) -> Source | None:
    """Return the service as which a proxy calls; None for a zone proxy, which only passes the calls of others on."""
    networking = dataplane.spec.networking
    if networking is None or (networking.listeners and not networking.inbound):
        return None
    name = caller_name(dataplane)
    return Source(dataplane.mesh, name, "Service" if networking.gateway is None else "Gateway")


def inbound_of(dataplane: Resource[Dataplane], source: Source, cluster: str, zone: str) -> Target | None:
    """Return the inbound to whose application a cluster leads; None for other clusters."""
    for inbound in required(dataplane.spec.networking).inbound:
        port = inbound.service_port or inbound.port
        if cluster in (naming.local_cluster_name(port), naming.contextual("inbound", inbound.section)):
            name, protocol = inbound.service or source.name, _protocol(inbound.app_protocol)
            return Target(INBOUND, source.mesh, name, "", inbound.port, zone, protocol)
    return None


class Names:
    """Resolves names in one view. It is the Context of the derivations that it calls, and memoises nothing."""

    def __init__(self, view: View, zone: str) -> None:
        self.get, self.list, self.lookup = view.get, view.list, view.lookup
        self._zone = zone

    def derive(self, query: Query) -> Any:
        return query.derivation.fn(self, *query.args)

    def target(self, mesh: str, cluster: str, locality: str = "") -> Target | None:
        """The destination of a cluster of a proxy in `mesh`. locality: the zone of the endpoints that answered."""
        plain = _HASH.sub("", cluster)
        target = self._resource(mesh, cluster) or self._tagged(mesh, cluster)
        if target is None and plain != cluster:
            target = (
                self._resource(mesh, plain) or self._cross_mesh(mesh, cluster) or self._tagged(mesh, plain)
            )
        if target is None or target.zone:
            return target
        return target._replace(zone=locality if self._is_other_zone(locality) else self._zone)

    def _resource(self, mesh: str, cluster: str) -> Target | None:
        if cluster.startswith("kri_") and cluster.count("_") == 6:
            _, short, _, zone, namespace, name, section = cluster.split("_")
        elif cluster.startswith(f"{mesh}_") and cluster.count("_", len(mesh) + 1) >= 4:
            name, namespace, zone, short, section = cluster[len(mesh) + 1 :].rsplit("_", 4)
        else:
            return None
        for key in self.lookup("by_display_name", _KINDS.get(short, ""), mesh, name):
            facts = destination(self, *key)
            if facts is None or (facts.zone, facts.namespace) != (zone, namespace):
                continue
            if (port := facts.section(section)) is not None:
                home = (zone or self._zone) if facts.kind == "MeshService" else ""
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


def _protocol(protocol: str) -> str:
    return "http" if is_http(protocol) else "tcp"
