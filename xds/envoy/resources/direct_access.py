"""Direct access: reaching single proxies of a service by their own addresses.

With transparent proxying, a client may connect to one instance by its IP address. The passthrough listener would
forward that without encryption; a listener on the address uses the mesh's mTLS instead.
"""

from __future__ import annotations

from collections.abc import Iterator

from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.resource import SERVICE_TAG
from xds.encode import encode
from xds.engine import Context, derivation
from xds.envoy.draft import Draft, serialized, wrap_value
from xds.envoy.messages import cluster, hcm, traffic_stats, transparency
from xds.envoy.messages.sockets import member_socket
from xds.envoy.policies import accesslog
from xds.envoy.resources.backends import Item
from xds.model.identity.tls import Security
from xds.model.inputs.client import Counting
from xds.model.inputs.dataplanes import dataplane_facts
from xds.model.inputs.endpoints import Selector, selected_endpoints
from xds.model.inputs.policy_config import KindConfigs
from xds.model.telemetry import TelemetrySource
from xds.types import CLUSTER, LISTENER, Encoded

CLUSTER_NAME = "direct_access"
ANY_SERVICE = "*"


@derivation
def direct_items(
    ctx: Context,
    mesh: str,
    own: str,
    services: tuple[str, ...],
    security: Security | None,
    logged: KindConfigs,
    source: TelemetrySource | None,
    counting: Counting = Counting.NONE,
) -> tuple[Item, ...]:
    """Listeners on the addresses of all proxies of certain services, except the client's own (`own`).

    logged, source: the log settings of the client's policies, and its name in logs; None without logs.
    """
    addresses: dict[tuple[str, int], None] = {}
    for name in services:
        addresses.update(dict.fromkeys(_addresses(ctx, mesh, own, name)))
    if not addresses:
        return ()
    items = [
        Item(
            LISTENER,
            listener_name(address, port),
            direct_listener.query(address, port, logged, source, counting),
        )
        for address, port in sorted(addresses)
    ]
    return (*items, Item(CLUSTER, CLUSTER_NAME, direct_cluster.query(security)))


def _addresses(ctx: Context, mesh: str, own: str, service: str) -> Iterator[tuple[str, int]]:
    if service == ANY_SERVICE:
        for resource in DATAPLANE.list(ctx, mesh):
            facts = dataplane_facts(ctx, mesh, resource.name)
            if facts is not None and resource.name != own:
                yield from ((i.advertised, i.port) for i in facts.inbounds if i.ready)
        return
    own_facts = dataplane_facts(ctx, mesh, own)
    mine = {(i.advertised, i.port) for i in own_facts.inbounds} if own_facts is not None else set()
    for endpoint in selected_endpoints(ctx, mesh, Selector(tags=((SERVICE_TAG, service),))):
        if (endpoint.address, endpoint.port) not in mine:
            yield endpoint.address, endpoint.port


def listener_name(address: str, port: int) -> str:
    return f"{CLUSTER_NAME}_{address}:{port}"


@derivation
def direct_listener(
    ctx: Context,
    address: str,
    port: int,
    logged: KindConfigs,
    source: TelemetrySource | None,
    counting: Counting,
) -> Encoded:
    """Return the listener that forwards connections to one proxy."""
    name = listener_name(address, port)
    draft = hcm.listener(name, address, port, "OUTBOUND") | {"bind_to_port": wrap_value(False)}
    draft["filter_chains"] = [{"filters": [hcm.tcp_proxy(name, CLUSTER_NAME)]}]
    accesslog.edit_direct(draft, name, logged, source)
    transparency.complete_listener(draft, transparency.FROM_APPLICATION)
    traffic_stats.count_traffic(draft, counting, traffic_stats.PASSTHROUGH)
    return encode(LISTENER, name, serialized(hcm.LISTENER, draft))


@derivation
def direct_cluster(ctx: Context, security: Security | None) -> Encoded:
    """Return the cluster that forwards connections to their original address, with mTLS."""
    draft: Draft = cluster.passthrough(CLUSTER_NAME)
    if security is not None:
        draft["transport_socket"] = member_socket(security)
    transparency.complete_cluster(draft)
    return encode(CLUSTER, CLUSTER_NAME, serialized(cluster.CLUSTER, draft))
