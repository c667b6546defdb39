"""The logging, tracing and metrics backends of a Mesh."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Literal, Protocol, TypeVar

from msgspec import field

from mesh.errors import FieldError, Invalid
from mesh.formats import protobuf_json, regexes, urls
from mesh.kinds import checks
from mesh.kinds.base import Model, Tags, UInt32
from mesh.kinds.checks import Errors

Conf = dict[str, Any]
"""The settings of a backend, which depend on its type; below they are declared for each type."""
_EMPTY = "cannot be empty"
_API_VERSIONS = ("httpJsonV1", "httpJson", "httpProto")
_SAMPLING_MAX = 100.0
_Settings = TypeVar("_Settings", bound=Model)


class TcpLogging(Model):
    address: str = ""


class FileLogging(Model):
    path: str = ""


class Zipkin(Model):
    url: str = ""
    trace_id128bit: bool = field(default=False, name="traceId128bit")
    api_version: str = ""
    shared_span_context: bool | None = None


class Datadog(Model):
    address: str = ""
    port: UInt32 = 0
    split_service: bool = False


class Aggregate(Model):
    """An application whose metrics the proxy adds to its own."""

    name: str = ""
    port: UInt32 = 0
    path: str = ""
    enabled: bool | None = None
    address: str = ""


class EnvoyFilter(Model):
    filter_regex: str = ""
    used_only: bool | None = None


class PrometheusTls(Model):
    mode: Literal["activeMTLSBackend", "providedTLS", "disabled"] = "activeMTLSBackend"


class Prometheus(Model):
    port: UInt32 = 0
    path: str = ""
    tags: Tags | None = None
    skip_mtls: bool | None = field(default=None, name="skipMTLS")
    aggregate: tuple[Aggregate, ...] = ()
    envoy: EnvoyFilter | None = None
    tls: PrometheusTls | None = None


def read_conf(declared: type[_Settings], conf: Conf | None) -> tuple[_Settings, str]:
    """Return the typed settings of a backend, and why they cannot be read, or ""."""
    try:
        return protobuf_json.read(declared, conf or {}), ""
    except Invalid as invalid:
        reasons = "; ".join(f"{error.field} {error.reason}" for error in invalid.errors)
        return declared(), f"could not parse config: {reasons}"


class TracingBackend(Model):
    """name, type: of the backend. sampling: percent of the requests. conf: its settings."""

    name: str = ""
    sampling: float | None = None
    type: str = ""
    conf: Conf | None = None


class Tracing(Model):
    """defaultBackend: the name of one of `backends`."""

    default_backend: str = ""
    backends: tuple[TracingBackend, ...] = ()


class LoggingBackend(Model):
    """name, type: of the backend. format: of a line. conf: its settings."""

    name: str = ""
    format: str = ""
    type: str = ""
    conf: Conf | None = None


class Logging(Model):
    """defaultBackend: the name of one of `backends`."""

    default_backend: str = ""
    backends: tuple[LoggingBackend, ...] = ()


class MetricsBackend(Model):
    """name, type: of the backend. conf: its settings."""

    name: str = ""
    type: str = ""
    conf: Conf | None = None


class Metrics(Model):
    """The older form of a MeshMetric. enabledBackend: the name of one of `backends`."""

    enabled_backend: str = ""
    backends: tuple[MetricsBackend, ...] = ()


class _Backend(Protocol):
    @property
    def name(self) -> str: ...
    @property
    def type(self) -> str: ...


def names(path: str, backends: Sequence[_Backend], *, required: bool = True) -> Errors:
    """Check that each backend has a unique name."""
    seen: set[str] = set()
    for position, backend in enumerate(backends):
        where = f"{path}[{position}].name"
        if not backend.name and required:
            yield FieldError(where, _EMPTY)
        if backend.name in seen:
            yield FieldError(where, f'"{backend.name}" name is already used for another backend')
        seen.add(backend.name)


def check_chosen(path: str, name: str, backends: Sequence[_Backend], message: str) -> Errors:
    """Check that the backend that a mesh names is one of its backends."""
    if name and name not in {backend.name for backend in backends}:
        yield FieldError(path, message)


def _types(path: str, backend: _Backend, known: Sequence[str]) -> Errors:
    if backend.type not in known:
        message = f"unknown backend type. Available backends: {checks.quote(known)}"
        yield FieldError(f"{path}.type", message)


def check_logging(conf: Logging) -> Errors:
    yield from names("logging.backends", conf.backends)
    for position, backend in enumerate(conf.backends):
        path = f"logging.backends[{position}]"
        yield from _types(path, backend, ("tcp", "file"))
        if backend.type == "tcp":
            yield from _tcp_logging(f"{path}.config", backend.conf)
        elif backend.type == "file":
            yield from _file_logging(f"{path}.config", backend.conf)
    message = "has to be set to one of the logging backend in mesh"
    yield from check_chosen("logging.defaultBackend", conf.default_backend, conf.backends, message)


def _tcp_logging(path: str, conf: Conf | None) -> Errors:
    settings, unreadable = read_conf(TcpLogging, conf)
    if unreadable:
        yield FieldError(path, unreadable)
    elif not settings.address:
        yield FieldError(f"{path}.address", _EMPTY)
    elif not _is_host_port(settings.address):
        yield FieldError(f"{path}.address", "has to be in format of HOST:PORT")


def _file_logging(path: str, conf: Conf | None) -> Errors:
    settings, unreadable = read_conf(FileLogging, conf)
    if unreadable:
        yield FieldError(path, unreadable)
    elif not settings.path:
        yield FieldError(f"{path}.path", _EMPTY)


def _is_host_port(address: str) -> bool:
    host, _, port = address.rpartition(":")
    bare = ":" in host and not (host.startswith("[") and host.endswith("]"))
    return bool(host) and not bare and port.isdecimal() and checks.is_port(int(port[:6]))


def check_tracing(conf: Tracing) -> Errors:
    yield from names("tracing.backends", conf.backends)
    for position, backend in enumerate(conf.backends):
        path = f"tracing.backends[{position}]"
        sampling = backend.sampling
        if sampling is not None and not 0.0 <= sampling <= _SAMPLING_MAX:
            yield FieldError(f"{path}.sampling", "has to be in [0.0 - 100.0] range")
        yield from _types(path, backend, ("zipkin", "datadog"))
        if backend.type == "zipkin":
            yield from _zipkin(f"{path}.config", backend.conf)
        elif backend.type == "datadog":
            yield from _datadog(f"{path}.config", backend.conf)
    message = "has to be set to one of the tracing backend in mesh"
    yield from check_chosen("tracing.defaultBackend", conf.default_backend, conf.backends, message)


def _zipkin(path: str, conf: Conf | None) -> Errors:
    settings, unreadable = read_conf(Zipkin, conf)
    if unreadable:
        yield FieldError(path, unreadable)
        return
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


def _datadog(path: str, conf: Conf | None) -> Errors:
    settings, unreadable = read_conf(Datadog, conf)
    if unreadable:
        yield FieldError(path, unreadable)
        return
    if not settings.address:
        yield FieldError(f"{path}.address", _EMPTY)
    yield from checks.port(f"{path}.port", settings.port)


def metrics(conf: Metrics) -> Errors:
    yield from names("metrics.backends", conf.backends, required=False)
    for position, backend in enumerate(conf.backends):
        path = f"metrics.backends[{position}]"
        yield from _types(path, backend, ("prometheus",))
        if backend.type == "prometheus":
            yield from prometheus(f"{path}.conf", backend.conf)
    message = "has to be set to one of the backends in the mesh"
    yield from check_chosen("metrics.enabledBackend", conf.enabled_backend, conf.backends, message)


def prometheus(path: str, conf: Conf | None) -> Errors:
    """Check the settings of a Prometheus backend, of a Mesh or of one Dataplane."""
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
