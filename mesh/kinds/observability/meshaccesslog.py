"""MeshAccessLog: configures the access logs of connections and requests."""

import json
import re
from collections.abc import Iterator
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Credential, Model, NonEmpty, PolicyKind, Url, default
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import (
    BackendResourceRef,
    Match,
    OpenTelemetry,
    PolicyStatus,
    TargetRef,
)
from mesh.reader import Reader
from mesh.resource import Resource


class JsonValue(Model):
    """A field of a JSON log line.

    Attributes:
        key: The field's name.
        value: The field's value, which may contain Envoy command operators such as `%START_TIME%`.
    """

    key: str
    value: Credential


class Format(Model):
    """The format of a log line. Without it, a default text format for HTTP or TCP is used.

    Attributes:
        type: Whether lines are text, as given in `plain`, or JSON objects, as given in `json`.
        plain: The format string, with Envoy command operators such as `%START_TIME%` and placeholders such as
            `%KUMA_MESH%`.
        json: The fields of each JSON object.
        omit_empty_values: Whether to omit values that are not available, instead of writing `-` or null.
    """

    type: Literal["Plain", "Json"]
    plain: Credential | None = None
    json: tuple[JsonValue, ...] | None = None
    omit_empty_values: bool = default(False)


class FileBackend(Model, kw_only=True):
    """A log file on the proxy's host.

    Attributes:
        path: The file's absolute path, such as `/dev/stdout`.
    """

    format: Format | None = None
    path: NonEmpty


class TcpBackend(Model, kw_only=True):
    """A collector that receives log lines over TCP.

    Attributes:
        address: The collector's address, as `host:port`.
    """

    format: Format | None = None
    address: NonEmpty


class Attribute(Model):
    """An attribute to add to each log record.

    Attributes:
        key: The attribute's name.
        value: The attribute's value, which may contain Envoy command operators such as `%START_TIME%`.
    """

    key: Annotated[str, Meta(pattern=r"^[a-z]([a-z0-9]|[._][a-z0-9])*$")]
    value: Credential


class OpenTelemetryBackend(Model):
    """An OpenTelemetry collector that receives log records. Set either `endpoint` or `backendRef`.

    Attributes:
        body: The body of each record: a format string, or a structured OpenTelemetry value. By default, the default
            text format.
        endpoint: The collector's OTLP/gRPC address, as `host:port`. Deprecated: use `backendRef`.
    """

    attributes: tuple[Attribute, ...] | None = None
    body: Annotated[Any, Meta(extra={"redact": "credential"})] = None
    endpoint: Url = default("")
    backend_ref: BackendResourceRef | None = None


class Backend(Model):
    """A destination for access logs.

    Attributes:
        type: The type of destination. The field of the same name holds its settings.
    """

    type: Literal["Tcp", "File", "OpenTelemetry"]
    tcp: TcpBackend | None = None
    file: FileBackend | None = None
    open_telemetry: OpenTelemetryBackend | None = None


class PolicyConfig(Model):
    """The access log settings.

    Attributes:
        backends: The destinations that each receive the log. An empty list disables logging.
    """

    backends: tuple[Backend, ...] | None = None


class To(Model):
    """The access log for outbound traffic to a destination.

    Attributes:
        target_ref: The destination that the entry applies to, or `kind: Mesh` for all destinations.
    """

    target_ref: TargetRef
    default: PolicyConfig


class From(Model):
    """The access log for inbound traffic, in the deprecated form that `rules` replaces.

    Attributes:
        target_ref: Must be `kind: Mesh`, which stands for all clients.
    """

    target_ref: TargetRef
    default: PolicyConfig


class Rule(Model, kw_only=True):
    """The access log for inbound traffic.

    Attributes:
        matches: The clients that the rule applies to; one of the entries must match. By default, all clients.
    """

    matches: tuple[Match, ...] | None = None
    default: PolicyConfig


class MeshAccessLog(Model):
    """The access logs of the selected proxies.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    to: tuple[To, ...] = ()
    from_: tuple[From, ...] = msgspec.field(default=(), name="from")
    rules: tuple[Rule, ...] = ()


_PATH = re.compile(r"/[^\0]*[^\0/]")


def validate(resource: Resource[MeshAccessLog], reader: Reader) -> Errors:
    spec = resource.spec
    top = policy_checks.top_kind(spec.target_ref)
    yield from policy_checks.top_ref(spec, policy_checks.SYSTEM_TOP)
    yield from policy_checks.lists(spec)
    yield from policy_checks.targeted(spec.from_, "from", ("Mesh",), _config)
    kinds = ("Mesh",) if top == "MeshGateway" else (*policy_checks.DESTINATIONS, "MeshHTTPRoute")
    yield from policy_checks.targeted(spec.to, "to", kinds, _config)
    for index, rule in enumerate(spec.rules):
        yield from policy_checks.matches(rule.matches, f"spec.rules[{index}]")
        yield from _config(rule.default, f"spec.rules[{index}].default")


def _config(config: PolicyConfig, path: str) -> Errors:
    if config.backends is None:
        yield FieldError(f"{path}.backends", policy_checks.DEFINED)
    for index, backend in enumerate(config.backends or ()):
        yield from _backend(backend, f"{path}.backends[{index}]")


def _backend(backend: Backend, path: str) -> Errors:
    if backend.type == "File":
        if backend.file is None:
            yield FieldError(f"{path}.file", policy_checks.DEFINED)
            return
        if not _PATH.fullmatch(backend.file.path):
            yield FieldError(f"{path}.file.path", "file backend requires a valid path")
        yield from _format(backend.file.format, f"{path}.file.format")
    elif backend.type == "Tcp":
        if backend.tcp is None:
            yield FieldError(f"{path}.tcp", policy_checks.DEFINED)
            return
        if not policy_checks.is_host_port(backend.tcp.address):
            yield FieldError(f"{path}.tcp.address", "tcp backend requires valid address")
        yield from _format(backend.tcp.format, f"{path}.tcp.format")
    elif backend.open_telemetry is None:
        yield FieldError(f"{path}.openTelemetry", policy_checks.DEFINED)
    else:
        otel = backend.open_telemetry
        collector = OpenTelemetry(endpoint=otel.endpoint, backend_ref=otel.backend_ref)
        yield from policy_checks.otel(collector, f"{path}.openTelemetry")


def _format(line: Format | None, path: str) -> Errors:
    if line is None:
        return
    if line.type == "Plain":
        if line.plain is None:
            yield FieldError(f"{path}.plain", policy_checks.DEFINED)
        elif not line.plain:
            yield FieldError(f"{path}.plain", policy_checks.NOT_EMPTY)
    elif line.json is None:
        yield FieldError(f"{path}.json", policy_checks.DEFINED)
    elif not line.json:
        yield FieldError(f"{path}.json", policy_checks.NOT_EMPTY)
    else:
        for index, field in enumerate(line.json):
            yield from _json_field(field, f"{path}.json[{index}]")


def _json_field(field: JsonValue, path: str) -> Errors:
    if not field.key:
        yield FieldError(f"{path}.key", "key cannot be empty")
    if not field.value:
        yield FieldError(f"{path}.value", "value cannot be empty")
    try:
        json.loads(f'{{"{field.key}": "{field.value}"}}')
    except ValueError:
        yield FieldError(path, "is not a valid JSON object")


def _log_files(config: PolicyConfig) -> Iterator[str]:
    """Yield the path of each file backend in a config."""
    return (backend.file.path for backend in config.backends or () if backend.type == "File" and backend.file)


KIND = PolicyKind(
    name="MeshAccessLog",
    path="meshaccesslogs",
    spec_type=MeshAccessLog,
    config_type=PolicyConfig,
    status_type=PolicyStatus,
    short="mal",
    in_kumactl=True,
    from_is_rules=True,
    order=600,
    by_caller=True,
    has_otel_backends=True,
    log_files=_log_files,
    validate=validate,
    warn=policy_checks.warnings,
    description="Where proxies log connections and requests.",
    protects=False,
    example="""
        # The proxies of backend log each incoming request to standard output.
        name: backend-log
        spec:
          targetRef: {kind: Dataplane, labels: {app: backend}}
          rules:
          - default:
              backends:
              - {type: File, file: {path: /dev/stdout}}
    """,
)
