"""The logging, tracing and metrics backends of a Mesh."""

from collections.abc import Callable, Sequence
from typing import Annotated, Any, Literal, Protocol

from msgspec import Meta, field

from mesh.errors import FieldError, Invalid
from mesh.formats import protobuf_json, regexes, urls
from mesh.kinds import checks
from mesh.kinds.base import Credential, Model, Tags, UInt32
from mesh.kinds.checks import Errors

Conf = dict[str, Any]
"""A backend's untyped settings. The structs below declare them for each backend type."""
ConfWithUrls = Annotated[Conf, Meta(extra={"redact": "url"})]
_EMPTY = "cannot be empty"
_API_VERSIONS = ("httpJsonV1", "httpJson", "httpProto")
_SAMPLING_MAX = 100.0


class TcpLogging(Model):
    """The `conf` of a `tcp` logging backend.

    Attributes:
        address: The log collector's address, as `host:port`.
    """

    address: str = ""


class FileLogging(Model):
    """The `conf` of a `file` logging backend."""

    path: str = ""


class Zipkin(Model):
    """The `conf` of a `zipkin` tracing backend."""

    url: str = ""
    trace_id128bit: bool = field(default=False, name="traceId128bit")
    api_version: str = ""
    shared_span_context: bool | None = None


class Datadog(Model):
    """The `conf` of a `datadog` tracing backend."""

    address: str = ""
    port: UInt32 = 0
    split_service: bool = False


class Aggregate(Model):
    """An application endpoint whose metrics the proxy scrapes and publishes with its own."""

    name: str = ""
    port: UInt32 = 0
    path: str = ""
    enabled: bool | None = None
    address: str = ""


class EnvoyFilter(Model):
    """A filter for the Envoy metrics that a proxy publishes.

    Attributes:
        filter_regex: A regular expression that the names of the metrics must match.
        used_only: Whether to omit the metrics that Envoy has never updated.
    """

    filter_regex: str = ""
    used_only: bool | None = None


class PrometheusTls(Model):
    """The TLS mode of the metrics endpoint: the mesh's mTLS, a certificate of the proxy's runner, or none."""

    mode: Literal["activeMTLSBackend", "providedTLS", "disabled"] = "activeMTLSBackend"


class Prometheus(Model):
    """The `conf` of a `prometheus` metrics backend.

    Attributes:
        port: The port of the proxy's metrics endpoint; 0 means 5670.
        path: The endpoint's HTTP path; "" means `/metrics`.
        skip_mtls: Whether the endpoint is served without mTLS. It is only used if `tls` is absent.
    """

    port: UInt32 = 0
    path: str = ""
    tags: Tags | None = None
    skip_mtls: bool | None = field(default=None, name="skipMTLS")
    aggregate: tuple[Aggregate, ...] = ()
    envoy: EnvoyFilter | None = None
    tls: PrometheusTls | None = None


def read_conf[Settings: Model](declared: type[Settings], conf: Conf | None) -> tuple[Settings, str]:
    """Decode a backend's `conf` as the declared struct.

    Returns:
        The settings and "", or default settings and an error message if `conf` is invalid.
    """
    try:
        return protobuf_json.read(declared, conf or {}), ""
    except Invalid as invalid:
        reasons = "; ".join(f"{error.field} {error.reason}" for error in invalid.errors)
        return declared(), f"could not parse config: {reasons}"


class TracingBackend(Model):
    """A trace collector.

    Attributes:
        name: The name by which `defaultBackend` refers to this backend.
        sampling: The percentage of requests to trace, from 0 to 100.
        type: The type of collector: `zipkin` or `datadog`.
        conf: The settings for the type. `zipkin` requires `url`; `datadog` requires `address` and `port`.
    """

    name: str = ""
    sampling: float | None = None
    type: str = ""
    conf: ConfWithUrls | None = None


class Tracing(Model):
    """The trace collectors for Kuma's legacy policy TrafficTrace.

    Attributes:
        default_backend: The name of the default entry of `backends`.
    """

    default_backend: str = ""
    backends: tuple[TracingBackend, ...] = ()


class LoggingBackend(Model):
    """A destination for access logs.

    Attributes:
        name: The name by which `defaultBackend` refers to this backend.
        format: The format string of a log line.
        type: The type of destination: `file` or `tcp`.
        conf: The settings for the type. `file` requires `path`; `tcp` requires `address`, as `host:port`.
    """

    name: str = ""
    format: Credential = ""
    type: str = ""
    conf: ConfWithUrls | None = None


class Logging(Model):
    """The access log destinations for Kuma's legacy policy TrafficLog.

    Attributes:
        default_backend: The name of the default entry of `backends`.
    """

    default_backend: str = ""
    backends: tuple[LoggingBackend, ...] = ()


class MetricsBackend(Model):
    """A metrics endpoint that each proxy serves.

    Attributes:
        name: The name by which `enabledBackend` refers to this backend.
        type: The type of backend, which must be `prometheus`.
        conf: The endpoint's settings, such as `port` (by default 5670), `path` (by default `/metrics`) and `tls.mode`.
    """

    name: str = ""
    type: str = ""
    conf: ConfWithUrls | None = None


class Metrics(Model):
    """Prometheus metrics for all proxies of the mesh. MeshMetric is the newer way to configure them.

    Attributes:
        enabled_backend: The name of the entry of `backends` to use. If it is empty, none is used.
    """

    enabled_backend: str = ""
    backends: tuple[MetricsBackend, ...] = ()


class _Backend(Protocol):
    @property
    def name(self) -> str: ...
    @property
    def type(self) -> str: ...


def names(path: str, backends: Sequence[_Backend], *, required: bool = True) -> Errors:
    """Check that the names of the backends are unique and, if `required` is true, not empty."""
    seen: set[str] = set()
    for position, backend in enumerate(backends):
        where = f"{path}[{position}].name"
        if not backend.name and required:
            yield FieldError(where, _EMPTY)
        if backend.name in seen:
            yield FieldError(where, f'"{backend.name}" name is already used for another backend')
        seen.add(backend.name)


def check_chosen(path: str, name: str, backends: Sequence[_Backend], message: str) -> Errors:
    """Yield an error with the given message if a name is set, but no backend has it."""
    if name and name not in {backend.name for backend in backends}:
        yield FieldError(path, message)


def _types(path: str, backend: _Backend, known: Sequence[str]) -> Errors:
    if backend.type not in known:
        message = f"unknown backend type. Available backends: {checks.quote(known)}"
        yield FieldError(f"{path}.type", message)


def _conf[Settings: Model](
    path: str, declared: type[Settings], conf: Conf | None, check: Callable[[str, Settings], Errors]
) -> Errors:
    """Check that a backend's `conf` can be read as the declared struct, and then check its values."""
    settings, unreadable = read_conf(declared, conf)
    if unreadable:
        yield FieldError(path, unreadable)
    else:
        yield from check(path, settings)


def check_logging(conf: Logging) -> Errors:
    """Check the `logging` section of a Mesh."""
    yield from names("logging.backends", conf.backends)
    for position, backend in enumerate(conf.backends):
        path = f"logging.backends[{position}]"
        yield from _types(path, backend, ("tcp", "file"))
        if backend.type == "tcp":
            yield from _conf(f"{path}.config", TcpLogging, backend.conf, _tcp_logging)
        elif backend.type == "file":
            yield from _conf(f"{path}.config", FileLogging, backend.conf, _file_logging)
    message = "has to be set to one of the logging backend in mesh"
    yield from check_chosen("logging.defaultBackend", conf.default_backend, conf.backends, message)


def _tcp_logging(path: str, settings: TcpLogging) -> Errors:
    if not settings.address:
        yield FieldError(f"{path}.address", _EMPTY)
    elif not _is_host_port(settings.address):
        yield FieldError(f"{path}.address", "has to be in format of HOST:PORT")


def _file_logging(path: str, settings: FileLogging) -> Errors:
    if not settings.path:
        yield FieldError(f"{path}.path", _EMPTY)


def _is_host_port(address: str) -> bool:
    host, _, port = address.rpartition(":")
    bare = ":" in host and not (host.startswith("[") and host.endswith("]"))
    return bool(host) and not bare and port.isdecimal() and checks.is_port(int(port[:6]))


def check_tracing(conf: Tracing) -> Errors:
    """Check the `tracing` section of a Mesh."""
    yield from names("tracing.backends", conf.backends)
    for position, backend in enumerate(conf.backends):
        path = f"tracing.backends[{position}]"
        sampling = backend.sampling
        if sampling is not None and not 0.0 <= sampling <= _SAMPLING_MAX:
            yield FieldError(f"{path}.sampling", "has to be in [0.0 - 100.0] range")
        yield from _types(path, backend, ("zipkin", "datadog"))
        if backend.type == "zipkin":
            yield from _conf(f"{path}.config", Zipkin, backend.conf, _zipkin)
        elif backend.type == "datadog":
            yield from _conf(f"{path}.config", Datadog, backend.conf, _datadog)
    message = "has to be set to one of the tracing backend in mesh"
    yield from check_chosen("tracing.defaultBackend", conf.default_backend, conf.backends, message)


def _zipkin(path: str, settings: Zipkin) -> Errors:
    if settings.api_version and settings.api_version not in _API_VERSIONS:
        message = f"has invalid value. Allowed values: {', '.join(_API_VERSIONS)}"
        yield FieldError(f"{path}.apiVersion", message)
    if not settings.url:
        yield FieldError(f"{path}.url", _EMPTY)
        return
    try:
        url = urls.parse_request(settings.url)
    except ValueError:
        yield FieldError(f"{path}.url", "invalid URL")
        return
    if not url.port:
        yield FieldError(f"{path}.url", "port has to be explicitly specified")
    elif not url.host:
        yield FieldError(f"{path}.url", "invalid URL")


def _datadog(path: str, settings: Datadog) -> Errors:
    if not settings.address:
        yield FieldError(f"{path}.address", _EMPTY)
    yield from checks.port(f"{path}.port", settings.port)


def metrics(conf: Metrics) -> Errors:
    """Check the `metrics` section of a Mesh."""
    yield from names("metrics.backends", conf.backends, required=False)
    for position, backend in enumerate(conf.backends):
        path = f"metrics.backends[{position}]"
        yield from _types(path, backend, ("prometheus",))
        if backend.type == "prometheus":
            yield from prometheus(f"{path}.conf", backend.conf)
    message = "has to be set to one of the backends in the mesh"
    yield from check_chosen("metrics.enabledBackend", conf.enabled_backend, conf.backends, message)


def prometheus(path: str, conf: Conf | None) -> Errors:
    """Check the `conf` of a Prometheus backend in a Mesh or a Dataplane."""
    settings, unreadable = read_conf(Prometheus, conf)
    if unreadable:
        yield FieldError(path, unreadable)
        return
    if settings.skip_mtls is not None and settings.tls is not None:
        same = "disabled" if settings.skip_mtls else "activeMTLSBackend"
        if settings.tls.mode != same:
            yield FieldError(path, "skipMTLS and tls configuration cannot be defined together")
    if settings.envoy is not None and (error := regexes.pattern_error(settings.envoy.filter_regex)):
        yield FieldError(f"{path}.envoy.filterRegex", f"provided regexp isn't correct: {error}")
    seen: set[str] = set()
    for position, application in enumerate(settings.aggregate):
        if application.name in seen:
            message = f"duplicate entry: {application.name}, values have to be unique"
            yield FieldError(f"{path}.aggregate[{position}].name", message)
        seen.add(application.name)
