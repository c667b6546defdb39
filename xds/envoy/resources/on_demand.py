"""The resources of a proxy that loads its destinations on demand.

    application --> holding chain --asks--> answer (a cluster) --> way back (a listener) --> the destination's listener

Only a connection that arrives before the destination's listener exists takes this path. The return listener
(`way_back`) uses a Unix socket: with connection tracking, Envoy would replace the PROXY header's address with that of a
TCP socket.

Envoy drops a connection whose FIN arrives before it has read that header, so a first connection that the client
half-closes at once can be lost. The destination is loaded all the same.

Envoy can load a cluster on demand, but no listener. A gateway for first calls would change their identity and policies.
"""

from collections.abc import Iterator

from mesh.proxies.capabilities import Counting
from mesh.records.loading import Place
from mesh.resource import SERVICE_TAG
from xds import demand_requests
from xds.engine import Context, Query, derivation
from xds.envoy.draft import Draft, Fields, encode_draft, named_extension, wrap_value
from xds.envoy.messages import cluster, traffic_stats
from xds.envoy.messages.sockets import plain_socket
from xds.envoy.resources.backends import Item, Profile
from xds.envoy.resources.destinations import at_cluster_ip, at_vips, service_items
from xds.model.inputs.addresses.kubernetes import Reach
from xds.model.loading import ports_in, tagged_addresses
from xds.types import CLUSTER, LISTENER, Encoded

WAY_BACK = "system_on_demand_return"
_SOCKETS = "envoy.extensions.transport_sockets"
_PROXY_PROTOCOL = "envoy.extensions.filters.listener.proxy_protocol.v3.ProxyProtocol"


@derivation
def loaded_destinations(
    ctx: Context, profile: Profile, reach: Reach, ipv6: bool, places: tuple[Place, ...]
) -> tuple[Item, ...]:
    """Return the outbound resources for the destinations that a proxy has loaded on demand and may reach."""
    return tuple(item for place in places for item in place_items(ctx, profile, reach, ipv6, place))


@derivation
def place_items(ctx: Context, profile: Profile, reach: Reach, ipv6: bool, place: Place) -> tuple[Item, ...]:
    """Return the outbound resources for one on-demand destination. They equal those of a proxy that loads all."""
    return tuple(
        item for port in ports_in(reach, place) for item in _at(ctx, profile, reach, ipv6, place, port)
    )


def _at(ctx: Context, profile: Profile, reach: Reach, ipv6: bool, place: Place, port: int) -> Iterator[Item]:
    if place.kind:
        yield from at_vips(ctx, profile, place.kind, place.name, ipv6, port)
    elif known := tagged_addresses(ctx, profile.mesh, profile.zone, place.name):
        yield from service_items(ctx, profile, ((SERVICE_TAG, place.name),), known[0].address, known[0].port)
        for cluster_ip in known[1:]:
            yield from at_cluster_ip(ctx, profile, reach, ipv6, cluster_ip)


@derivation
def listeners_of(ctx: Context, profile: Profile, reach: Reach, ipv6: bool, place: Place) -> tuple[str, ...]:
    """Return the names of the listeners of a destination."""
    items = place_items(ctx, profile, reach, ipv6, place)
    return tuple(item.name for item in items if item.type_url == LISTENER)


@derivation
def without_listeners(ctx: Context, group: Query) -> tuple[Item, ...]:
    """Return a group's resources except its listeners. Open connections still need them while the listeners drain."""
    return tuple(item for item in ctx.derive(group) if item.type_url != LISTENER)


@derivation
def way_back(ctx: Context, socket: str, counting: Counting) -> Encoded:
    """Return the Unix socket listener that hands a held connection to its destination's listener, or else closes it."""
    draft = {
        "name": WAY_BACK,
        "address": {"pipe": {"path": socket, "mode": 0o600}},
        "stat_prefix": WAY_BACK,
        "use_original_dst": wrap_value(True),
        "listener_filters": [named_extension("envoy.filters.listener.proxy_protocol", _PROXY_PROTOCOL)],
        # A listener needs a chain. None matches this one, so Envoy logs each connection that it closes as rejected.
        "filter_chains": [{"filter_chain_match": {"transport_protocol": "none"}}],
    }
    traffic_stats.count_rejections(draft, counting, traffic_stats.PASSTHROUGH)
    return encode_draft(LISTENER, draft)


@derivation
def answer(ctx: Context, name: str, socket: str, listeners: tuple[str, ...]) -> Encoded:
    """Return the cluster that satisfies an on-demand request, by forwarding held connections to the return listener.

    Args:
        listeners: The names of the destination listeners that those connections need.
    """
    plain = plain_socket()
    limits = dict.fromkeys(("max_connections", "max_pending_requests"), wrap_value(cluster.UNLIMITED))
    draft: Draft = cluster.static(name, socket, 0) | {
        "alt_stat_name": demand_requests.STATS,  # all share one set of statistics
        "circuit_breakers": {"thresholds": [limits]},
        "metadata": {
            "filter_metadata": {demand_requests.LISTENERS_METADATA: Fields(dict.fromkeys(listeners, True))}
        },
        "transport_socket": named_extension(
            "envoy.transport_sockets.upstream_proxy_protocol",
            f"{_SOCKETS}.proxy_protocol.v3.ProxyProtocolUpstreamTransport",
            {"config": {"version": "V2"}, "transport_socket": plain},
        ),
    }
    return encode_draft(CLUSTER, draft)


@derivation
def marker(ctx: Context) -> Encoded:
    """Return the empty marker cluster, by which a reconnecting proxy shows that it loads destinations on demand."""
    draft = cluster.nowhere(demand_requests.STATS) | {"name": demand_requests.MARKER}
    return encode_draft(CLUSTER, draft)
