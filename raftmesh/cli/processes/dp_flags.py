"""The flags of `raftmesh dp run`, and the environment variables that stand for them (kuma-dp's)."""

from __future__ import annotations

import argparse
import os

from dp.envoy.process import ENVOY_LOG_LEVELS
from mesh.formats.booleans import parse_bool
from mesh.proxies.types import KIND_OF_TYPE, SIDECAR
from raftmesh.cli.processes.dp_logging import add_log_flags

# The environment variables that are read, without the prefix RAFTMESH_ or KUMA_.
VARIABLES = frozenset(
    {
        "APPLICATION_PROBE_PROXY_PORT",
        "CONTROL_PLANE_CA_CERT",
        "CONTROL_PLANE_CA_CERT_FILE",
        "CONTROL_PLANE_RETRY_BACKOFF",
        "CONTROL_PLANE_RETRY_MAX_DURATION",
        "CONTROL_PLANE_TLS_SKIP_VERIFY",
        "CONTROL_PLANE_URL",
        "DATAPLANE_DRAIN_TIME",
        "DATAPLANE_MESH",
        "DATAPLANE_NAME",
        "DATAPLANE_PROXY_TYPE",
        "DATAPLANE_RESOURCES_MAX_MEMORY_BYTES",
        "DATAPLANE_RUNTIME_BINARY_PATH",
        "DATAPLANE_RUNTIME_BIND_OUTBOUNDS",
        "DATAPLANE_RUNTIME_DYNAMIC_SYSTEM_CA_PATH",
        "DATAPLANE_RUNTIME_IPV6_ENABLED",
        "DATAPLANE_RUNTIME_OTEL_PIPE_ENABLED",
        "DATAPLANE_RUNTIME_REUSE_PORT_ENABLED",
        "DATAPLANE_RUNTIME_SPIRE_SUPPORTED",
        "DATAPLANE_RUNTIME_STRICT_INBOUND_PORTS_ENABLED",
        "DATAPLANE_RUNTIME_UNIFIED_RESOURCE_NAMING_ENABLED",
        "DATAPLANE_RUNTIME_CONCURRENCY",
        "DATAPLANE_RUNTIME_CONFIG_DIR",
        "DATAPLANE_RUNTIME_ENVOY_COMPONENT_LOG_LEVEL",
        "DATAPLANE_RUNTIME_ENVOY_LOG_LEVEL",
        "DATAPLANE_RUNTIME_RESOURCE",
        "DATAPLANE_RUNTIME_RESOURCE_PATH",
        "DATAPLANE_RUNTIME_TOKEN",
        "DATAPLANE_RUNTIME_TOKEN_PATH",
        "DATAPLANE_RUNTIME_WORK_DIR",
        "DATAPLANE_RUNTIME_SPIRE_SOCKET_PATH",
        "DATAPLANE_RUNTIME_METRICS_CERT_PATH",
        "DATAPLANE_RUNTIME_METRICS_KEY_PATH",
        "DATAPLANE_RUNTIME_TRANSPARENT_PROXY_CONFIG",
        "DNS_CORE_DNS_PORT",
        "DNS_ENABLED",
        "DNS_PROXY_PORT",
        "READINESS_PORT",
    }
)


def add_flags(parser: argparse.ArgumentParser) -> None:
    """Add all of them."""
    _add_proxy_flags(parser)
    _add_envoy_flags(parser)
    _add_state_flags(parser)
    _add_service_flags(parser)
    add_log_flags(parser)


def env(name: str, default: str = "") -> str:
    """The value of a variable in VARIABLES."""
    assert name in VARIABLES
    return os.environ.get(f"RAFTMESH_{name}", os.environ.get(f"KUMA_{name}", default))


def _boolean(text: str) -> bool:
    try:
        return parse_bool(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def _add_proxy_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "--cp-address",
        action="append",
        default=[],
        metavar="URL",
        help="the URL of a control plane; repeat for more (default: https://localhost:5678)",
    )
    add("--name", default=env("DATAPLANE_NAME"), help="name of the proxy (default: from the file)")
    add("-m", "--mesh", default=env("DATAPLANE_MESH"), help="mesh of the proxy (default: from the file)")
    add(
        "--proxy-type",
        default=env("DATAPLANE_PROXY_TYPE", SIDECAR),
        choices=sorted(KIND_OF_TYPE),
        help="the type of the proxy",
    )
    add(
        "-d",
        "--dataplane-file",
        default=env("DATAPLANE_RUNTIME_RESOURCE_PATH"),
        help="YAML of the Dataplane",
    )
    add("--dataplane", default=env("DATAPLANE_RUNTIME_RESOURCE"), help="the Dataplane itself, as YAML")
    add(
        "-v",
        "--dataplane-var",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="the value of {{ NAME }} in the Dataplane",
    )
    add(
        "--dataplane-token",
        default=env("DATAPLANE_RUNTIME_TOKEN"),
        help="the proxy's token; prefer a file, since other users can see arguments",
    )
    add(
        "--dataplane-token-file",
        default=env("DATAPLANE_RUNTIME_TOKEN_PATH"),
        help="a file with the proxy's token; it may be replaced while the proxy runs",
    )
    add("--ca-cert-file", default=env("CONTROL_PLANE_CA_CERT_FILE"), help="CA of the control planes (PEM)")
    add(
        "--skip-verify",
        nargs="?",
        const=True,
        type=_boolean,
        default=env("CONTROL_PLANE_TLS_SKIP_VERIFY") or False,
        metavar="BOOL",
        help="do not verify the control planes (tests only)",
    )
    add(
        "--bind-outbounds",
        nargs="?",
        const=True,
        type=_boolean,
        default=env("DATAPLANE_RUNTIME_BIND_OUTBOUNDS") or False,
        metavar="BOOL",
        help="listen on the virtual IPs of destinations, without redirection; `ipam` must take them from 127.0.0.0/8",
    )


def _add_envoy_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "--binary-path",
        default=env("DATAPLANE_RUNTIME_BINARY_PATH"),
        help="Envoy (default: the bundled one)",
    )
    add(
        "--access-log-dir",
        default=os.environ.get("LOGS_DIRECTORY", "").partition(":")[0],
        help="the directory in which policies may write logs (default: systemd's LogsDirectory, else none)",
    )
    add(
        "--work-dir",
        "--config-dir",
        default=env("DATAPLANE_RUNTIME_WORK_DIR") or env("DATAPLANE_RUNTIME_CONFIG_DIR"),
        help="a private directory for Envoy's bootstrap, sockets and log (default: a temporary one)",
    )
    add(
        "--concurrency",
        type=int,
        default=env("DATAPLANE_RUNTIME_CONCURRENCY") or None,
        help="worker threads of Envoy (default: by the CPUs available)",
    )
    add(
        "--admin-port",
        type=int,
        default=None,
        metavar="PORT",
        help="the port at which control planes reach Envoy's admin API (mutual TLS); 0: none (default: a free port)",
    )
    add(
        "--drain-time",
        default=env("DATAPLANE_DRAIN_TIME"),
        help="how long open connections may finish (default: 30s; none after Ctrl-C)",
    )
    add(
        "--envoy-log-level",
        default=env("DATAPLANE_RUNTIME_ENVOY_LOG_LEVEL", "info"),
        choices=ENVOY_LOG_LEVELS,
        help="what Envoy logs (default: info)",
    )
    add(
        "--keep-envoy",
        action="store_true",
        help="if this runner is killed, Envoy goes on, and the next runner takes it over",
    )
    add(
        "--envoy-component-log-level",
        default=env("DATAPLANE_RUNTIME_ENVOY_COMPONENT_LOG_LEVEL"),
        help="the same for parts of Envoy, e.g. upstream:debug,rbac:debug",
    )
    add(
        "--bootstrap-timeout",
        default=env("CONTROL_PLANE_RETRY_MAX_DURATION", "5m"),
        help="how long to retry until a control plane answers (default: 5m)",
    )


def _add_state_flags(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--join-token-file",
        metavar="FILE",
        help="instead of a token: a join token, with which the proxy obtains one of its own at its first start",
    )
    parser.add_argument(
        "--state-dir",
        metavar="DIR",
        help="where the renewed token is kept (default: --cache-dir, $STATE_DIRECTORY, or beside the token file)",
    )
    parser.add_argument(
        "--cache-dir",
        metavar="DIR",
        help="keep the last configuration and certificate there, encrypted, to start without a control plane",
    )
    parser.add_argument(
        "--cache-key-file",
        metavar="FILE",
        help="32 or more random bytes that encrypt it, with this machine's ID (default: created in DIR)",
    )


def _add_service_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--transparent-proxy", action="store_true", help="this host's traffic is redirected to the proxy")
    add(
        "--transparent-proxy-config",
        action="append",
        default=[],
        type=lambda path: "/dev/stdin" if path == "-" else path,
        metavar="FILE",
        help="the settings of `raftmesh install transparent-proxy`; - for standard input",
    )
    add(
        "--dns-enabled",
        nargs="?",
        const="true",
        type=lambda text: str(_boolean(text)).lower(),
        default=env("DNS_ENABLED") or "true",
        help="answer DNS queries if traffic is redirected (default: true)",
    )
    add(
        "--dns-port",
        "--dns-proxy-port",
        type=int,
        default=env("DNS_PROXY_PORT") or env("DNS_CORE_DNS_PORT") or None,
        metavar="PORT",
        help="the port of the DNS server (default: where the rules lead, else 15053)",
    )
    add(
        "--readiness-port",
        type=int,
        default=env("READINESS_PORT") or None,
        metavar="PORT",
        help="the port of /ready; 0: none (default: 9902, or a free port if another proxy has it)",
    )
    add(
        "--application-probe-proxy-port",
        type=int,
        default=env("APPLICATION_PROBE_PROXY_PORT", "0"),
        metavar="PORT",
        help="where orchestrators check the application: /PORT/PATH, /tcp/PORT, /grpc/PORT (default: 0, none)",
    )
    add(
        "--access-log-size",
        type=int,
        default=100,
        metavar="MB",
        help="move a larger file of access logs to FILE.1; 0: never, e.g. with logrotate (default: 100)",
    )
    add(
        "--metrics-cert-path",
        default=env("DATAPLANE_RUNTIME_METRICS_CERT_PATH"),
        help="for scrapes with TLS",
    )
    add(
        "--metrics-key-path",
        default=env("DATAPLANE_RUNTIME_METRICS_KEY_PATH"),
        help="the key of --metrics-cert-path",
    )
    add(
        "--spire-socket",
        default=env("DATAPLANE_RUNTIME_SPIRE_SOCKET_PATH"),
        help="of the SPIRE agent, for a MeshIdentity of type Spire (default: /tmp/spire-agent/public/api.sock)",
    )
