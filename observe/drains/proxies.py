"""The proxies that can have open connections, and the kinds of resources that can drain them. Pure."""

from collections.abc import Iterable, Iterator

from cp.write.impact import node_metadata
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.registry import KINDS, policies_with
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from observe.traffic.edges import ZONE_PROXIES
from xds.ecds.drains import drain_time_in

DRAINING_KINDS = frozenset(
    ("Mesh", "MeshGateway", "MeshIdentity", "MeshPassthrough", "MeshProxyPatch", "MeshTrust")
).union(policies_with(lambda kind: kind.protects))
"""The kinds that decide on access or transport, so that their changes can drain any proxy."""
ROUTE_KINDS = ("MeshHTTPRoute", "MeshTCPRoute")
"""A zone proxy has a filter chain for each subset of a service that these name."""
# These can make listeners whose filters are not all sent by discovery, so that any policy can drain them.
_INLINING_KINDS = ("MeshGateway", "MeshPassthrough", "MeshProxyPatch")


def is_likely_to_drain(view: View, key: ResourceKey) -> bool:
    """Return whether a change to a resource is likely enough to drain listeners to be checked by default."""
    if key.kind in DRAINING_KINDS:
        return True
    if key.kind in ROUTE_KINDS and any(map(view.count, ZONE_PROXIES)):
        return True
    return KINDS[key.kind].is_policy and any(view.count(kind, key.mesh) for kind in _INLINING_KINDS)


def is_online(view: View, proxy: ResourceKey) -> bool:
    """Return whether a proxy is connected to a control plane."""
    insight = view.get(INSIGHT_OF_KIND[proxy.kind], proxy.mesh, proxy.name)
    return insight is not None and bool(insight.spec.is_online)


def online_dataplanes(view: View, meshes: Iterable[str]) -> Iterator[Resource]:
    """Yield the connected Dataplanes of some meshes."""
    for mesh in sorted(meshes):
        for insight in view.list("DataplaneInsight", mesh):
            if insight.spec.is_online and (dataplane := view.get("Dataplane", mesh, insight.name)):
                yield dataplane


def drain_time_s(view: View, proxy: ResourceKey) -> int:
    """Return how long a proxy keeps the connections of a listener that it has replaced."""
    return drain_time_in(node_metadata(view, proxy))
