"""Inbounds: the listener that receives traffic for the application, and the cluster of the application."""

from typing import cast

from msgspec.structs import replace

from mesh.naming import ALPN_CHECK, TRUST_BUNDLE_SECRET, contextual
from mesh.proxies.capabilities import Counting
from mesh.proxies.listener_parts import shared_prefix
from mesh.proxies.types import ORIGINAL_SOURCE_MARK
from mesh.resource import SERVICE_TAG, ZONE_TAG
from xds.ecds.split import as_listener_variant, encode_listener, encode_own_fields, with_own_fields
from xds.engine import Context, Query, derivation
from xds.envoy.draft import (
    Draft,
    copy_draft,
    duration,
    encode_draft,
    message,
    named_extension,
    seconds,
    serialized,
    wrap_value,
)
from xds.envoy.messages import cluster, failing_instances, hcm, request_ids, traffic_stats, transparency
from xds.envoy.messages.sockets import ALPN_H2, ALPN_MESH, downstream_socket, offer_h2
from xds.envoy.policies import callers, hooks, meshtls
from xds.envoy.resources import gates
from xds.envoy.resources.redirection.direct_access import own_call_chains
from xds.model.inbound import Inbound
from xds.model.inputs.dataplanes import InboundFacts
from xds.model.inputs.facts import HTTP2_PROTOCOLS, Pairs, is_http
from xds.proto import msg
from xds.types import CLUSTER, Encoded, HttpDiscovery, OwnFields, SplitOptions

ORIGINAL_SRC_FILTER = "envoy.filters.listener.original_src"
ORIGINAL_SRC = "envoy.extensions.filters.listener.original_src.v3.OriginalSrc"
CHECK_STATS = "system_liveness_check"
CHECK_S = 30
# Envoy pauses for a random part of the interval, so all attempts take about a second.
CONNECT_ATTEMPTS = 11
CONNECT_INTERVAL = "200ms"
# Together with the wait of the TLS inspector, this is the connect timeout of a calling proxy.
LATE_HANDSHAKE_S = 3
# How long an installed host waits for a ClientHello. A client that awaits its server's greeting is delayed by this.
PROMPT_HELLO_WAIT = "20ms"

# The defaults of an inbound without a MeshTimeout.
STREAM_IDLE_S = 3600
ROUTE_IDLE_S = 1800
REQUEST_S = 15
TCP_IDLE_S = 3600


@derivation
def inbound_cluster(ctx: Context, inbound: Inbound) -> Encoded:
    """Return the cluster of the application behind an inbound."""
    return _cluster_body(ctx, _reduced(inbound, "", inbound.application_address, ()))


def _reduced(inbound: Inbound, address: str, application: str, tags: Pairs) -> Inbound:
    """Return an inbound with its addresses and tags replaced, so that more proxies share the derived resources."""
    own = inbound.facts
    facts = InboundFacts(
        address, own.port, application, own.service_port, own.protocol, own.section, own.named, tags, True
    )
    return replace(inbound, facts=facts)


@derivation
def _cluster_body(ctx: Context, inbound: Inbound) -> Encoded:
    facts = inbound.facts
    draft = cluster.local(
        inbound.cluster_name,
        inbound.application_address,
        facts.service_port,
        facts.protocol,
        transparent=inbound.transparent and not inbound.original_source,
    )
    hooks.INBOUND_CLUSTER.apply(draft, inbound)
    transparency.complete_cluster(draft)
    if is_http(facts.protocol):
        transparency.complete_application_pool(draft, facts.protocol)
    if inbound.sheds_connections and is_http(facts.protocol):
        failing_instances.shed_connections(draft)
    elif facts.protocol in failing_instances.PROTOCOLS:
        failing_instances.mark_responses(
            draft, skips_when_busy=Counting.LEAN in inbound.capabilities.counting
        )
    if inbound.in_container_network:
        cluster.use_original_destination(draft)
        if facts.protocol == "http":
            transparency.keep_http_version(draft)
    return encode_draft(CLUSTER, draft)


@derivation
def inbound_listener(ctx: Context, inbound: Inbound) -> Encoded:
    """Return an inbound's listener, combining its own name, address and tags with the fields that instances share."""
    own, common = own_fields(ctx, inbound), common_part(inbound)
    if inbound.shares_parts:
        encoded = with_own_fields(shared_listener(ctx, common), own)
    else:
        listener = msg(hcm.LISTENER).FromString(own.tagged.body + _listener_body(ctx, common))
        if inbound.redirect_port:
            listener.address.socket_address.port_value = inbound.redirect_port
        encoded = encode_listener(inbound.listener_name, listener, _split_options(inbound))
    if inbound.share is None or inbound.share.instances == 1:
        return encoded
    alone = replace(inbound, share=inbound.share._replace(instances=1))
    return as_listener_variant(encoded, inbound_listener(ctx, alone))


@derivation
def instance_listener(ctx: Context, inbound: Inbound, choice: Query) -> Encoded:
    """Return the same as `inbound_listener`, under a query that stays equal when the inbound's policies change.

    Connected proxies do not run this individually, but are updated together (xds/envoy/proxies/instances.py).

    Args:
        inbound: Has no policy configs.
        choice: Derives the query of the current `shared_listener`.
    """
    return with_own_fields(ctx.derive(ctx.derive(choice)), own_fields(ctx, inbound))


def choice_of(listener: Query) -> Query | None:
    """Return the query that selects the shared listener behind an `instance_listener`; None for any other query."""
    return cast(Query, listener.args[1]) if listener.derivation is instance_listener else None


def common_part(inbound: Inbound) -> Inbound:
    """Return an inbound without the address and the tags in which the instances of its service differ."""
    facts = inbound.facts
    # Without HTTP, the statistics of permissions are named after the listener's address.
    address = "" if is_http(facts.protocol) or inbound.security is None else facts.address
    return _reduced(inbound, address, "", ((SERVICE_TAG, facts.service),))


@derivation
def shared_listener(ctx: Context, inbound: Inbound) -> Encoded:
    """Return the inbound listener that a service's instances share, so that it is split for ECDS only once.

    Args:
        inbound: A result of `common_part`.
    """
    listener = serialized(hcm.LISTENER, _listener_draft(inbound) | {"traffic_direction": "INBOUND"})
    prefix = shared_prefix(inbound.listener_name)
    return encode_listener(prefix, listener, _split_options(inbound)._replace(prefix=prefix))


def _split_options(inbound: Inbound) -> SplitOptions:
    security = inbound.security
    prefixes = security.trust_prefixes if security and security.ca_secret == TRUST_BUNDLE_SECRET else ()
    return SplitOptions(
        # At a TCP port, only the chain for liveness checks has HTTP.
        http=HttpDiscovery.MANAGER if is_http(inbound.facts.protocol) else HttpDiscovery.NONE,
        bundle_prefixes=prefixes,
        denies_early=inbound.capabilities.denies_early,
        omits_tags=inbound.capabilities.discovers_filters,
        connection_log=inbound.connection_log,
    )


def own_fields(ctx: Context, inbound: Inbound) -> OwnFields:
    """Return an inbound listener's instance-specific fields (name, address and tags), which no policy affects."""
    return _listener_head(ctx, inbound.listener_name, inbound.facts, inbound.envoy_zone)


@derivation
def _listener_head(ctx: Context, name: str, facts: InboundFacts, envoy_zone: str) -> OwnFields:
    draft = hcm.listener(name, facts.address, facts.port, "INBOUND")
    hcm.set_tags(draft, {**dict(facts.tags), ZONE_TAG: envoy_zone} if envoy_zone else facts.tags)
    return encode_own_fields(message(hcm.LISTENER, draft))


@derivation
def _listener_body(ctx: Context, inbound: Inbound) -> bytes:
    """Serialize the fields that instances share in an inbound listener: all but name, address, direction and tags."""
    return serialized(hcm.LISTENER, _listener_draft(inbound))


def _listener_draft(inbound: Inbound) -> Draft:
    draft: Draft = {}
    draft["enable_reuse_port"] = wrap_value(inbound.capabilities.reuse_port)
    if inbound.redirect_port:
        draft["use_original_dst"] = wrap_value(True)
    elif inbound.transparent:
        draft["bind_to_port"] = wrap_value(False)
    chain: Draft = {"filters": [_filter(inbound)]}
    if inbound.kafka:
        chain["filters"].insert(0, hcm.kafka(inbound.cluster_name))
    draft["filter_chains"] = _secured(draft, chain, inbound)
    if inbound.asks_server_names:
        hcm.add_tls_inspector(draft)
    if inbound.original_source:
        # This applies to all callers, because Envoy chooses the source before the handshake shows who calls.
        original_source = named_extension(ORIGINAL_SRC_FILTER, ORIGINAL_SRC, {"mark": ORIGINAL_SOURCE_MARK})
        # It goes first, because Envoy skips the remaining filters when an inspector times out.
        draft.setdefault("listener_filters", []).insert(0, original_source)
    hooks.INBOUND_LISTENER.apply(draft, inbound)
    transparency.complete_last_hop(draft)
    transparency.detect_dead_clients(draft, inbound.capabilities)
    callers.note_callers(hcm.managers(draft), inbound.rules)
    is_lean = Counting.LEAN in inbound.capabilities.counting
    if is_lean:
        request_ids.omit_unread(draft, (text for _, text in (*inbound.rules, *inbound.proxy)))
        if inbound.facts.protocol in failing_instances.PROTOCOLS:
            for manager in hcm.managers(draft):
                failing_instances.replace_marks(manager["route_config"])
    traffic_stats.count_traffic(
        draft,
        inbound.capabilities.counting,
        traffic_stats.INBOUND,
        str(inbound.facts.port),
        peers_have_one_uri=is_lean and not inbound.callers_mesh,
    )
    if meshtls.permissive(inbound):
        traffic_stats.count_plaintext(draft, inbound.capabilities.counting)
    if inbound.gates:
        gates.add_gates(draft, inbound)
    if inbound.answers_checks and inbound.security is not None:
        _add_check_chain(draft)
    if inbound.own_calls is not None:
        draft["filter_chains"] += own_call_chains(inbound, inbound.own_calls)
    return draft


def _add_check_chain(draft: Draft) -> None:
    """Add a filter chain that completes a liveness check's TLS handshake without connecting to the application.

    The checks come from `cluster.set_checks`. The chain needs no policies, because its filter has no routes and only
    closes the connection.
    """
    secured = next(chain for chain in draft["filter_chains"] if "transport_socket" in chain)
    manager = hcm.system_manager(CHECK_STATS, hcm.route_config(CHECK_STATS, CHECK_STATS, []))
    manager["typed_config"]["common_http_protocol_options"] = {"max_connection_duration": seconds(CHECK_S)}
    # Envoy does not go back once the transport protocol has matched, so that must equal the one of the secured chain.
    match = secured.get("filter_chain_match", {}) | {"application_protocols": [ALPN_CHECK]}
    hcm.add_tls_inspector(draft)
    draft["filter_chains"].append(
        {"filter_chain_match": match, "transport_socket": secured["transport_socket"], "filters": [manager]}
    )


def _secured(draft: Draft, chain: Draft, inbound: Inbound) -> list[Draft]:
    """Return an inbound's filter chains for its mTLS mode. Permissive mode also accepts plain text and non-mesh TLS."""
    security = inbound.security
    if security is None:
        return [chain]
    secured = chain | {"transport_socket": downstream_socket(security)}
    protocols = [ALPN_MESH]
    if security.offers_h2 and inbound.facts.protocol in HTTP2_PROTOCOLS:
        offer_h2(secured["transport_socket"])
        protocols.append(ALPN_H2)  # safe for non-mesh TLS, which the HTTP filter could not read anyway
    is_permissive = meshtls.permissive(inbound)
    is_tcp = inbound.facts.protocol == "tcp"
    # With our runner, both modes have the same listener filters and the same chain for proxies, so a change of the
    # mode keeps the mTLS connections. HTTP chains can only be replaced all together (xds/ecds/split.py).
    keeps_mtls = is_tcp and Counting.ADDRESSES in inbound.capabilities.counting
    keeps_mtls |= bool(inbound.connection_log) and not is_http(inbound.facts.protocol)
    # At a floating address, the chains must tell other proxies from the host's own calls.
    if not is_permissive and not keeps_mtls and inbound.own_calls is None:
        return [secured]
    hcm.add_tls_inspector(draft)
    if is_tcp:
        hcm.serve_silent_clients(draft)
    handshake_s = LATE_HANDSHAKE_S
    if is_tcp and inbound.capabilities.expects_prompt_hello:
        draft["listener_filters_timeout"] = duration(PROMPT_HELLO_WAIT)
        handshake_s += hcm.SILENT_CLIENT_S
    others = chain if is_permissive else secured
    plain = copy_draft(others) | {"filter_chain_match": {"transport_protocol": "raw_buffer"}}
    foreign = copy_draft(others) | {"filter_chain_match": {"transport_protocol": "tls"}}
    secured["filter_chain_match"] = {"transport_protocol": "tls", "application_protocols": protocols}
    if is_permissive:
        return [plain, foreign, secured]
    # A plaintext client that waits for the server's greeting would hang, and would never be reported.
    plain["transport_socket_connect_timeout"] = seconds(handshake_s)
    return [secured, foreign, plain]


def _tcp_filter(inbound: Inbound) -> Draft:
    proxy = hcm.tcp_proxy(inbound.cluster_name, inbound.cluster_name, TCP_IDLE_S)
    if inbound.original_source and not inbound.in_container_network:
        # A clustered application would retry a refused connection, but its proxy has already accepted it.
        interval = duration(CONNECT_INTERVAL)
        proxy["typed_config"] |= {
            "max_connect_attempts": wrap_value(CONNECT_ATTEMPTS),
            "backoff_options": {"base_interval": interval, "max_interval": interval},
        }
    return proxy


def _filter(inbound: Inbound) -> Draft:
    facts = inbound.facts
    if not is_http(facts.protocol):
        return _tcp_filter(inbound)
    route: Draft = {
        "match": {"prefix": "/"},
        "route": {
            "cluster": inbound.cluster_name,
            "timeout": seconds(REQUEST_S),
            "idle_timeout": seconds(ROUTE_IDLE_S),
        },
    }
    if facts.protocol in HTTP2_PROTOCOLS:
        transparency.retry_refused_streams(route["route"])
    host = (
        contextual("inbound", facts.section)
        if inbound.capabilities.unified or not facts.service
        else facts.service
    )
    routes = hcm.route_config(inbound.route_name, host, [route])
    routes["request_headers_to_remove"] = ["x-kuma-tags"]
    manager = hcm.http_manager(inbound.cluster_name, routes, grpc=facts.protocol == "grpc")
    manager["typed_config"] |= {
        "common_http_protocol_options": {"idle_timeout": seconds(0)},
        "request_headers_timeout": seconds(0),
        "stream_idle_timeout": seconds(STREAM_IDLE_S),
        "forward_client_cert_details": "SANITIZE_SET",
        "set_current_client_cert_details": {"uri": True},
    }
    return manager
