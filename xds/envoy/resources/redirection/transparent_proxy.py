"""Transparent proxying: the two listeners to which the host redirects all traffic.

They forward traffic that no other listener accepts to its original destination: to addresses outside the mesh, and to
ports of the application without an inbound. They also exist if no traffic may leave the mesh, because all redirected
traffic arrives at them first, including that for other listeners.
"""

from mesh import naming
from mesh.proxies.capabilities import Counting
from xds.ecds.split import encode_listener
from xds.encode import encode
from xds.engine import Context, derivation
from xds.envoy.draft import Draft, encode_draft, serialized, wrap_value
from xds.envoy.messages import cluster, forward_proxy, hcm, holding, outside, traffic_stats, transparency
from xds.envoy.policies import hooks
from xds.model.loading import listed_addresses
from xds.model.transparent_proxy import Match, Passthrough, Resolution
from xds.types import CLUSTER, LISTENER, Encoded, HttpDiscovery, SplitOptions

ANY_ADDRESS = {4: "0.0.0.0", 6: "::"}


@derivation
def passthrough_listener(ctx: Context, passthrough: Passthrough) -> Encoded:
    """Return the listener for redirected traffic."""
    name, inbound = passthrough.name, passthrough.direction == "inbound"
    address = ANY_ADDRESS[passthrough.ip_version]
    draft = hcm.listener(name, address, passthrough.port, "INBOUND" if inbound else "OUTBOUND")
    draft["use_original_dst"] = wrap_value(True)
    if inbound:
        draft["enable_reuse_port"] = wrap_value(passthrough.capabilities.reuse_port)
        transparency.detect_dead_clients(draft, passthrough.capabilities)
    draft["filter_chains"] = _chains(passthrough)
    hooks.PASSTHROUGH.apply(draft, passthrough)
    if passthrough.capabilities.discovers_http_filters and not inbound:
        hcm.serve_silent_clients(draft)  # also without inspectors, so that adding them changes nothing else
    transparency.complete_listener(draft, transparency.FROM_APPLICATION)
    if (held := passthrough.holding) is not None:
        is_ipv6 = passthrough.ip_version == 6
        listed = [
            held_address for held_address in listed_addresses(ctx, *held) if (":" in held_address) == is_ipv6
        ]
        holding.hold_connections(draft, listed, in_range=not (is_ipv6 or held.lists_all))
    if inbound:
        traffic_stats.count_plaintext(draft, passthrough.capabilities.counting)
    else:
        traffic_stats.count_traffic(
            draft, passthrough.capabilities.counting, traffic_stats.PASSTHROUGH, names_chains=held is not None
        )
    body = serialized(hcm.LISTENER, draft)
    if inbound:  # its chains only change when a port is opened or closed
        return encode(LISTENER, name, body)
    closed = () if passthrough.allows_all else (name,)
    options = SplitOptions(
        HttpDiscovery.FILTERS,
        restricts_destinations=True,
        closed_clusters=closed,
        discovers_inspectors=passthrough.capabilities.discovers_http_filters,
    )
    return encode_listener(name, body, options)


def _chains(passthrough: Passthrough) -> list[Draft]:
    """Return a passthrough listener's filter chains, which forward or close connections by destination port.

    None of them authenticates the client. Envoy closes a connection that matches no chain.
    """

    def chain(target: str, port: int = 0) -> Draft:
        match = {"filter_chain_match": {"destination_port": wrap_value(port)}} if port else {}
        return match | {"filters": [hcm.tcp_proxy(target, target)]}

    name, nowhere = passthrough.name, naming.NO_DESTINATION_INBOUND
    closed = [chain(nowhere, port) for port in passthrough.closed]
    if passthrough.ports is None:
        return [*closed, chain(name)]
    chains = [*closed, *(chain(name, port) for port in passthrough.ports)]
    # Only a connection that matches a chain is counted with its client and port.
    if not chains or Counting.ADDRESSES in passthrough.capabilities.counting:
        chains.append(chain(nowhere))
    return chains


@derivation
def passthrough_cluster(
    ctx: Context, direction: str, ip_version: int, unified: bool, caps_rto: bool
) -> Encoded:
    """Return the cluster that forwards traffic to its original destination."""
    name = naming.passthrough_name(direction, ip_version, unified=unified)
    draft = cluster.passthrough(name, inbound_ip_version=ip_version if direction == "inbound" else 0)
    transparency.complete_cluster(draft, caps_rto=caps_rto)
    return encode_draft(CLUSTER, draft)


@derivation
def matched_cluster(
    ctx: Context, match: Match, http2: bool | None, resolution: Resolution, caps_rto: bool
) -> Encoded:
    """Return the cluster of an allowed destination outside the mesh."""
    name = match.cluster
    if resolution.forwards(match):
        draft = forward_proxy.forwarding_cluster(name, ipv6=resolution.ipv6)
    elif match.kind == "Domain" and not match.is_dynamic:
        draft = outside.named_server(name, match.value, match.port, ipv6=resolution.ipv6)
    else:
        draft = cluster.passthrough(name)
    transparency.complete_cluster(draft, caps_rto=caps_rto)
    if http2 is not None:
        cluster.set_http_version(draft, http2=http2)
        transparency.complete_server_pool(draft, transparency.TO_OUTSIDE)
    return encode_draft(CLUSTER, draft)


@derivation
def no_destination_cluster(ctx: Context) -> Encoded:
    """Return the cluster without endpoints that closes inbound connections to disallowed ports."""
    name = naming.NO_DESTINATION_INBOUND
    return encode_draft(CLUSTER, cluster.nowhere(name))
