"""The outbounds of a proxy in container networks, whose application calls its peers at their own addresses.

    application --> port 15003 --+--> the listener of a declared port --+--> the same address and port, with mTLS
                                 +--> the filter chain of the address --+

An address only selects the service whose policies apply, and whose identity the server must prove. So a false claim of
an address can make calls fail, but does not divert them.

Only proxies with the same tag `raftmesh.io/container-network` see a claim, and a token must allow that tag. Of two
claims, the proxy that connected last wins. Calls to unclaimed addresses are closed, unless the service has the label
`raftmesh.io/calls-outsiders`. A killed sidecar keeps its claim until it returns or is deleted, so an outsider that
gets its address cannot be called meanwhile.

A catch-all inbound at port 49151 serves the undeclared ports. They cannot be declared as they open, because the first
call comes sooner. Their protocol is not detected, because a server that speaks first would wait. HTTP ports keep the
client's HTTP version on all hops, because gRPC endpoints are often written as `http://` URLs.

A probe holds each SYN for up to 250 ms, so that a closed port is refused. After that, Envoy gets the connection, so
one to a silent address opens and then fails.
"""

from msgspec.structs import replace

from mesh import naming
from mesh.kinds.observability.insights import DATAPLANE_INSIGHT
from mesh.proxies.capabilities import Counting
from mesh.proxies.container_networks import CATCH_ALL_PORT, NETWORK_REDIRECT_PORT, NETWORK_TAG
from xds.ecds.split import encode_listener
from xds.engine import Context, derivation
from xds.envoy.draft import Draft, message, wrap_value
from xds.envoy.messages import hcm, traffic_stats, transparency
from xds.envoy.resources.backends import Item, Profile
from xds.envoy.resources.destinations import outbound_items, unplaced_outbound
from xds.envoy.resources.outbound import outbound_listener
from xds.model.inputs.dataplanes import InboundFacts, dataplane_facts
from xds.model.outbound import Outbound
from xds.proto import msg
from xds.types import LISTENER, Encoded, SplitOptions

LISTENER_NAME = "outbound:container-networks"


@derivation
def network_destinations(
    ctx: Context, profile: Profile, own_addresses: tuple[str, ...], calls_outsiders: bool
) -> tuple[Item, ...]:
    """Return the listeners and clusters for all peers in a proxy's networks."""
    passthrough = naming.passthrough_name("outbound", 4, unified=profile.unified) if calls_outsiders else ""
    # A unified name has no address, so all instances of a service would get the same one.
    profile = replace(profile, unified=False)
    items: list[Item] = []
    catch_alls: dict[str, Outbound] = {}
    for inbound in _peer_inbounds(ctx, profile.mesh, profile.networks):
        # Envoy refuses a second listener at the address of an inbound.
        if inbound.address in own_addresses:
            continue
        destination = ("MeshService", inbound.service, inbound.port)
        if inbound.port != CATCH_ALL_PORT:
            items += outbound_items(ctx, profile, *destination, inbound.address, inbound.port)
            continue
        unplaced = unplaced_outbound(ctx, profile, *destination)
        if unplaced is not None and not unplaced[0].http:
            outbound, clusters = unplaced
            catch_alls[inbound.address] = replace(outbound, name=LISTENER_NAME, address=inbound.address)
            items += clusters
    listener = network_listener.query(tuple(catch_alls.values()), passthrough, profile.capabilities.counting)
    return (Item(LISTENER, LISTENER_NAME, listener), *items)


@derivation
def network_listener(
    ctx: Context, catch_alls: tuple[Outbound, ...], passthrough: str, counting: Counting
) -> Encoded:
    """Return the listener for all connections into the proxy's networks.

    Args:
        catch_alls: The outbound of each peer address.
        passthrough: The cluster for all other addresses; "" to close their connections.
    """
    draft = hcm.listener(LISTENER_NAME, "0.0.0.0", NETWORK_REDIRECT_PORT, "OUTBOUND")
    draft["use_original_dst"] = wrap_value(True)
    filters: list[Draft] = [hcm.tcp_proxy(passthrough, passthrough)] if passthrough else []
    draft["filter_chains"] = [{"filters": filters}]
    transparency.complete_outbound(draft)
    traffic_stats.count_traffic(draft, counting, traffic_stats.OUTBOUND, names_chains=True)
    listener = message(hcm.LISTENER, draft)
    # With one chain for all addresses of a service, scaling it would drain its open connections.
    for outbound in catch_alls:
        (chain,) = msg(hcm.LISTENER).FromString(outbound_listener(ctx, outbound).body).filter_chains
        chain.name = outbound.route_config
        chain.filter_chain_match.prefix_ranges.add(address_prefix=outbound.address, prefix_len=wrap_value(32))
        listener.filter_chains.append(chain)
    return encode_listener(LISTENER_NAME, listener, SplitOptions())


@derivation
def _peer_inbounds(ctx: Context, mesh: str, networks: tuple[str, ...]) -> tuple[InboundFacts, ...]:
    """Return the IPv4 inbounds in these networks. Those at one address all belong to one Dataplane."""
    claims: dict[str, dict[str, list[InboundFacts]]] = {}
    for network in networks:
        for key in ctx.lookup("dataplane_by_tag", mesh, NETWORK_TAG, network):
            facts = dataplane_facts(ctx, mesh, key.name)
            if facts is None or not facts.networks:
                continue
            for inbound in facts.inbounds:
                if (NETWORK_TAG, network) in inbound.tags and ":" not in inbound.address:
                    claims.setdefault(inbound.address, {}).setdefault(key.name, []).append(inbound)
    inbounds = []
    for _, by_dataplane in sorted(claims.items()):
        # Docker reuses the address of a killed container, whose Dataplane stays for a while but never connects again.
        owner = max(sorted(by_dataplane), key=lambda name: _connected_at(ctx, mesh, name))
        inbounds += by_dataplane[owner]
    return tuple(inbounds)


@derivation
def _connected_at(ctx: Context, mesh: str, name: str) -> str:
    """Return when a proxy last connected to the control plane, in RFC 3339; "" if it never did."""
    insight = DATAPLANE_INSIGHT.get(ctx, mesh, name)
    if insight is None or not insight.spec.subscriptions:
        return ""
    return insight.spec.subscriptions[-1].connect_time or ""
