"""Override Envoy's defaults so that applications behave behind a proxy as they do without one.

The defaults suit an edge proxy: they reject uncommon HTTP, limit connections, and close idle ones. Every listener and
cluster that carries application traffic is completed here, after its policies have been applied, so a value that a
policy has set takes precedence.

Applications get no HTTP/2 pings, because gRPC servers punish them. HTTP/1.1 between sidecars would keep the spelling of
headers, but is slower.
"""

from typing import NamedTuple

from mesh.naming import FAILING_HEADER, RETRIABLE_HEADER
from mesh.proxies.capabilities import Capabilities
from xds.envoy.draft import Draft, duration_ns, named_extension, seconds, wrap_value
from xds.envoy.messages import cluster, hcm, sockets

KIB = 1024
MIB = 1024 * KIB
_SECOND_NS = 1_000_000_000

# A peer that does not answer for 25 s is dead.
TCP_KEEPALIVE = {
    "keepalive_time": wrap_value(10),
    "keepalive_interval": wrap_value(5),
    "keepalive_probes": wrap_value(3),
}
HTTP2_KEEPALIVE = {"interval": seconds(10), "timeout": seconds(20)}
# A caller sends new requests to a dead instance until a ping has timed out, so it gives up sooner. The timeout outlasts
# TCP's fifth retransmission, and every frame that arrives extends it.
CALLER_KEEPALIVE = {"interval": seconds(4), "timeout": seconds(7)}
# TCP keepalive pauses while data is unacknowledged. With TCP_RTO_MAX_MS at 2 s, Linux gives up retransmitting after
# about 27 s instead of 15 minutes. TCP_USER_TIMEOUT would also close the connection of a peer that only stops reading.
RTO_MAX = {"level": 6, "name": 44, "int_value": 2000}
# TCP_USER_TIMEOUT stands in for pings: an HTTP/2 peer pauses streams by flow control, and never stops reading.
USER_TIMEOUT = {"level": 6, "name": 18, "int_value": 10_000}
# Outside the mesh, it is as long as TCP_KEEPALIVE takes, because the network may be slower to recover.
OUTSIDE_USER_TIMEOUT = USER_TIMEOUT | {"int_value": 25_000}
# That timeout also replaces the number of probes, so several must fit into it.
EARLY_TCP_KEEPALIVE = TCP_KEEPALIVE | {"keepalive_time": wrap_value(4), "keepalive_interval": wrap_value(2)}
# Without TCP_QUICKACK, Linux holds back the last packet of the TCP handshake for up to 200 ms, to send it with data.
DELAYED_ACK = {"level": 6, "name": 12, "int_value": 0}

# HTTP/2 libraries close the whole connection for a larger header field, and other callers share that connection.
HEADERS_KB_MAX = 64
HEADERS_COUNT_MAX = 2000

POOL_IDLE_S = 3600
APPLICATION_POOL_IDLE_NS = 500_000_000
"""HTTP/1.1 servers, and some HTTP/2 servers, close idle connections without notice, some after one second. A request
that is sent at that moment is lost. So the proxy closes them first."""

SAFE_METHODS = "GET|HEAD|OPTIONS"

# Envoy closes a connection after 1,000 cancellations, or 33 a second. A sidecar's connection carries those of all
# clients in its application, and these cancel many requests whenever a server is slow.
_CANCELLATIONS = {"stream_reset_burst": wrap_value(100_000), "stream_reset_rate": wrap_value(10_000)}

UPGRADE_POOL_FILTER = "raftmesh.upgrade_pool"
_SET_FILTER_STATE = "envoy.extensions.filters.http.set_filter_state.v3.Config"
_HEADER_MUTATION = "envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation"
_RETRY_HEADERS = (
    "x-envoy-retry-on",
    "x-envoy-retry-grpc-on",
    "x-envoy-max-retries",
    "x-envoy-retriable-header-names",
    "x-envoy-retriable-status-codes",
    "x-envoy-hedge-on-per-try-timeout",
)
_TIMEOUT_HEADERS = (
    "x-envoy-upstream-rq-timeout-ms",
    "x-envoy-upstream-rq-per-try-timeout-ms",
    "x-envoy-upstream-stream-duration-ms",
)


class FlowControl(NamedTuple):
    """The HTTP/2 flow control of one end of a connection.

    Attributes:
        stream_window: The bytes that one stream may receive in each round trip, and buffers while it is paused.
        streams: The number of concurrent streams on a connection. A cluster opens more connections beyond it.
    """

    stream_window: int
    streams: int

    def options(self) -> Draft:
        """Return Http2ProtocolOptions in which paused streams cannot use up the window of their connection."""
        return {
            "initial_stream_window_size": wrap_value(self.stream_window),
            "initial_connection_window_size": wrap_value(self.stream_window * self.streams),
            "max_concurrent_streams": wrap_value(self.streams),
        }


# An application may send all its calls on one connection, so listeners allow as many streams as the largest
# connection window (2 GiB) permits.
FROM_APPLICATION = FlowControl(256 * KIB, 8191)
FROM_MESH = FlowControl(MIB, 2047)
# The clients of a gateway are not trusted, so little is buffered for them.
AT_GATEWAY = FlowControl(64 * KIB, 1024)
TO_SAME_ZONE = FlowControl(MIB, 1024)
TO_OTHER_ZONE = FlowControl(4 * MIB, 511)
# A server's limit is unknown until it has sent its settings. RFC 9113 recommends that it allows at least 100 streams.
TO_APPLICATION = FlowControl(MIB, 100)
# Some servers, such as gunicorn, serve the streams of a connection in turn, so callers must not share one.
TO_LOCAL_HTTP2 = FlowControl(MIB, 1)
TO_OUTSIDE = FlowControl(4 * MIB, 100)


# --- listeners -----------------------------------------------------------------------------------


def complete_listener(draft: Draft, flow_control: FlowControl) -> None:
    """Make a listener accept all valid HTTP, and disable Envoy's default idle timeouts."""
    for proxy in hcm.tcp_proxies(draft):
        proxy.setdefault("idle_timeout", seconds(0))
    for manager in hcm.managers(draft):
        _accept_valid_http(manager, flow_control)
        manager.setdefault("stream_idle_timeout", seconds(0))
        manager["common_http_protocol_options"].setdefault("idle_timeout", seconds(0))


def _accept_valid_http(manager: Draft, flow_control: FlowControl) -> None:
    manager["http_protocol_options"] = {
        "accept_http_10": True,
        # HTTP/2 between proxies requires a host. This name is reserved, so it selects no virtual host.
        "default_host_for_http_10": "unknown.invalid",
        "allow_custom_methods": True,
        "enable_trailers": True,
        # Envoy refuses a request that offers an unknown upgrade, although a server may simply ignore the offer. RE2
        # cannot negate a word, and WebSocket is the only registered upgrade that begins with this letter.
        "ignore_http_11_upgrade": [{"safe_regex": {"regex": "[^wW].*"}}],
    }
    manager["http2_protocol_options"] = flow_control.options() | {"allow_connect": True}
    # Without filters of its own, the handshake passes those of all requests, including authorization.
    manager["upgrade_configs"] = [{"upgrade_type": "websocket"}]
    manager.setdefault("proxy_100_continue", True)
    manager["server_header_transformation"] = "PASS_THROUGH"
    manager["max_request_headers_kb"] = wrap_value(HEADERS_KB_MAX)
    common = manager.setdefault("common_http_protocol_options", {})
    common["max_headers_count"] = wrap_value(HEADERS_COUNT_MAX)


def complete_outbound(draft: Draft) -> None:
    """Set an outbound listener's HTTP options and default timeouts, and strip internal headers from its responses."""
    complete_listener(draft, FROM_APPLICATION)
    for manager in hcm.managers(draft):
        manager["http2_protocol_options"] |= _CANCELLATIONS
        remove_marks(manager["route_config"])


def pool_upgrades_apart(manager: Draft) -> None:
    """Give WebSockets their own connection pool: a Kuma proxy rejects one by closing the whole HTTP/2 connection."""
    # Envoy keeps a connection pool for each value of a hashable filter state that is shared with the upstream.
    state = {
        "object_key": UPGRADE_POOL_FILTER,
        "factory_key": "envoy.hashable_string",
        "format_string": {
            "text_format_source": {"inline_string": "%REQ(upgrade)%"},
            "omit_empty_values": True,
        },
        "skip_if_empty": True,
        "shared_with_upstream": "ONCE",
    }
    hcm.insert_http_filter(
        manager, named_extension(UPGRADE_POOL_FILTER, _SET_FILTER_STATE, {"on_request_headers": [state]})
    )


def complete_gateway(draft: Draft, *, strips_timeouts: bool) -> None:
    """Set a builtin gateway listener's HTTP options and default timeouts, and strip its clients' retry headers.

    Args:
        strips_timeouts: Whether to strip their timeout headers too, because each timeout counts against an instance.
    """
    stripped = _RETRY_HEADERS + _TIMEOUT_HEADERS if strips_timeouts else _RETRY_HEADERS
    complete_listener(draft, AT_GATEWAY)
    for manager in hcm.managers(draft):
        # Envoy obeys these headers from private addresses, which all clients have behind a TCP load balancer.
        removals = {"mutations": [{"remove": name} for name in stripped]}
        manager["early_header_mutation_extensions"] = [
            named_extension("retry_headers", _HEADER_MUTATION, removals)
        ]


def complete_last_hop(draft: Draft) -> None:
    """Set the HTTP options and default timeouts of a listener that delivers traffic from other proxies to a server.

    The listener also pings its HTTP/2 clients, and marks the failures that they can safely retry.
    """
    complete_listener(draft, FROM_MESH)
    for manager in hcm.managers(draft):
        manager["http2_protocol_options"] |= {
            **_CANCELLATIONS,
            "connection_keepalive": HTTP2_KEEPALIVE,
            # The connection carries all requests of the calling proxy, so an invalid one must not close it.
            "override_stream_error_on_invalid_http_message": wrap_value(True),
        }
        _mark_retriable_failures(manager)


def _mark_retriable_failures(manager: Draft) -> None:
    """Set RETRIABLE_HEADER on local replies that the calling proxy can safely retry. Only the last hop can tell."""
    not_delivered = {"response_flag_filter": {"flags": ["UF"]}}
    connection_lost = {"response_flag_filter": {"flags": ["UC", "UR"]}}
    method = {"name": ":method", "string_match": {"safe_regex": {"regex": SAFE_METHODS}}}
    safe_to_repeat = {"and_filter": {"filters": [connection_lost, {"header_filter": {"header": method}}]}}
    mapper = {
        "filter": {"or_filter": {"filters": [not_delivered, safe_to_repeat]}},
        "headers_to_add": [{"header": {"key": RETRIABLE_HEADER, "value": "true"}}],
    }
    manager["local_reply_config"] = {"mappers": [mapper]}
    manager["route_config"]["response_headers_to_remove"] = [RETRIABLE_HEADER]


def mark_refusals(manager: Draft) -> None:
    """Let a completed last hop also set RETRIABLE_HEADER if its cluster is unhealthy, because a check fails."""
    retriable = manager["local_reply_config"]["mappers"][0]["filter"]["or_filter"]["filters"]
    retriable.append({"response_flag_filter": {"flags": ["UH"]}})


def remove_marks(route_config: Draft) -> None:
    """Strip RETRIABLE_HEADER and FAILING_HEADER from responses, after they were used for retries and ejections.

    Otherwise an application that has executed its own request could relay the header from a service that it called.
    """
    route_config["response_headers_to_remove"] = [RETRIABLE_HEADER, FAILING_HEADER]


def retry_refused_streams(action: Draft) -> None:
    """Let a route resend the streams that an HTTP/2 server refuses unprocessed, as HTTP/2 clients do.

    Servers refuse them whenever they retire a connection, for example nginx after 1,000 requests.
    """
    action["retry_policy"] = {"retry_on": "refused-stream", "num_retries": wrap_value(3)}


def detect_dead_clients(draft: Draft, capabilities: Capabilities) -> None:
    """Enable TCP keepalive, and cap the retransmission timeout, on a listener for connections from other hosts."""
    if not capabilities.listener_keepalive:
        return
    if draft.get("bind_to_port") == wrap_value(False):
        return  # the listener for redirected traffic owns the socket
    draft["tcp_keepalive"] = TCP_KEEPALIVE
    if capabilities.caps_rto:
        draft["socket_options"] = [RTO_MAX]


# --- clusters ------------------------------------------------------------------------------------


def complete_cluster(draft: Draft, *, caps_rto: bool = False) -> None:
    """Lift a cluster's unset circuit breakers, allow TLS 1.3, and enable TCP keepalive.

    Args:
        caps_rto: Whether to also cap TCP's retransmission timeout.
    """
    cluster.remove_default_limits(draft)
    if "transport_socket" in draft:
        sockets.offer_tls_1_3(draft["transport_socket"])
    if _has_unix_socket(draft):
        return  # TCP options would fail each connection
    draft["upstream_connection_options"] = {"tcp_keepalive": TCP_KEEPALIVE}
    if caps_rto:
        draft.setdefault("upstream_bind_config", {})["socket_options"] = [RTO_MAX]


def connect_with_hello(draft: Draft) -> None:
    """Let the servers of a completed cluster accept a connection only when its ClientHello arrives.

    All its connections must have TLS, because a server that speaks first would greet 200 ms late.
    """
    _add_socket_option(draft, DELAYED_ACK)


def _add_socket_option(draft: Draft, option: Draft) -> None:
    binding = draft.setdefault("upstream_bind_config", {})
    binding["socket_options"] = [*binding.get("socket_options", ()), option]


def _has_unix_socket(draft: Draft) -> bool:
    localities = draft.get("load_assignment", {}).get("endpoints", ())
    endpoints = (endpoint for locality in localities for endpoint in locality["lb_endpoints"])
    return any("pipe" in endpoint["endpoint"]["address"] for endpoint in endpoints)


def complete_proxy_pool(draft: Draft, flow_control: FlowControl, *, pings: bool, drain_s: int) -> None:
    """Set flow control, header limits, idle timeout and keepalive for an HTTP cluster with endpoints in the mesh.

    Args:
        pings: Whether to send HTTP/2 pings. A gRPC server closes the connection of a client that sends them so often.
        drain_s: The drain time of the servers, or 0 if it is unknown.
    """
    _complete_pool(draft, flow_control, seconds(POOL_IDLE_S))
    idle = cluster.http_options(draft)["common_http_protocol_options"]["idle_timeout"]
    # Any value but the default is the choice of a policy.
    if drain_s and idle["seconds"] == POOL_IDLE_S:
        # A draining Envoy sends GOAWAY only with a response. It closes an idle connection without notice when the drain
        # ends, and a request that is sent at that moment is lost. So the caller closes it first.
        _limit_idle_time(draft, drain_s * _SECOND_NS * 2 // 3)
    if pings and (http2 := _http2_options(draft)) is not None:
        http2["connection_keepalive"] = CALLER_KEEPALIVE


def complete_server_pool(draft: Draft, flow_control: FlowControl) -> None:
    """Set flow control, header limits and idle timeout for an HTTP cluster with no further proxy before the server."""
    # Most HTTP/2 servers announce the end of a connection, and a new one to another host is expensive.
    is_http2 = _http2_options(draft) is not None
    idle_timeout = seconds(POOL_IDLE_S) if is_http2 else duration_ns(APPLICATION_POOL_IDLE_NS)
    _complete_pool(draft, flow_control, idle_timeout)


def detect_dead_servers(draft: Draft) -> None:
    """Set TCP timeouts with which a pod's HTTP/2 cluster detects a lost node as quickly as it would with pings.

    HTTP/1.1 needs nothing: a new request never shares a connection with one that waits.
    """
    if _http2_options(draft) is None:
        return
    draft["upstream_connection_options"] = {"tcp_keepalive": EARLY_TCP_KEEPALIVE}
    _add_socket_option(draft, USER_TIMEOUT)


def detect_dead_outside_servers(draft: Draft) -> None:
    """Let an external service's HTTP/2 cluster close the connection to a dead host, which all new requests share."""
    if _http2_options(draft) is not None:
        _add_socket_option(draft, OUTSIDE_USER_TIMEOUT)


def detect_dead_role_holder(draft: Draft) -> None:
    """Let a role's TCP cluster close a busy connection to a dead host, on a kernel of any version.

    Its client would wait for 15 minutes, although another instance has long had the role. That is worse than closing
    the connection of a server that stops reading.
    """
    _add_socket_option(draft, OUTSIDE_USER_TIMEOUT)


def complete_application_pool(draft: Draft, protocol: str) -> None:
    """Set flow control, header limits and idle timeout for the local application's HTTP cluster."""
    complete_server_pool(draft, TO_LOCAL_HTTP2 if protocol == "http2" else TO_APPLICATION)
    # gRPC servers serve streams concurrently, and send GOAWAY.
    if protocol != "grpc":
        # A local connection is cheap. A longer `idleTimeout` is meant for TCP ports, and would only lose requests.
        _limit_idle_time(draft, APPLICATION_POOL_IDLE_NS)


def _limit_idle_time(draft: Draft, idle_ns_max: int) -> None:
    idle = cluster.http_options(draft)["common_http_protocol_options"]["idle_timeout"]
    if idle["seconds"] * _SECOND_NS + idle.get("nanos", 0) > idle_ns_max:
        cluster.set_common_http(draft, idle_timeout=idle_ns_max)


def keep_http_version(draft: Draft) -> None:
    """Let a completed cluster speak its client's HTTP version, because an `http://` URL may also lead to gRPC."""
    options = cluster.http_options(draft)
    options["use_downstream_protocol_config"] = {
        "http_protocol_options": {"enable_trailers": True},
        "http2_protocol_options": TO_APPLICATION.options(),
        **options.pop("explicit_http_config"),
    }


def _complete_pool(draft: Draft, flow_control: FlowControl, idle_timeout: Draft) -> None:
    options = cluster.http_options(draft)
    if (http2 := _http2_options(draft)) is not None:
        http2 |= flow_control.options()
        http2["override_stream_error_on_invalid_http_message"] = wrap_value(True)
    else:
        options["explicit_http_config"] = {"http_protocol_options": {"enable_trailers": True}}
    common = options.setdefault("common_http_protocol_options", {})
    common["max_headers_count"] = wrap_value(HEADERS_COUNT_MAX)
    common["max_response_headers_kb"] = wrap_value(HEADERS_KB_MAX)
    # `idleTimeout: 0s` keeps the connections of applications open. An unused one in a pool belongs to none of them.
    if common.get("idle_timeout") in (None, duration_ns(0)):
        common["idle_timeout"] = idle_timeout


def _http2_options(draft: Draft) -> Draft | None:
    protocols: Draft = cluster.http_options(draft).get("explicit_http_config", {})
    return protocols.get("http2_protocol_options")
