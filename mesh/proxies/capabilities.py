"""The contract between a proxy and the control plane: what a proxy can do, and the feature flags that say so.

A runner announces flags in its bootstrap request. The bootstrap adds its own, and puts all into Envoy's node metadata,
beside the versions of the runner and of Envoy. `capabilities_of` derives everything else from these.

To add a capability, add a field and its condition. It needs a flag only if it depends on the host or on a setting.
Node metadata lasts as long as its Envoy. So if a capability changes listeners, it must follow from a version or a flag
that no running proxy has. Otherwise an upgrade of the control plane would drain them.
"""

import re
from collections.abc import Container, Iterable, Iterator, Mapping
from enum import IntFlag
from typing import Any, Final, NamedTuple

type Release = tuple[int, int]

UNKNOWN_RELEASE: Final = (0, 0)

# The flags that Kuma defines.
DELTA: Final = "feature-delta-grpc"
UNIFIED_NAMES: Final = "feature-unified-resource-naming"
EMBEDDED_DNS: Final = "feature-embedded-dns"
TCP_LOGS: Final = "feature-tcp-accesslog-via-named-pipe"
OTEL: Final = "feature-otel-via-kuma-dp"
STRICT_INBOUND_PORTS: Final = "feature-strict-inbound-ports"
REUSE_PORT: Final = "feature-reuse-port"
BIND_OUTBOUNDS: Final = "feature-bind-outbounds"
READINESS_SOCKET: Final = "feature-readiness-unix-socket"
SPIRE: Final = "feature-spire"
REDIRECTION: Final = "feature-transparent-proxy-in-dataplane-metadata"

# The flags of our runner and its host. Running proxies have these strings, so they cannot be renamed.
OWN_RUNNER: Final = "feature-shared-listener-parts"
PROXYLESS: Final = "feature-proxyless"
POD: Final = "feature-load-balanced-control-plane"
INSTALLED_HOST: Final = "feature-port-probes"
TOKEN_RENEWAL: Final = "feature-token-renewal"
REPLICA_DISCOVERY: Final = "feature-replica-discovery"
OPA_AGENT: Final = "feature-opa-agent"
RTO_MAX: Final = "feature-tcp-rto-max"
CLOSES_CONNECTIONS: Final = "feature-close-connections"
PROMPT_HELLO: Final = "feature-prompt-client-hello"

# The flags of our bootstrap, and of the settings with which it was made.
OWN_BOOTSTRAP: Final = "feature-full-handshakes"
FILTER_DISCOVERY: Final = "feature-filter-discovery"
HTTP_FILTER_DISCOVERY: Final = "feature-http-filter-discovery"
TRAFFIC_STATS: Final = "feature-traffic-stats"
LEAN_STATS: Final = "feature-lean-stats"
OTEL_LOG_SERVICE: Final = "feature-otel-log-service"

# The first Envoy for each of these. They remain flags because the bootstrap must match, and a runner may start a newer
# Envoy with a cached one.
_SETTING_SINCE: Final = {
    FILTER_DISCOVERY: (1, 38),
    # HTTP needs the filter that runs a list of other filters, and Lua VMs that listeners share.
    HTTP_FILTER_DISCOVERY: (1, 40),
    # An older Envoy does not start with the statistics sink in its bootstrap.
    TRAFFIC_STATS: (1, 38),
    # Before, the loggers that count traffic have no scope of their own, so a listener's matcher would apply to them.
    LEAN_STATS: (1, 39),
    OTEL_LOG_SERVICE: (1, 38),
}
_OLDEST_OWN_RUNNER: Final = (0, 6)
# Since 3.0, kuma-dp always has these, and does not announce them.
_OF_KUMA_DP_3: Final = (DELTA, UNIFIED_NAMES, EMBEDDED_DNS, TCP_LOGS, OTEL, STRICT_INBOUND_PORTS, REUSE_PORT)

# Replicas of 0.6 serve new proxies during a rolling upgrade, and need a flag for each capability. Without these, the
# proxy's listeners would be drained when it moves to a newer replica. Nothing here reads them; they go with 0.8.
_REAUTHORIZATION: Final = "feature-reauthorization"
_RUNNER_ALIASES: Final = {
    OWN_RUNNER: (
        "feature-dynamic-routes",
        "feature-no-kafka-filter",
        "feature-separate-probes",
        _REAUTHORIZATION,
    ),
    EMBEDDED_DNS: ("feature-names-on-demand",),
    POD: ("feature-keep-drained-clusters",),
}
_BOOTSTRAP_ALIASES: Final = {
    (OWN_BOOTSTRAP, UNKNOWN_RELEASE): ("feature-listener-keepalive",),
    (TRAFFIC_STATS, (1, 38)): ("feature-traffic-stats-clients",),
    (TRAFFIC_STATS, (1, 39)): ("feature-traffic-stats-scopes",),
    (FILTER_DISCOVERY, (1, 38)): ("feature-direct-access-identities", "feature-stable-inbound-listeners"),
    (FILTER_DISCOVERY, (1, 40)): (
        "feature-early-denial",
        "feature-listener-filter-discovery",
        "feature-lean-requests",
    ),
}


class Counting(IntFlag):
    """How a proxy counts its traffic.

    Attributes:
        PLAIN: As Envoy 1.38 can.
        SCOPED: With limits, since Envoy 1.39.
        EARLY_DENIALS: In addition, the policy that has denied a connection at its handshake.
        ADDRESSES: In addition, on installed hosts, plaintext callers and calls by direct access.
        LEAN: The same series, while a request skips the work that nothing reads.
        OTEL_LOG_SERVICE: The logger for `raftmesh tap` follows the capability of that name.
    """

    NONE = 0
    PLAIN = 1
    SCOPED = 2
    EARLY_DENIALS = 4
    ADDRESSES = 8
    LEAN = 16
    OTEL_LOG_SERVICE = 32


class Capabilities(NamedTuple):
    """The profile of a proxy. The default is that of a proxy of which nothing is known.

    Attributes:
        delta: Envoy uses delta xDS, so it can request destinations on demand.
        unified: Its resources have Kuma's unified names.
        embedded_dns: The runner has a DNS server for the mesh's names.
        collects_logs: The runner sends log records to TCP backends. Envoy writes them to the runner's pipe; without one
            it would create a file in its place, which grows until the disk is full.
        forwards_otel: The runner forwards telemetry to OpenTelemetry collectors.
        strict_inbound_ports: With strict mTLS, its undeclared ports are closed.
        reuse_port: Its listeners have SO_REUSEPORT. Envoy rejects an update that changes this.
        binds_outbounds: Envoy listens on the virtual IPs of destinations, so that nothing needs to be redirected.
        readiness_socket: The runner reports readiness on a Unix socket.
        checks_identity: The runner is not ready until it has seen that Envoy has its certificate.
        dynamic_routes: Outbound routes are separate resources (RDS).
        kafka_filter: Envoy has the Kafka filter, which our build lacks.
        separates_probes: The host's rules keep health probes apart from the application's clients.
        runs_checks: The runner makes the checks of its Dataplane, and tells Envoy their results.
        shares_rate_limits: Its inbounds count each MeshRateLimit together. In Kuma, each filter chain has a bucket.
        asks_for_names: The runner requests missing DNS records on demand.
        shares_parts: The filters and routes of its inbounds are named without its address, so equal proxies share them.
        reauthorizes: The runner checks open connections when clients lose access (mesh/proxies/reauthorization.py).
        closes_connections: It may also close Envoy's sockets. Otherwise a port with a denied client is drained.
        is_proxyless: The runner serves a gRPC library instead of an Envoy.
        in_pod: It reaches the replicas through a load balancer, and its destinations also work without the mesh.
        is_installed: A reconciler on its host refuses the application's calls to closed ports.
        renews_token: The runner renews its token, and Envoy's next stream has the new one.
        discovers_replicas: The runner learns the replicas and their CAs, and updates its Envoy.
        has_opa_agent: The runner has found the OPA executable.
        caps_rto: Its sockets cap the TCP retransmission timeout (TCP_RTO_MAX_MS, Linux 6.15).
        prompt_hello: Its mTLS connections arrive together with their ClientHello.
        resumes_sessions: Its mTLS resumes sessions, as under Kuma's bootstrap.
        listener_keepalive: Its listeners have TCP keepalive.
        expects_peer_drains: It closes unused connections to other proxies before their drain would.
        discovers_filters: Its TCP listeners get their filters by ECDS. Its inbound listeners then also survive a change
            of their tags, and its direct-access listeners verify the server's identity.
        discovers_http_filters: So do its HTTP listeners, and its passthrough listeners their inspectors.
        denies_early: It authorizes TCP connections at the end of the TLS handshake.
        counting: How its listeners count traffic.
        lean_stats: Its outbound listeners leave out most statistics.
        otel_log_service: Its OpenTelemetry loggers have `grpc_service`, in place of the deprecated `common_config`.
        logs_callers: The access logs of its inbounds name a caller with mTLS. In Kuma, every caller is "unknown".
    """

    delta: bool = False
    unified: bool = False
    embedded_dns: bool = False
    collects_logs: bool = False
    forwards_otel: bool = False
    strict_inbound_ports: bool = False
    reuse_port: bool = False
    binds_outbounds: bool = False
    readiness_socket: bool = False
    checks_identity: bool = False
    dynamic_routes: bool = False
    kafka_filter: bool = True
    separates_probes: bool = False
    runs_checks: bool = False
    shares_rate_limits: bool = False
    asks_for_names: bool = False
    shares_parts: bool = False
    reauthorizes: bool = False
    closes_connections: bool = False
    is_proxyless: bool = False
    in_pod: bool = False
    is_installed: bool = False
    renews_token: bool = False
    discovers_replicas: bool = False
    has_opa_agent: bool = False
    caps_rto: bool = False
    prompt_hello: bool = False
    resumes_sessions: bool = True
    listener_keepalive: bool = False
    expects_peer_drains: bool = False
    discovers_filters: bool = False
    discovers_http_filters: bool = False
    denies_early: bool = False
    counting: Counting = Counting.NONE
    lean_stats: bool = False
    otel_log_service: bool = False
    logs_callers: bool = False

    @property
    def expects_prompt_hello(self) -> bool:
        """Whether it takes a TCP client that is silent for a moment for one without a proxy."""
        return self.prompt_hello and self.is_installed


UNKNOWN: Final = Capabilities()


def capabilities_of(metadata: Mapping[str, Any]) -> Capabilities:
    """Return a proxy's capabilities from its node metadata. Invalid values are ignored."""
    listed, versions = metadata.get("features"), metadata.get("version")
    runner, envoy = release_of(versions, "kumaDp"), release_of(versions, "envoy")
    flags = set(map(str, listed)) if isinstance(listed, list | tuple) else set()
    is_kuma_dp_3 = _is_kuma_dp_3(flags, runner)
    is_own_bootstrap = OWN_BOOTSTRAP in flags
    if is_kuma_dp_3:
        # Our bootstrap lists SO_REUSEPORT if it is in use. Envoy would reject listeners that gain it.
        flags.update(flag for flag in _OF_KUMA_DP_3 if flag != REUSE_PORT or not is_own_bootstrap)
    is_own_runner = OWN_RUNNER in flags and not UNKNOWN_RELEASE < runner < _OLDEST_OWN_RUNNER
    discovers_filters = FILTER_DISCOVERY in flags
    discovers_http_filters = HTTP_FILTER_DISCOVERY in flags
    return Capabilities(
        delta=DELTA in flags,
        unified=UNIFIED_NAMES in flags,
        embedded_dns=EMBEDDED_DNS in flags,
        collects_logs=TCP_LOGS in flags,
        forwards_otel=OTEL in flags,
        strict_inbound_ports=STRICT_INBOUND_PORTS in flags,
        reuse_port=REUSE_PORT in flags,
        binds_outbounds=BIND_OUTBOUNDS in flags,
        readiness_socket=READINESS_SOCKET in flags,
        checks_identity=is_kuma_dp_3,
        dynamic_routes=is_own_runner,
        kafka_filter=not is_own_runner,
        separates_probes=is_own_runner,
        runs_checks=is_own_runner,
        shares_rate_limits=is_own_runner,
        asks_for_names=is_own_runner and EMBEDDED_DNS in flags,
        shares_parts=is_own_runner and discovers_filters,
        # The log of connections needs the fields of Envoy 1.40. Under Kuma's bootstrap, this only shapes the chains.
        reauthorizes=is_own_runner and (discovers_http_filters or not is_own_bootstrap),
        closes_connections=CLOSES_CONNECTIONS in flags,
        is_proxyless=PROXYLESS in flags,
        in_pod=POD in flags,
        is_installed=INSTALLED_HOST in flags,
        renews_token=TOKEN_RENEWAL in flags,
        discovers_replicas=REPLICA_DISCOVERY in flags,
        has_opa_agent=OPA_AGENT in flags,
        caps_rto=RTO_MAX in flags,
        prompt_hello=PROMPT_HELLO in flags,
        resumes_sessions=not is_own_bootstrap,
        # Under Kuma's bootstrap it has listeners without keepalive. Envoy would replace their sockets, which resets the
        # connections that wait to be accepted. Without SO_REUSEPORT, it would reject all later updates.
        listener_keepalive=is_own_bootstrap and REUSE_PORT in flags,
        expects_peer_drains=is_own_bootstrap,
        discovers_filters=discovers_filters,
        discovers_http_filters=discovers_http_filters,
        denies_early=discovers_http_filters,
        counting=_counting(flags, envoy),
        lean_stats=LEAN_STATS in flags,
        otel_log_service=OTEL_LOG_SERVICE in flags,
        # A proxy only has this flag if it started after the upgrade from 0.6 was finished, so no listener changes.
        logs_callers=OTEL_LOG_SERVICE in flags,
    )


def _is_kuma_dp_3(flags: Container[str], runner: Release) -> bool:
    return runner >= (3, 0) and OWN_RUNNER not in flags


def _counting(flags: Container[str], envoy: Release) -> Counting:
    if TRAFFIC_STATS not in flags:
        return Counting.NONE
    counting = Counting.OTEL_LOG_SERVICE if OTEL_LOG_SERVICE in flags else Counting.NONE
    if envoy < (1, 39):
        return counting | Counting.PLAIN
    counting |= Counting.SCOPED
    if INSTALLED_HOST in flags:
        counting |= Counting.ADDRESSES
    if HTTP_FILTER_DISCOVERY in flags:
        counting |= Counting.EARLY_DENIALS | Counting.LEAN
    return counting


def release_of(versions: object, program: str) -> Release:
    """Return the release of "kumaDp", which is any runner, or of "envoy" in a proxy's `version`, such as (2, 14)."""
    reported = versions.get(program) if isinstance(versions, Mapping) else None
    version = reported.get("version") if isinstance(reported, Mapping) else None
    return parse_release(str(version))


def parse_release(version: str) -> Release:
    """Return the release of a version, such as (2, 14) of "2.14.3"; UNKNOWN_RELEASE if it has another form."""
    match = re.match(r"(\d{1,4})\.(\d{1,4})\.", version)
    return (int(match[1]), int(match[2])) if match else UNKNOWN_RELEASE


def own_release_of(metadata: Mapping[str, Any]) -> Release:
    """Return the release of our runner from a proxy's node metadata; UNKNOWN_RELEASE for kuma-dp."""
    listed = metadata.get("features")
    is_own_runner = isinstance(listed, list | tuple) and OWN_RUNNER in listed
    return release_of(metadata.get("version"), "kumaDp") if is_own_runner else UNKNOWN_RELEASE


def runner_flags(facts: Mapping[str, bool]) -> list[str]:
    """Return the flags that our runner announces, given those that its host and options turn on or off."""
    chosen = dict.fromkeys((OWN_RUNNER, DELTA, STRICT_INBOUND_PORTS, REUSE_PORT, TCP_LOGS), True) | dict(
        facts
    )
    flags = [flag for flag, is_announced in chosen.items() if is_announced]
    return flags + [alias for flag in flags for alias in _RUNNER_ALIASES.get(flag, ())]


def node_flags(announced: Iterable[str], versions: Mapping[str, Any], settings: Iterable[str]) -> list[str]:
    """Return the flags that our bootstrap puts into a proxy's node metadata.

    Args:
        announced: Its runner's flags.
        settings: The flags that the control plane's settings ask for. Those that its Envoy is too old for are left out.
    """
    envoy = release_of(versions, "envoy")
    flags = [flag for flag in announced if flag not in _OF_BOOTSTRAP]
    if _is_kuma_dp_3(flags, release_of(versions, "kumaDp")):
        flags += _OF_KUMA_DP_3
    flags += [flag for flag in settings if envoy >= _SETTING_SINCE.get(flag, UNKNOWN_RELEASE)]
    flags.append(OWN_BOOTSTRAP)
    if FILTER_DISCOVERY in flags:
        flags.append(DELTA)  # which only Envoy has to speak, not its runner
    if HTTP_FILTER_DISCOVERY not in flags:
        flags = [flag for flag in flags if flag != _REAUTHORIZATION]
    return list(dict.fromkeys((*flags, *_bootstrap_aliases(flags, envoy))))


def _bootstrap_aliases(flags: list[str], envoy: Release) -> Iterator[str]:
    for (flag, since), aliases in _BOOTSTRAP_ALIASES.items():
        if flag in flags and envoy >= since:
            yield from aliases


_OF_BOOTSTRAP: Final = frozenset((OWN_BOOTSTRAP, *_SETTING_SINCE)).union(*_BOOTSTRAP_ALIASES.values())
