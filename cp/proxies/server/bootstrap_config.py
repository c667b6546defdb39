"""The bootstrap configuration of an Envoy: a pure function from parameters to YAML.

It is identical to that of Kuma 2.14, byte for byte, because proxies, scripts and people read it. There are three
additions. A sidecar creates fewer statistics, and its clusters on first use, because with many services
the statistics take much of Envoy's memory and nearly all of its time to start.
With `traffic.enabled`, Envoy sends statistics of its traffic, or else load reports.
And if the data-plane runner lists several control planes, all of them become endpoints of the ADS
cluster, so that Envoy can fail over, and HTTP/2 keep-alives detect a dead one. Afterwards, bootstrap.py may add the
filter that reads the token from its file, and sends our own runner the same values as JSON.
"""

import base64
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

import yaml

from dp.envoy.reconnection import add_retry_policy
from dp.envoy.runtime_flags import STATIC_LAYER, flags_for
from dp.envoy.stats_tags import FASTER
from dp.envoy.token_file import TAP, token_filters
from mesh.proxies.capabilities import Capabilities, capabilities_of
from mesh.proxies.host_addresses import is_ip
from xds.ecds.early_denial import DELAYED_ROUTE_SELECTION
from xds.envoy.messages.lean_stats import EXCLUDED
from xds.server.stat_reports import INTERVAL_HEADER, NODE_HEADER, TYPE_HEADER, UPTIME
from xds.types import LATENCY_BOUNDS_MS, STAT_SCOPE

TYPE = "type.googleapis.com/envoy."
# The statistics of the listeners at a host's address: neither a wildcard, nor a virtual IP in 240.0.0.0/4.
_HOST_LISTENER_STATS = r"listener\.(([1-9]\d?|1\d\d|2[0-3]\d)\.[\d.]+|\[[0-9a-f]\w*\])_\d+\.\w+"
REPORTS_CLUSTER = "system_reports"
ADMIN_SOCKET = "kuma-envoy-admin.sock"

# A Unix socket's path has at most 107 bytes; Kuma cuts the part before ".sock" at 98.
SOCKET_STEM_MAX = 98
SOCKET_PATH_MAX = 107

_KEEPALIVE = {"keepaliveInterval": 10, "keepaliveProbes": 3, "keepaliveTime": 10}
_STATS_TAGS = (
    ("name", r"^grpc\.((.+)\.)"),
    ("status", r"^grpc.*streams_closed(_([0-9]+))"),
    ("kafka_name", r"^kafka(\.(\S*[0-9]))\."),
    ("kafka_type", r"^kafka\..*\.(.*?(?=_duration|$))"),
    ("worker", r"(worker_([0-9]+)\.)"),
    ("listener", r"((.+?)\.)rbac\."),
)
_GRPC_ARGUMENTS = {
    "grpc.http2.max_pings_without_data": "0",
    "grpc.keepalive_time_ms": "10000",
    "grpc.keepalive_timeout_ms": "30000",
    "grpc.max_receive_message_length": "4194304",
}


@dataclass(frozen=True, slots=True)
class Admin:
    """The address of Envoy's admin interface: an IP address and port, or a Unix socket.

    Attributes:
        address: The IP address. Kuma's runners have one even with a path: all of them on a host have the same port,
            unless a Dataplane names another.
        port: With a path, the port of the admin listener through which control planes reach the socket; 0 if there is
            none.
    """

    address: str = ""
    port: int = 0
    path: str = ""
    access_log: str = "/dev/null"


@dataclass(frozen=True)
class Parameters:
    """The inputs of an Envoy bootstrap.

    Attributes:
        addresses: The (host, port) of each control plane, this one first.
        token_path: The file from which Envoy reads its reloadable token. If it is "", `token` is sent.
        stats_interval_s: How often Envoy sends its traffic statistics; 0 for never.
        envoy_release: Envoy's version, such as (1, 40), which decides its runtime flags; (0, 0) if it is unknown.
        metadata: Entries of node.metadata in addition to those derived from the other fields.
    """

    mesh: str
    name: str
    service: str
    addresses: Sequence[tuple[str, int]]
    ca_pem: bytes
    proxy_type: str = "dataplane"
    workdir: str = ""
    features: Sequence[str] = ()
    token: str = ""
    token_path: str = ""
    admin: Admin | None = None
    hds: bool = True
    load_reports: bool = False
    stats_interval_s: float = 0.0
    connect_timeout: str = "1s"
    builtin_gateway: bool = False
    gateway_connections_max: int = 50_000
    heap_bytes_max: int = 0
    fail_over: bool = False
    envoy_release: tuple[int, int] = (0, 0)
    metadata: Mapping[str, Any] = field(default_factory=dict)

    @cached_property
    def capabilities(self) -> Capabilities:
        return capabilities_of({**self.metadata, "features": self.features})

    @property
    def ads_cluster(self) -> str:
        return "system_ads" if self.capabilities.unified else "ads_cluster"

    @property
    def replicas(self) -> int:
        """The number of control planes to prepare for. A runner that discovers them may find a full cluster later."""
        return max(len(self.addresses), 3 if self.capabilities.discovers_replicas else 1)

    @property
    def reports_cluster(self) -> str:
        """The name of the cluster for health and traffic reports.

        In the ADS cluster, each report would go to the next control plane, on a connection of its own.
        Both kinds of reports share one connection, because a further one would double their memory.
        """
        if self.capabilities.in_pod:
            return REPORTS_CLUSTER
        reports = self.load_reports or self.stats_interval_s
        return REPORTS_CLUSTER if reports and self.replicas > 1 else self.ads_cluster

    @property
    def access_log_cluster(self) -> str:
        return "system_access_log_sink" if self.capabilities.unified else "access_log_sink"


def to_yaml(config: Mapping[str, Any]) -> str:
    """Return the bootstrap as YAML."""
    return yaml.dump(dict(config), Dumper=yaml.CSafeDumper, sort_keys=True, allow_unicode=True, width=1 << 30)


def build(p: Parameters) -> dict[str, Any]:
    """Return the bootstrap as JSON values (envoy.config.bootstrap.v3.Bootstrap, camelCase)."""
    config: dict[str, Any] = {
        "defaultRegexEngine": {
            "name": "envoy.regex_engines.google_re2",
            "typedConfig": {"@type": TYPE + "extensions.regex_engines.v3.GoogleRE2"},
        },
        "dynamicResources": {
            "adsConfig": _api_config(p, "DELTA_GRPC" if p.capabilities.delta else "GRPC"),
            "cdsConfig": _from_ads(),
            "ldsConfig": _from_ads(),
        },
        "layeredRuntime": {"layers": _runtime(p)},
        "node": _node(p),
        "staticResources": {"clusters": _clusters(p), "secrets": [_validation(p)]},
        "statsConfig": {
            "statsTags": [{"tagName": name, "regex": FASTER.get(regex, regex)} for name, regex in _STATS_TAGS]
        },
    }
    if p.hds:
        config["hdsConfig"] = _api_config(p, "GRPC", p.reports_cluster)
    if p.load_reports:
        config["clusterManager"] = {"loadStatsConfig": _api_config(p, "GRPC", p.reports_cluster)}
    if p.stats_interval_s:
        config["statsSinks"] = [_stats_sink(p)]
        config["statsFlushInterval"] = f"{p.stats_interval_s:.3f}s"
        config["statsEvictionInterval"] = f"{2 * round(p.stats_interval_s, 3):.3f}s"
        buckets = [int(1000 * bound) for bound in LATENCY_BOUNDS_MS]
        config["statsConfig"]["histogramBucketSettings"] = [
            {"match": {"prefix": f"{STAT_SCOPE}."}, "buckets": buckets}
        ]
    if p.capabilities.lean_stats:
        patterns = [{"safeRegex": {"regex": regex}} for regex in EXCLUDED]
        config["statsConfig"]["statsMatcher"] = {"exclusionList": {"patterns": patterns}}
        config["deferredStatOptions"] = {"enableDeferredCreationStats": True}
        config.setdefault("clusterManager", {})["enableDeferredClusterCreation"] = True
        # These watchdogs only count stalls. With the default of 200 ms, each thread wakes up ten times a second.
        watchdog = {"missTimeout": "2s", "megamissTimeout": "10s"}
        config["watchdogs"] = {"mainThreadWatchdog": watchdog, "workerWatchdog": watchdog}
    if p.admin is not None:
        config["admin"] = _admin(p.admin)
    overload = _overload(p)
    if overload["resourceMonitors"]:
        config["overloadManager"] = overload
    return add_retry_policy(config)


def socket_path(workdir: str, kind: str, name: str, mesh: str) -> str:
    """Return the Unix socket of a proxy, e.g. kind "kuma-al" for access logs."""
    return f"{workdir}/{kind}-{name}-{mesh}"[:SOCKET_STEM_MAX] + ".sock"


def _from_ads() -> dict[str, Any]:
    return {"ads": {}, "initialFetchTimeout": "0s", "resourceApiVersion": "V3"}


def _api_config(p: Parameters, api_type: str, cluster: str = "") -> dict[str, Any]:
    return {
        "apiType": api_type,
        "grpcServices": [_google_grpc(p) if p.token_path else _envoy_grpc(p, cluster or p.ads_cluster)],
        "setNodeOnFirstMessageOnly": True,
        "transportApiVersion": "V3",
    }


def _calls_service(p: Parameters) -> dict[str, Any]:
    """The GrpcService for calls without a node: their headers name the proxy."""
    service = _google_grpc(p) if p.token_path else _envoy_grpc(p, p.reports_cluster)
    headers = {
        NODE_HEADER: f"{p.mesh}.{p.name}",
        TYPE_HEADER: p.proxy_type,
        INTERVAL_HEADER: f"{p.stats_interval_s:g}",
    }
    named = [{"key": key, "value": value} for key, value in headers.items()]
    if "envoyGrpc" in service and p.replicas > 1:
        # Without a quorum all replicas are ejected, and each attempt goes to a random one.
        service["retryPolicy"] = {
            "retryOn": "connect-failure",
            "numRetries": 4 * p.replicas,
            "retryBackOff": {"baseInterval": "0.025s", "maxInterval": "0.250s"},
        }
    return service | {"initialMetadata": [*service.get("initialMetadata", ()), *named], "timeout": "10s"}


def _stats_sink(p: Parameters) -> dict[str, Any]:
    """Return the OpenTelemetry stats sink for traffic counts, each cluster's active requests, and Envoy's age."""
    sink = TYPE + "extensions.stat_sinks.open_telemetry.v3.SinkConfig"
    name = {"@type": TYPE + "extensions.matching.common_inputs.stats.v3.StatFullNameMatchInput"}

    def named(**match: object) -> dict[str, Any]:
        return {
            "singlePredicate": {"input": {"name": "name", "typedConfig": dict(name)}, "valueMatch": match}
        }

    wanted = [
        named(prefix=f"{STAT_SCOPE}."),
        named(suffix=".upstream_rq_active"),
        named(exact="server.live"),
        named(exact=UPTIME),
    ]
    if p.capabilities.is_installed:
        # All direct-access listeners share a cluster, so only their own gauges tell the servers apart.
        # The suffix spares nearly all statistics the regular expression.
        conditions = [
            named(suffix=".downstream_cx_active"),
            named(safeRegex={"googleRe2": {}, "regex": _HOST_LISTENER_STATS}),
        ]
        wanted.append({"andMatcher": {"predicate": conditions}})
    drop = {
        "predicate": {"notMatcher": {"orMatcher": {"predicate": wanted}}},
        "onMatch": {"action": {"name": "drop", "typedConfig": {"@type": f"{sink}.DropAction"}}},
    }
    config = {
        "@type": sink,
        "grpcService": _calls_service(p),
        "reportCountersAsDeltas": True,
        "reportHistogramsAsDeltas": True,
        "emitTagsAsAttributes": False,
        "useTagExtractedName": False,
        "customMetricConversions": {"matcherList": {"matchers": [drop]}},
    }
    return {"name": "envoy.stat_sinks.open_telemetry", "typedConfig": config}


def _envoy_grpc(p: Parameters, cluster: str) -> dict[str, Any]:
    service: dict[str, Any] = {"envoyGrpc": {"clusterName": cluster}}
    if p.token:
        service["initialMetadata"] = [{"key": "authorization", "value": p.token}]
    return service


def _google_grpc(p: Parameters) -> dict[str, Any]:
    """Google's gRPC client, the only one that reads a changed token from its file."""
    credentials = "envoy.grpc_credentials.file_based_metadata"
    host, port = p.addresses[0]
    file_based = {
        "@type": TYPE + "config.grpc_credential.v3.FileBasedMetadataConfig",
        "secretData": {"filename": p.token_path},
    }
    return {
        "googleGrpc": {
            "callCredentials": [{"fromPlugin": {"name": credentials, "typedConfig": file_based}}],
            "channelArgs": {"args": {name: {"intValue": value} for name, value in _GRPC_ARGUMENTS.items()}},
            "channelCredentials": {"sslCredentials": {"rootCerts": {"inlineBytes": _base64(p.ca_pem)}}},
            "credentialsFactoryName": credentials,
            "statPrefix": "ads",
            "targetUri": f"[{host}]:{port}" if ":" in host else f"{host}:{port}",
        }
    }


def _runtime(p: Parameters) -> list[dict[str, Any]]:
    limits = {"re2.max_program_size.error_level": 4294967295, "re2.max_program_size.warn_level": 1000}
    if not p.builtin_gateway:
        # Envoy takes a few hundred early cancellations for a flood, and closes the connection. Between proxies, they
        # come from ordinary clients with short timeouts, and the connection carries other requests, too.
        limits["overload.premature_reset_total_stream_count"] = 4294967295
    if p.capabilities.denies_early:
        limits[DELAYED_ROUTE_SELECTION] = True
    layers: list[dict[str, Any]] = [
        {"name": STATIC_LAYER, "staticLayer": limits | flags_for(p.envoy_release)}
    ]
    if p.builtin_gateway:
        name = "gateway.listeners"
        rtds = {"ads": {}, "resourceApiVersion": "V3"}
        layers.append({"name": name, "rtdsLayer": {"name": name, "rtdsConfig": rtds}})
    if _is_tappable(p):
        # Envoy logs one warning when the first fetch times out.
        rtds = {
            "apiConfigSource": _api_config(p, "DELTA_GRPC", p.reports_cluster),
            "initialFetchTimeout": "0.001s",  # without a response, nothing is tapped; the start must not wait for that
            "resourceApiVersion": "V3",
        }
        layers.append({"name": TAP, "rtdsLayer": {"name": TAP, "rtdsConfig": rtds}})
    return layers


def _is_tappable(p: Parameters) -> bool:
    """Whether the proxy has the runtime layer and the cluster of `raftmesh tap`."""
    return bool(p.stats_interval_s) and p.proxy_type == "dataplane"


def _tap_cluster(p: Parameters) -> dict[str, Any]:
    """Return the cluster that sends tapped requests to the control planes.

    It adds the proxy's name and token as headers, because the listeners do not have them.
    """
    headers = {NODE_HEADER: f"{p.mesh}.{p.name}"} | ({"authorization": p.token} if p.token else {})
    added = [
        {"append": {"header": {"key": key, "value": text.replace("%", "%%")}}}
        for key, text in headers.items()
    ]
    mutation = {
        "@type": TYPE + "extensions.filters.http.header_mutation.v3.HeaderMutation",
        "mutations": {"requestMutations": added},
    }
    cluster = _control_planes(p, TAP)
    (options,) = cluster["typedExtensionProtocolOptions"].values()
    options["httpFilters"] = [
        {"name": "envoy.filters.http.header_mutation", "typedConfig": mutation},
        *token_filters(p.token_path),
    ]
    return cluster


def _node(p: Parameters) -> dict[str, Any]:
    metadata: dict[str, Any] = {
        "dataplane.proxyType": p.proxy_type,
        "features": list(p.features),
        "workdir": p.workdir,
        **p.metadata,
    }
    if p.admin is not None and p.admin.path and not p.admin.address:
        metadata["dataplane.admin.socket"] = p.admin.path
        if p.admin.port:
            metadata["dataplane.admin.port"] = str(p.admin.port)
    elif p.admin is not None:
        metadata["dataplane.admin.address"] = p.admin.address
        metadata["dataplane.admin.port"] = str(p.admin.port)
        if p.admin.path:
            metadata["dataplane.admin.socketPath"] = p.admin.path
    return {"cluster": p.service, "id": f"{p.mesh}.{p.name}", "metadata": metadata}


def _admin(admin: Admin) -> dict[str, Any]:
    address: dict[str, Any]
    if admin.path:
        address = {"pipe": {"path": admin.path, "mode": 0o600}}
    else:
        address = {"socketAddress": {"address": admin.address, "portValue": admin.port}}
    file_log = {"@type": TYPE + "extensions.access_loggers.file.v3.FileAccessLog", "path": admin.access_log}
    return {
        "accessLog": [{"name": "envoy.access_loggers.file", "typedConfig": file_log}],
        "address": address,
    }


def _overload(p: Parameters) -> dict[str, Any]:
    monitors: list[dict[str, Any]] = []
    result: dict[str, Any] = {"refreshInterval": "0.250s", "resourceMonitors": monitors}
    if p.builtin_gateway:
        connections = {
            "@type": TYPE
            + "extensions.resource_monitors.downstream_connections.v3.DownstreamConnectionsConfig",
            "maxActiveDownstreamConnections": str(p.gateway_connections_max),
        }
        monitors.append(
            {"name": "envoy.resource_monitors.global_downstream_max_connections", "typedConfig": connections}
        )
    if p.heap_bytes_max:
        name = "envoy.resource_monitors.fixed_heap"
        heap = {
            "@type": TYPE + "extensions.resource_monitors.fixed_heap.v3.FixedHeapConfig",
            "maxHeapSizeBytes": str(p.heap_bytes_max),
        }
        monitors.append({"name": name, "typedConfig": heap})
        result["actions"] = [
            {
                "name": f"envoy.overload_actions.{action}",
                "triggers": [{"name": name, "threshold": {"value": at}}],
            }
            for action, at in (("shrink_heap", 0.95), ("stop_accepting_requests", 0.98))
        ]
    return result


def _clusters(p: Parameters) -> list[dict[str, Any]]:
    pipe = {"pipe": {"path": socket_path(p.workdir, "kuma-al", p.name, p.mesh)}}
    clusters = [_cluster(p, p.access_log_cluster, "STATIC", [pipe])]
    if not p.token_path:
        clusters += [_control_planes(p, name) for name in dict.fromkeys((p.reports_cluster, p.ads_cluster))]
    return clusters + ([_tap_cluster(p)] if _is_tappable(p) else [])


def _cluster(
    p: Parameters,
    name: str,
    kind: str,
    addresses: Sequence[Mapping[str, Any]],
    http2: Mapping[str, Any] | None = None,
) -> dict[str, Any]:
    options = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"
    return {
        "connectTimeout": p.connect_timeout,
        "loadAssignment": {
            "clusterName": name,
            "endpoints": [{"lbEndpoints": [{"endpoint": {"address": address}} for address in addresses]}],
        },
        "name": name,
        "type": kind,
        "typedExtensionProtocolOptions": {
            options: {
                "@type": f"type.googleapis.com/{options}",
                "explicitHttpConfig": {"http2ProtocolOptions": dict(http2 or {})},
            }
        },
        "upstreamConnectionOptions": {"tcpKeepalive": dict(_KEEPALIVE)},
    }


def _control_planes(p: Parameters, name: str) -> dict[str, Any]:
    addresses = [{"socketAddress": {"address": host, "portValue": port}} for host, port in p.addresses]
    numeric = all(is_ip(host) for host, _ in p.addresses)
    # A control plane that lost power does not close its connections: pings detect that. They would cost more than the
    # load reports, if those are alone on a connection.
    is_pinged = p.fail_over and (name == p.ads_cluster or (p.hds and name != TAP))
    http2 = {"connectionKeepalive": {"interval": "5s", "timeout": "3s"}} if is_pinged else {}
    cluster = _cluster(p, name, "STATIC" if numeric else "STRICT_DNS", addresses, http2)
    if name in (REPORTS_CLUSTER, TAP):
        cluster |= _priority_failover(p, name, addresses)
    elif p.capabilities.in_pod:
        # A load balancer chooses for each connection. On the old one, a replica that ends a stream would get the next.
        (options,) = cluster["typedExtensionProtocolOptions"].values()
        options["commonHttpProtocolOptions"] = {"maxRequestsPerConnection": 1}
    if p.fail_over and not numeric:
        # Envoy prefers IPv6, and would resolve "localhost" to ::1 even if nothing listens there.
        cluster["dnsLookupFamily"] = "V4_PREFERRED"
    cluster["transportSocket"] = {
        "name": "envoy.transport_sockets.tls",
        "typedConfig": {
            "@type": TYPE + "extensions.transport_sockets.tls.v3.UpstreamTlsContext",
            "commonTlsContext": {
                "tlsParams": {"tlsMinimumProtocolVersion": "TLSv1_2", "tlsMaximumProtocolVersion": "TLSv1_3"},
                "validationContextSdsSecretConfig": {"name": "cp_validation_ctx"},
            },
            "sni": p.addresses[0][0],
        },
    }
    return cluster


def _priority_failover(p: Parameters, name: str, addresses: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """The fields with which all streams of a cluster go to one control plane, and after a failure to the next.

    The name of the proxy decides which is the first, so that they are used evenly.
    """
    first = zlib.crc32(f"{p.mesh}.{p.name}".encode()) % len(addresses)
    endpoints = [
        {"lbEndpoints": [{"endpoint": {"address": address}}], "priority": priority}
        for priority, address in enumerate((*addresses[first:], *addresses[:first]))
    ]
    return {
        "loadAssignment": {"clusterName": name, "endpoints": endpoints},
        "outlierDetection": {"consecutive5xx": 1, "maxEjectionPercent": 100},
        "waitForWarmOnInit": False,  # reports must not delay the start
    }


def _validation(p: Parameters) -> dict[str, Any]:
    """How Envoy verifies control planes: the CA, and their host names and addresses."""
    hosts = list(dict.fromkeys(host for host, _ in p.addresses))
    names = [
        {"matcher": {"exact": host}, "sanType": kind} for host in hosts for kind in ("DNS", "IP_ADDRESS")
    ]
    return {
        "name": "cp_validation_ctx",
        "validationContext": {
            "matchTypedSubjectAltNames": names,
            "trustedCa": {"inlineBytes": _base64(p.ca_pem)},
        },
    }


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
