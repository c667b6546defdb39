"""Envoy's default limits and timeouts on the path of application traffic, and what a new mesh has instead."""

from typing import NamedTuple


class Limit(NamedTuple):
    """One of Envoy's settings.

    Attributes:
        in_envoy: Envoy's default.
        in_mesh: The value in a new mesh, with the field that changes it.
        scenario: The beginning of the name of a scenario that goes beyond Envoy's default.
        reason: Why there is no scenario.
    """

    setting: str
    in_envoy: str
    in_mesh: str
    scenario: str = ""
    reason: str = ""


_TOO_LONG = "Too long to wait for, so unit tests assert the configuration."
_FLOODS = "It protects against floods. No ordinary client comes near it."
_UNCHANGED = "unchanged"

LIMITS = [
    Limit("route `timeout`", "15 s", "none (MeshTimeout `http.requestTimeout`)", "timeouts.event-stream"),
    Limit(
        "`per_try_timeout`",
        "none",
        "none (MeshRetry `http.perTryTimeout`)",
        "timeouts.no-response-for-a-minute",
    ),
    Limit(
        "`stream_idle_timeout`, `stream_flush_timeout`",
        "5 min",
        "none (MeshTimeout `http.streamIdleTimeout`)",
        reason=_TOO_LONG,
    ),
    Limit(
        "`idle_timeout` of TCP and HTTP connections",
        "1 h",
        "none (MeshTimeout `idleTimeout`)",
        reason=_TOO_LONG,
    ),
    Limit(
        "`idle_timeout` of pooled connections",
        "1 h",
        "0.5 s to HTTP/1.1 servers; two thirds of `--drain-time`, so 20 s, to other proxies",
        "retries.server-closes-idle-connections",
    ),
    Limit(
        "`request_headers_timeout`, `request_timeout`",
        "none",
        "30 s for the headers at a gateway (MeshTimeout `http.requestHeadersTimeout`)",
        "timeouts.slow-upload",
    ),
    Limit(
        "`max_stream_duration`, `max_connection_duration`",
        "none",
        "unchanged, but a connection to another zone takes new requests for only 20 s",
        "grpc-calls.bidirectional-stream",
    ),
    Limit(
        "`connect_timeout`",
        "5 s",
        "5 s, and 10 s to the application (MeshTimeout `connectionTimeout`); always 5 s for passthrough",
        reason="It allows two lost packets, and only ends an attempt of which the client would otherwise not learn.",
    ),
    Limit(
        "`listener_filters_timeout`",
        "15 s",
        "unchanged at the HTTP and TLS ports of gateways; after 2 s, sidecars take a silent client for plain TCP. "
        "A MeshPassthrough then closes it, unless it allows `tcp` there, or HTTP with a `port`",
        "databases.mariadb-transaction",
    ),
    Limit("`delayed_close_timeout`", "1 s", _UNCHANGED, "http1.early-response"),
    Limit(
        "`drain_timeout`",
        "5 s",
        _UNCHANGED,
        reason="It is the time between two GOAWAY frames, and ends no request.",
    ),
    Limit(
        "TCP keepalive, HTTP/2 pings",
        "none",
        "a dead peer is noticed after 25 to 30 s",
        "dead-peers.lock-holder-is-cut-off",
    ),
    Limit(
        "`max_connections`, `max_pending_requests`",
        "1,024",
        "1,000,000 (MeshCircuitBreaker `connectionLimits`)",
        "limits.many-connections",
    ),
    Limit("`max_requests`", "1,024", "1,000,000 (the same)", "limits.many-requests"),
    Limit("`max_retries`", "3 at a time", "1,024 (the same)", reason="Without a mesh, nothing is retried."),
    Limit(
        "`max_concurrent_streams`",
        "1,024",
        "8,191 on one connection of an application, and 1,024 at a gateway; proxies open more connections",
        "http2.more-streams",
    ),
    Limit(
        "HTTP/2 stream and connection windows",
        "16 and 24 MiB",
        "1 MiB for each stream, and room for all of them",
        "http2.paused-downloads",
    ),
    Limit(
        "`per_connection_buffer_limit_bytes`",
        "1 MiB",
        "unchanged; a larger body is streamed, and not retried",
        "http1.uploads",
    ),
    Limit("`max_request_headers_kb`", "60", "64", "http1.large-request-header"),
    Limit("`max_response_headers_kb`", "60 to 80", "64", "http1.large-response-headers"),
    Limit("`max_headers_count`", "100", "2,000", "http1.many-request-headers"),
    Limit("`max_requests_per_connection`", "none", _UNCHANGED, "http1.keep-alive"),
    Limit(
        "streams that are reset right after their start",
        "several hundred on a connection",
        "10,000 a second at sidecars; unchanged at a gateway",
        "http2.clients-time-out",
    ),
    Limit("queued, empty, priority and window-update frames", "various", _UNCHANGED, reason=_FLOODS),
    Limit(
        "connections to a gateway",
        "none",
        "50,000 (the setting `proxy.gateway.globalDownstreamMaxConnections`)",
        reason="It keeps the gateway from running out of file descriptors.",
    ),
]
