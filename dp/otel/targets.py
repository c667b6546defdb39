"""Where each signal goes: the control plane's document `/otel`, combined with the variables of this host. Pure."""

from dataclasses import dataclass, field
from typing import Final, NamedTuple
from urllib.parse import urlsplit

import msgspec

from dp.otel.environment import SHARED, SIGNALS, Variables, pairs

TIMEOUT_S: Final = 10.0
# Between two pushes of metrics, unless a backend sets it.
INTERVAL_S: Final = 60.0
GRPC_PORT, HTTP_PORT = 4317, 4318
_PORTS: Final = {"http": 80, "https": 443}


class Collector(NamedTuple):
    """An OpenTelemetry collector to which metrics are pushed.

    Attributes:
        socket: The path of the Unix socket that leads to it.
        path: The URL path for OTLP over HTTP; "" for gRPC.
    """

    name: str
    socket: str
    interval_s: float
    path: str = ""


class Plan(msgspec.Struct, rename="camel", frozen=True):
    """The control plane's export settings for one signal: traces, logs or metrics."""

    enabled: bool = False
    blocked_reasons: tuple[str, ...] = ()
    refresh_interval: str = ""


class EnvPolicy(msgspec.Struct, rename="camel", frozen=True):
    """`env` of a MeshOpenTelemetryBackend."""

    mode: str = "Optional"
    precedence: str = "EnvFirst"


class Backend(msgspec.Struct, rename="camel", frozen=True):
    """A MeshOpenTelemetryBackend.

    Attributes:
        socket_path: The Unix socket to which Envoy sends telemetry.
        endpoint: The collector's `host:port`; the host may be empty.
    """

    socket_path: str
    name: str = ""
    endpoint: str = ""
    use_http: bool = msgspec.field(default=False, name="useHTTP")
    use_https: bool = msgspec.field(default=False, name="useHTTPS")
    path: str = ""
    env_policy: EnvPolicy = EnvPolicy()
    traces: Plan = Plan()
    logs: Plan = Plan()
    metrics: Plan = Plan()

    @property
    def plans(self) -> dict[str, Plan]:
        """The export settings of each signal that policies send to this backend."""
        return {signal: plan for signal in SIGNALS if (plan := getattr(self, signal)).enabled}


class _Document(msgspec.Struct):
    backends: list[Backend] | None = None


def backends_in(body: bytes) -> list[Backend]:
    """Return the backends of the document. Raises ValueError."""
    return msgspec.json.decode(body, type=_Document).backends or []


@dataclass(frozen=True, slots=True)
class Target:
    """The connection settings of a collector, for one signal.

    Attributes:
        path: The URL path for OTLP over HTTP; "" for gRPC.
        ca: The path of the CA file, or "".
        certificate: The path of the client certificate, or "".
        key: The path of the client key, or "".
    """

    host: str
    port: int
    path: str = ""
    has_tls: bool = False
    headers: dict[str, str] = field(default_factory=dict, repr=False)
    timeout_s: float = TIMEOUT_S
    gzip: bool = False
    ca: str = ""
    certificate: str = ""
    key: str = ""


def target_of(backend: Backend, signal: str, variables: Variables, own_host: str = "127.0.0.1") -> Target:
    """Return a signal's connection settings. Raises ValueError if the signal must not or cannot be sent.

    Args:
        own_host: The host to use if the endpoint names none.
    """
    reasons = set(backend.plans[signal].blocked_reasons)
    if "RequiredEnvMissing" in reasons:
        raise ValueError("its env.mode is Required; set OTEL_EXPORTER_OTLP_* for this signal")
    if backend.env_policy.mode == "Disabled" or "MultipleBackendsForSignal" in reasons:
        variables = {}
    own = {} if "SignalOverridesDisallowed" in reasons else variables.get(signal, {})
    given = {**variables.get(SHARED, {}), **own}
    if backend.env_policy.precedence == "ExplicitFirst" and backend.endpoint:
        given = {name: given[name] for name in given.keys() - {"endpoint", "protocol", "insecure"}}
    is_http = given["protocol"].lower() != "grpc" if "protocol" in given else backend.use_http
    endpoint = given.get("endpoint", backend.endpoint)
    url = urlsplit(endpoint if "://" in endpoint else f"//{endpoint}")
    if url.scheme:
        has_tls = url.scheme == "https"
    elif "insecure" in given:
        has_tls = given["insecure"].lower() == "false"
    else:
        has_tls = backend.use_https or "certificate" in given or "clientCertificate" in given
    if url.scheme and "endpoint" in own:
        path = url.path or "/"
    else:
        base = url.path if url.scheme else url.path or backend.path
        path = "/".join(["", *filter(None, base.split("/")), "v1", signal])
    return Target(
        url.hostname or own_host,
        url.port or _PORTS.get(url.scheme, HTTP_PORT if is_http else GRPC_PORT),
        path if is_http else "",
        has_tls,
        {name.lower(): value for name, value in pairs(given.get("headers", "")).items()},
        int(given.get("timeout", 0)) / 1000 or TIMEOUT_S,
        given.get("compression", "").lower() == "gzip",
        given.get("certificate", ""),
        given.get("clientCertificate", ""),
        given.get("clientKey", ""),
    )
