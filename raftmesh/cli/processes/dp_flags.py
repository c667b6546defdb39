"""The flags of `raftmesh dp run`, and the environment variables that stand for them (kuma-dp's)."""

import os
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import click

from dp.envoy.process import ENVOY_LOG_LEVELS
from dp.errors import BadInput
from mesh.formats.booleans import parse_bool
from mesh.formats.settings import PREFIXES
from mesh.proxies.types import KIND_OF_TYPE, SIDECAR
from raftmesh.cli.parameters import FILE, Parsed, duration, flag
from raftmesh.cli.processes.dp_variables import SCHEMA

# The names of all supported environment variables, without their prefix. Each flag adds its own.
VARIABLES = set(SCHEMA.variables)


SECONDS = duration(BadInput)


def _flag(*names: str, variables: str = "", **attributes: Any) -> Any:
    """Declare a flag, by default an optional string.

    Args:
        variables: The environment variables that also set it, space-separated and in order of precedence.
    """
    VARIABLES.update(variables.split())
    envvar = [prefix + name for name in variables.split() for prefix in reversed(PREFIXES)]
    return flag(*names, envvar=envvar or None, **{"default": "", **attributes})


def _switch(*names: str, default: str = "false", **attributes: Any) -> Any:
    """Declare a switch that may have a value, as in `--dns-enabled=false`."""
    boolean = Parsed("[bool]", parse_bool, None)
    return _flag(*names, type=boolean, is_flag=False, flag_value="true", default=default, **attributes)


def _port_flag(*names: str, **attributes: Any) -> Any:
    return _flag(*names, **{"type": int, "metavar": "PORT", "default": None, **attributes})


@dataclass(frozen=True)
class RunFlags:
    """The flags of `raftmesh dp run`, except the logging flags."""

    cp_addresses: Sequence[str] = flag(
        "--cp-address",
        multiple=True,
        metavar="URL",
        help="the URL of a control plane; can be repeated (default: from the join token, else https://localhost:5678)",
    )
    discover_replicas: bool | None = flag(
        "--discover-replicas/--no-discover-replicas",
        default=None,
        help="learn all replicas, and follow their changes (default: if a join token or the API gave the addresses)",
    )
    follow_address: bool = flag(
        "--follow-address",
        is_flag=True,
        help="if this host loses the proxy's address, use its new one (default: if the address was detected)",
    )
    name: str = _flag(
        "--name",
        variables="DATAPLANE_NAME",
        help="name of the proxy (default: from the file, or SERVICE-HOST-PORT)",
    )
    mesh: str = _flag(
        "-m",
        "--mesh",
        variables="DATAPLANE_MESH",
        help="mesh of the proxy (default: from the file, or the join token)",
    )
    proxy_type: str = _flag(
        "--proxy-type",
        variables="DATAPLANE_PROXY_TYPE",
        type=click.Choice(sorted(KIND_OF_TYPE)),
        default=SIDECAR,
        help="the type of the proxy",
    )
    dataplane_file: str = _flag(
        "-d",
        "--dataplane-file",
        variables="DATAPLANE_RUNTIME_RESOURCE_PATH",
        type=FILE,
        help="YAML of the Dataplane",
    )
    dataplane: str = _flag(
        "--dataplane", variables="DATAPLANE_RUNTIME_RESOURCE", help="the Dataplane itself, as YAML"
    )
    dataplane_var: Sequence[str] = flag(
        "-v",
        "--dataplane-var",
        multiple=True,
        metavar="NAME=VALUE",
        help="the value of {{ NAME }} in the Dataplane",
    )
    dataplane_token: str = _flag(
        "--dataplane-token",
        variables="DATAPLANE_RUNTIME_TOKEN",
        help="the proxy's token; prefer a file, since other users can see arguments",
    )
    dataplane_token_file: str = _flag(
        "--dataplane-token-file",
        variables="DATAPLANE_RUNTIME_TOKEN_PATH",
        type=FILE,
        help="a file with the proxy's token or a join token; it may be replaced while the proxy runs",
    )
    ca_cert_file: str = _flag(
        "--ca-cert-file",
        variables="CONTROL_PLANE_CA_CERT_FILE",
        type=FILE,
        help="CA of the control planes (PEM)",
    )
    skip_verify: bool = _switch(
        "--skip-verify",
        variables="CONTROL_PLANE_TLS_SKIP_VERIFY",
        help="do not verify the control planes (tests only)",
    )
    bind_outbounds: bool = _switch(
        "--bind-outbounds",
        variables="DATAPLANE_RUNTIME_BIND_OUTBOUNDS",
        help="listen on the virtual IPs of destinations, without redirection; `ipam` must take them from 127.0.0.0/8",
    )
    pod: bool = _switch(
        "--pod",
        variables="DATAPLANE_RUNTIME_POD",
        help="run in a Kubernetes pod, with the name $POD_NAME.$POD_NAMESPACE; the injector sets this",
    )
    require_redirection: bool = _switch(
        "--require-redirection",
        variables="DATAPLANE_RUNTIME_REQUIRE_REDIRECTION",
        help="refuse to start unless the traffic is already redirected; the injector sets this",
    )
    proxyless: bool = _switch(
        "--proxyless",
        variables="DATAPLANE_RUNTIME_PROXYLESS",
        help="run no Envoy, and configure the application's gRPC library instead (raftmesh docs traffic/proxyless)",
    )
    proxyless_dir: str = _flag(
        "--proxyless-dir",
        variables="DATAPLANE_RUNTIME_PROXYLESS_DIR",
        type=FILE,
        help="a directory for gRPC's bootstrap.json and certificate (default: `grpc` in the work directory)",
    )

    # Envoy
    binary_path: str = _flag(
        "--binary-path",
        variables="DATAPLANE_RUNTIME_BINARY_PATH",
        type=FILE,
        help="Envoy (default: the bundled one)",
    )
    access_log_dir: str = flag(
        "--access-log-dir",
        type=FILE,
        envvar="RAFTMESH_ACCESS_LOG_DIR",
        default=lambda: os.environ.get("LOGS_DIRECTORY", "").partition(":")[0],
        help="the directory in which policies may write logs (default: systemd's LogsDirectory, else none)",
    )
    work_dir: str = _flag(
        "--work-dir",
        "--config-dir",
        variables="DATAPLANE_RUNTIME_WORK_DIR DATAPLANE_RUNTIME_CONFIG_DIR",
        type=FILE,
        help="a private directory for Envoy's bootstrap, sockets and log (default: a temporary one)",
    )
    concurrency: int | None = _flag(
        "--concurrency",
        variables="DATAPLANE_RUNTIME_CONCURRENCY",
        type=int,
        default=None,
        help="worker threads of Envoy (default: by the CPUs available)",
    )
    admin_port: int | None = _port_flag(
        "--admin-port",
        variables="DATAPLANE_RUNTIME_ADMIN_PORT",
        help="the port at which control planes reach Envoy's admin API (mutual TLS); 0: none (default: a free port)",
    )
    drain_time_s: float | None = _flag(
        "--drain-time",
        variables="DATAPLANE_DRAIN_TIME",
        type=SECONDS,
        default=None,
        help="how long open connections may take to finish at shutdown (default: 30s; none after Ctrl-C)",
    )
    envoy_log_level: str = _flag(
        "--envoy-log-level",
        variables="DATAPLANE_RUNTIME_ENVOY_LOG_LEVEL",
        type=click.Choice(ENVOY_LOG_LEVELS),
        default="info",
        help="what Envoy logs (default: info)",
    )
    keep_envoy: bool = flag(
        "--keep-envoy",
        is_flag=True,
        help="if this runner is killed, Envoy keeps running, and the next runner adopts or replaces it",
    )
    envoy_component_log_level: str = _flag(
        "--envoy-component-log-level",
        variables="DATAPLANE_RUNTIME_ENVOY_COMPONENT_LOG_LEVEL",
        help="log levels of Envoy components, e.g. upstream:debug,rbac:debug",
    )
    bootstrap_timeout_s: float = _flag(
        "--bootstrap-timeout",
        variables="CONTROL_PLANE_RETRY_MAX_DURATION",
        type=SECONDS,
        default="5m",
        help="how long to retry until a control plane responds (default: 5m)",
    )

    # What is kept on disk
    join_token: str = _flag(
        "--join-token",
        variables="DATAPLANE_JOIN_TOKEN",
        metavar="TOKEN",
        help="from `raftmesh generate join-token`; it names the control plane, and gives the proxy a token of its own",
    )
    join_token_file: str = _flag(
        "--join-token-file",
        type=FILE,
        help="a file with the join token; prefer it, since other users can see arguments",
    )
    state_dir: str = _flag(
        "--state-dir",
        type=FILE,
        metavar="DIR",
        help="where the renewed token is kept (default: --cache-dir, $STATE_DIRECTORY, beside the token file, "
        "or ~/.local/state/raftmesh/dp)",
    )
    cache_dir: str = _flag(
        "--cache-dir",
        variables="DATAPLANE_RUNTIME_CACHE_DIR",
        type=FILE,
        metavar="DIR",
        help="keep the last configuration and certificate there, encrypted, to start without a control plane "
        "(default: MESH.NAME.cache in --state-dir, $STATE_DIRECTORY or ~/.local/state/raftmesh/dp)",
    )
    no_cache: bool = flag("--no-cache", is_flag=True, help="keep no configuration or certificate on disk")
    cache_key_file: str = _flag(
        "--cache-key-file",
        type=FILE,
        help="32 or more random bytes that encrypt the cache, together with /etc/machine-id (default: "
        "created in DIR)",
    )

    # Services of the runner
    transparent_proxy: bool = flag(
        "--transparent-proxy", is_flag=True, help="this host's traffic is redirected to the proxy"
    )
    transparent_proxy_config: Sequence[str] = flag(
        "--transparent-proxy-config",
        type=FILE,
        multiple=True,
        help="the settings of `raftmesh install transparent-proxy`; - for standard input",
    )
    dns_enabled: bool = _switch(
        "--dns-enabled",
        variables="DNS_ENABLED",
        default="true",
        help="answer DNS queries if traffic is redirected (default: true)",
    )
    dns_port: int | None = _port_flag(
        "--dns-port",
        "--dns-proxy-port",
        variables="DNS_PROXY_PORT DNS_CORE_DNS_PORT",
        help="the port of the DNS server (default: the port to which queries are redirected, else 15053)",
    )
    readiness_port: int | None = _port_flag(
        "--readiness-port",
        variables="READINESS_PORT",
        help="the port of /ready; 0: none (default: 9902, or a free port if another proxy has it)",
    )
    application_probe_proxy_port: int = _port_flag(
        "--application-probe-proxy-port",
        variables="APPLICATION_PROBE_PROXY_PORT",
        default=0,
        help="where orchestrators check the application: /PORT/PATH, /tcp/PORT, /grpc/PORT (default: 0, none)",
    )
    access_log_size: int = flag(
        "--access-log-size",
        default=100,
        metavar="MB",
        help="rotate an access log to FILE.1 when it exceeds this size; 0: never, e.g. with logrotate (default: 100)",
    )
    metrics_cert_path: str = _flag(
        "--metrics-cert-path",
        variables="DATAPLANE_RUNTIME_METRICS_CERT_PATH",
        type=FILE,
        help="the certificate for serving metrics over TLS",
    )
    metrics_key_path: str = _flag(
        "--metrics-key-path",
        variables="DATAPLANE_RUNTIME_METRICS_KEY_PATH",
        type=FILE,
        help="the key of --metrics-cert-path",
    )
    opa_path: str = _flag(
        "--opa-path",
        variables="DATAPLANE_RUNTIME_OPA_PATH",
        type=FILE,
        help="Open Policy Agent, which is started if a MeshOPA selects the proxy (default: opa in PATH)",
    )
    spire_socket: str = _flag(
        "--spire-socket",
        variables="DATAPLANE_RUNTIME_SPIRE_SOCKET_PATH",
        type=FILE,
        help="the socket of the SPIRE agent, for a MeshIdentity of type Spire (default: "
        "/tmp/spire-agent/public/api.sock)",
    )
