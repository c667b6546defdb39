"""The access loggers with which a proxy counts its requests and connections.

Each statistic has one tag, whose value is the fields of a format below, joined by ";". Envoy appends it to the name, so
the control plane finds all that it knows about a series by one look-up (observe/traffic/counting/series.py).
No field comes from a path or header. **Any change here drains the connections of every proxy,** unless it depends
on a new flag of `Counting`, which a proxy gets only when it starts.

A caller's series has no address, or there would be one for each instance; only failed attempts have one. Open TCP
connections are counted by each cluster's gauge, because periodic log entries would appear in users' access logs, too.
"""

from functools import cache, lru_cache
from typing import Any

from mesh.naming import NO_DESTINATION_INBOUND
from mesh.proxies.capabilities import Counting
from xds.ecds.early_denial import CLUSTER_STATE
from xds.encode import LABELS_METADATA, LB_METADATA
from xds.envoy.draft import Draft, Typed, message, named_extension, seconds, wrap_value
from xds.envoy.messages import hcm, tap
from xds.limits import STAT_SERIES_MAX
from xds.types import STAT_SCOPE

OUTBOUND, INBOUND, PASSTHROUGH, ZONE = "out", "in", "pass", "zone"
"""The listener roles, called sides, by which traffic statistics are labelled."""

PLAINTEXT_INTERVAL_S = 5
"""How often an open plaintext connection is counted again."""
CONNECTED = "TcpUpstreamConnected"
"""The last field of the counter `plain` for a new connection."""
STREAMING = "DownstreamPeriodic"
"""The same for an HTTP request that has been open for PLAINTEXT_INTERVAL_S."""
CLOSED_PORT = "closed"
"""The same for a connection that the inbound passthrough listener rejects."""

_DIRECT_INTERVAL_S = 600
# The clients of a public port must not fill the reports.
_PLAINTEXT_SERIES_MAX = 256
_LOG = "envoy.config.accesslog.v3.AccessLog"
_STATS = "envoy.extensions.access_loggers.stats.v3.Config"
_CEL = "envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter"
# Latency is measured to the first response byte. Every request with a status has that time, but not always an end time.
_LATENCY = "%COMMON_DURATION(DS_RX_BEG:DS_TX_BEG:us)%"
_CLUSTER = "%UPSTREAM_CLUSTER_RAW%"
_ENDPOINT = ",".join(
    f"%UPSTREAM_METADATA({path})%"
    for path in (f"{LB_METADATA}:version", f"{LABELS_METADATA}:version", f"{LB_METADATA}:kuma.io/zone")
)
# The first URI only: the others are tags, which may differ for each instance.
_PEER = "%CEL(connection.uri_san_peer_certificate)%"
# All URIs, joined by commas. Without the CEL interpreter, a request takes 3 % less CPU time.
_PEER_URIS = "%DOWNSTREAM_PEER_URI_SAN%"
_OF_REQUEST = "%RESPONSE_CODE%;%GRPC_STATUS_NUMBER%;%RESPONSE_FLAGS%;%UPSTREAM_REQUEST_ATTEMPT_COUNT%"
_OF_CONNECTION = "0;-;%RESPONSE_FLAGS%;%UPSTREAM_REQUEST_ATTEMPT_COUNT%"
_UPSTREAM_FAILURE = "%UPSTREAM_TRANSPORT_FAILURE_REASON%"
_DOWNSTREAM_FAILURE = "%DOWNSTREAM_TRANSPORT_FAILURE_REASON%"
# The caller has sent something, or has waited, and has received nothing. A probe of the port does neither.
_UNANSWERED = "%CEL(response.size == 0 && (request.size > 0 || request.duration > duration('0.5s')))%"
# In a listener's log, these are the sizes of the connection's payload, without TLS.
_EMPTY = "request.size == 0 && response.size == 0"
_GRPC_FAILURES = ("DEADLINE_EXCEEDED", "UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS")
# Eviction leaves the series of at most five reports. So Envoy, which does not count what it drops, only reaches its cap
# after a report that the control plane has counted as capped.
_SERIES_MAX = 5 * STAT_SERIES_MAX


def count_traffic(
    listener: Draft,
    counting: Counting,
    side: str,
    name: str = "",
    *,
    names_chains: bool = False,
    peers_have_one_uri: bool = False,
) -> None:
    """Add the access loggers that count requests and connections to a finished listener, after those of policies.

    Args:
        name: The listener's label in each series: an outbound's KRI or service, or an inbound's port.
        names_chains: Whether to use the filter chain's name instead, because the chains serve different destinations.
        peers_have_one_uri: Whether the certificates of an inbound's clients have an identity, but no tags.
    """
    if not counting:
        return
    name = "%FILTER_CHAIN_NAME%" if names_chains else name.replace("%", "").replace(";", "")
    peer = _PEER_URIS if peers_have_one_uri else _PEER
    managers = list(hcm.managers(listener))
    for manager in managers:
        _append(manager, "access_log", _request_loggers(counting, side, name, peer))
        if side != ZONE:
            tapping = tap.logger(
                is_inbound=side == INBOUND, has_log_service=Counting.OTEL_LOG_SERVICE in counting
            )
            _append(manager, "access_log", (tapping,))
        if side != INBOUND:
            _append(
                manager["http_filters"][-1]["typed_config"], "upstream_log", _attempt_loggers(counting, side)
            )
    # All meshes share an egress's listener, which the first TCP service of one must not drain.
    # An egress with an older Envoy may be running without these loggers, and adding them would drain it.
    is_shared = side == ZONE and Counting.EARLY_DENIALS in counting
    if is_shared or not managers or any(hcm.tcp_proxies(listener)):
        _append(listener, "access_log", _connection_loggers(counting, side, name))
    if side != OUTBOUND:
        _append(listener, "access_log", _rejection_loggers(counting, side, name))
    if managers and name and side in (OUTBOUND, INBOUND):
        _append(listener, "access_log", _empty_connection_loggers(counting, side, name))


def count_rejections(listener: Draft, counting: Counting, side: str) -> None:
    """Add only the counter of rejected connections (`reject`), to a listener that serves no connection itself."""
    if counting:
        _append(listener, "access_log", _rejection_loggers(counting, side, ""))


def count_handshakes(listener: Draft, counting: Counting, port: int) -> None:
    """Add the `tls` counter to a gateway listener that terminates TLS. It counts connections when they close."""
    terminates_tls = any("transport_socket" in chain for chain in listener["filter_chains"])
    if terminates_tls and counting:
        # Anybody can connect, so neither the client's address nor its server name may be in a series.
        has_name = "%CEL(connection.requested_server_name != '')%"
        fields = f"{port};%DOWNSTREAM_TLS_VERSION%;{has_name};%CEL({_EMPTY})%;%RESPONSE_FLAGS%;{_DOWNSTREAM_FAILURE}"
        _append(listener, "access_log", (_logger(counting, {"counters": [_counter("tls", fields)]}),))


def count_plaintext(listener: Draft, counting: Counting) -> None:
    """Add the counter `plain` (`port;client address;server address;event`) to an inbound's chains without mTLS."""
    if Counting.ADDRESSES not in counting:
        return
    chains = {
        "filter_chains": [chain for chain in listener["filter_chains"] if "transport_socket" not in chain]
    }

    def logger(event: str, only: Draft | None = None, scope: str = "plaintext") -> Any:
        addresses = "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT%;%DOWNSTREAM_LOCAL_ADDRESS_WITHOUT_PORT%"
        fields = f"%DOWNSTREAM_LOCAL_PORT%;{addresses};{event}"
        return _logger(counting, {"counters": [_counter("plain", fields)]}, only, scope)

    for proxy in hcm.tcp_proxies(chains):
        if proxy.get("cluster") == NO_DESTINATION_INBOUND:
            # A port scan must not displace the callers that keep a port from becoming strict.
            _append(proxy, "access_log", (logger(CLOSED_PORT, scope="closed"),))
        else:
            _log_while_open(proxy, logger("%ACCESS_LOG_TYPE%", _while_open()), PLAINTEXT_INTERVAL_S)
    for manager in hcm.managers(chains):
        # A gRPC stream, an event stream or a WebSocket may never end.
        manager["access_log"] = [
            *map(_only_at_end, manager.get("access_log", ())),
            logger("%ACCESS_LOG_TYPE%"),
        ]
        manager["access_log_options"] = {"access_log_flush_interval": seconds(PLAINTEXT_INTERVAL_S)}
    if any(hcm.managers(chains)):
        # A request does not tell the age of its connection. One that closes this early was new.
        is_new = _where("!connection.mtls && response.size > 0 && request.duration < duration('10s')")
        _append(listener, "access_log", (logger(CONNECTED, is_new),))


def count_direct_access(listener: Draft, counting: Counting) -> None:
    """Add the counters of a direct-access listener. `open` also shows a pooled connection, which never closes."""
    if Counting.ADDRESSES not in counting:
        count_traffic(listener, counting, PASSTHROUGH)
        return
    count_traffic(listener, counting, PASSTHROUGH, listener["name"])
    logger = _logger(counting, {"counters": [_counter("open", listener["name"])]}, _while_open())
    for proxy in hcm.tcp_proxies(listener):
        _log_while_open(proxy, logger, _DIRECT_INTERVAL_S)


def _log_while_open(proxy: Draft, logger: Any, interval_s: int) -> None:
    """Make a TCP proxy log a connection when it opens, and then periodically. Policies still log only its end."""
    proxy["access_log"] = [*map(_only_at_end, proxy.get("access_log", ())), logger]
    proxy["access_log_options"] = {
        "flush_access_log_on_connected": True,
        "access_log_flush_interval": seconds(interval_s),
    }


def _only_at_end(logger: Any) -> Draft:
    """Return a copy of an AccessLog, given as a draft or a message, that ignores open connections and requests."""
    draft: Draft = (
        logger if isinstance(logger, dict) else {field.name: value for field, value in logger.ListFields()}
    )
    at_end = _while_open(exclude=True)
    return draft | {
        "filter": {"and_filter": {"filters": [at_end, draft["filter"]]}} if "filter" in draft else at_end
    }


def _while_open(*, exclude: bool = False) -> Draft:
    return {"log_type_filter": {"types": [CONNECTED, "TcpPeriodic", STREAMING], "exclude": exclude}}


def _append(draft: Draft, field: str, loggers: tuple[Any, ...]) -> None:
    draft[field] = [*draft.get(field, ()), *loggers]


def _head(side: str, name: str, peer: str = _PEER) -> str:
    """Return the format of a series' leading fields: `side;name;cluster;endpoint;peer`.

    For an inbound, the endpoint is the application's address.
    """
    if side == INBOUND:
        return f"{side};{name};;%UPSTREAM_HOST%;{peer}"
    return f"{side};{name};{_CLUSTER};{_ENDPOINT};{peer if side == ZONE else ''}"


@lru_cache(maxsize=64)
def _request_loggers(counting: Counting, side: str, name: str, peer: str) -> tuple[Any, ...]:
    """Return the access loggers that count HTTP requests and measure their latency.

    The counter `rq` and the histogram `timed` have the same fields. Each request is recorded in only one of them,
    because a histogram also has a count.
    """
    fields = f"{_head(side, name, peer)};{_OF_REQUEST};%RESPONSE_CODE_DETAILS%"
    if side == INBOUND:  # a histogram for each caller would double the size of a report
        untagged = {
            "stat": {"name": f"time.k.{name}"},
            "value_format": _LATENCY,
        }  # a tag costs time in each request
        return (_logger(counting, {"counters": [_counter("rq", fields)], "histograms": [untagged]}),)
    return (
        _logger(counting, {"histograms": [_histogram("timed", fields)]}),
        _logger(counting, {"counters": [_counter("rq", fields)]}, _status("LE", 0)),
    )


@cache
def _attempt_loggers(counting: Counting, side: str) -> tuple[Any, ...]:
    """Return the upstream loggers that count failed attempts by address (`try`) and mirrored requests (`copy`).

    No other logger sees mirrored requests.
    """
    fields = f"{side};%UPSTREAM_HOST%;{_CLUSTER};{_ENDPOINT};;{_OF_REQUEST};{_UPSTREAM_FAILURE}"
    failed = _any(
        _status("GE", 500),
        _status("LE", 0),
        {"response_flag_filter": {}},
        {"grpc_status_filter": {"statuses": _GRPC_FAILURES}},
    )
    mirrored = {"header_filter": {"header": {"name": ":authority", "string_match": {"contains": "-shadow"}}}}
    return (
        _logger(counting, {"counters": [_counter("try", fields)]}, failed, "failures"),
        _logger(counting, {"counters": [_counter("copy", _CLUSTER)]}, mirrored),
    )


@lru_cache(maxsize=64)
def _connection_loggers(counting: Counting, side: str, name: str) -> tuple[Any, ...]:
    """Return the access loggers that count closed connections (`cx`), and failed ones by address (`dial`)."""
    why = f"%CONNECTION_TERMINATION_DETAILS% %DOWNSTREAM_LOCAL_CLOSE_REASON% {_UPSTREAM_FAILURE}"
    if side in (INBOUND, ZONE) and Counting.EARLY_DENIALS in counting:
        why = f"%FILTER_STATE({CLUSTER_STATE}:PLAIN)% {why}"
    why += f" downstream:{_DOWNSTREAM_FAILURE}" if side in (INBOUND, ZONE) else ""
    why += f" unanswered:{_UNANSWERED}" if side == OUTBOUND else ""
    closed = _logger(counting, {"counters": [_counter("cx", f"{_head(side, name)};{_OF_CONNECTION};{why}")]})
    if side == INBOUND:
        return (closed,)
    address = "%DOWNSTREAM_LOCAL_ADDRESS%" if side == PASSTHROUGH else "%UPSTREAM_HOST%"
    chain = name if side == PASSTHROUGH else ""
    fields = f"{side};{address};{_CLUSTER};{_ENDPOINT};{chain};{_OF_CONNECTION};{_UPSTREAM_FAILURE}"
    failed: Draft = {"response_flag_filter": {}}
    return closed, _logger(counting, {"counters": [_counter("dial", fields)]}, failed, "failures")


@lru_cache(maxsize=64)
def _rejection_loggers(counting: Counting, side: str, name: str) -> tuple[Any, ...]:
    """Return the access logger that counts connections that match no filter chain or fail their handshake (`reject`).

    Each series has the client's address, or the original destination for passthrough traffic.
    """
    address = (
        "%DOWNSTREAM_LOCAL_ADDRESS%"
        if side == PASSTHROUGH
        else "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT%"
    )
    denied = "" if side == PASSTHROUGH else _DOWNSTREAM_FAILURE
    rejected = [
        {"response_flag_filter": {"flags": ["NR"]}},
        _where("connection.transport_failure_reason != ''"),
    ]
    if side == INBOUND and Counting.ADDRESSES in counting:
        # Envoy reports no transport failure for a client that has not begun its handshake in time.
        rejected.append(_where("connection.termination_details == 'transport socket timeout was reached'"))
        denied += " %DOWNSTREAM_LOCAL_CLOSE_REASON%"
    fields = f"{side};{name};;;{address};{_OF_CONNECTION};{denied}"
    return (_logger(counting, {"counters": [_counter("reject", fields)]}, _any(*rejected), "failures"),)


@lru_cache(maxsize=64)
def _empty_connection_loggers(counting: Counting, side: str, name: str) -> tuple[Any, ...]:
    """Return the access logger that counts HTTP connections whose client waited but sent nothing (`empty`).

    Port probes close immediately, so a connection counts only if it stayed empty for half a second.
    """
    waited = _where(f"{_EMPTY} && request.duration > duration('0.5s')")
    return (_logger(counting, {"counters": [_counter("empty", f"{side};{name}")]}, waited),)


def _logger(counting: Counting, stats: Draft, only: Draft | None = None, scope: str = "calls") -> Any:
    """Return an AccessLog that updates statistics.

    Args:
        only: An access log filter.
        scope: The stats scope. Series with addresses have their own, so that they cannot displace the others.
    """
    place: Draft = {"stat_prefix": STAT_SCOPE}
    if Counting.SCOPED in counting:
        series_max = _PLAINTEXT_SERIES_MAX if scope in ("plaintext", "closed") else _SERIES_MAX
        limits = dict.fromkeys(("max_counters", "max_histograms"), wrap_value(series_max))
        shared = {"prefix": STAT_SCOPE, "sharing_name": f"{STAT_SCOPE}.{scope}", "enable_eviction": True}
        place = {"stats_scope": shared | limits}
    draft = {"name": "envoy.access_loggers.stats", "typed_config": Typed(_STATS, place | stats)}
    return message(_LOG, draft | {"filter": only} if only else draft)


def _counter(name: str, fields: str) -> Draft:
    return {"stat": _stat(name, fields), "value_fixed": wrap_value(1)}


def _histogram(name: str, fields: str) -> Draft:
    return {"stat": _stat(name, fields), "value_format": _LATENCY}


def _stat(name: str, fields: str) -> Draft:
    return {"name": name, "tags": [{"name": "k", "value_format": fields}]}


def _status(operator: str, status: int) -> Draft:
    value = {"default_value": status, "runtime_key": f"{STAT_SCOPE}.{status}"}
    return {"status_code_filter": {"comparison": {"op": operator, "value": value}}}


def _where(expression: str) -> Draft:
    config = {"expression": expression}
    return {"extension_filter": named_extension("envoy.access_loggers.extension_filters.cel", _CEL, config)}


def _any(*filters: Draft) -> Draft:
    return {"or_filter": {"filters": list(filters)}}
