"""MeshTrace: where proxies report the spans of requests."""

from __future__ import annotations

from typing import Annotated, Literal
from urllib.parse import urlsplit

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import IntOrString, Model, PolicyKind, default
from mesh.kinds.policy_checks import Errors
from mesh.kinds.policy_structs import OpenTelemetry, PolicyStatus, TargetRef
from mesh.reader import Reader
from mesh.resource import Resource


class Zipkin(Model):
    """A Zipkin collector.

    url: to which spans are sent. traceId128bit: instead of 64 bits. apiVersion: the encoding. sharedSpanContext:
    client and server use the same span id.
    """

    url: str
    trace_id128bit: bool = msgspec.field(default_factory=lambda: False, name="traceId128bit")
    api_version: Literal["httpJson", "httpProto"] = default("httpJson")
    shared_span_context: bool = default(True)


class Datadog(Model):
    """A Datadog agent.

    url: to which spans are sent. splitService: a service name for each direction and destination.
    """

    url: str
    split_service: bool = default(False)


class Backend(Model):
    """The destination of spans; `type` determines which field is used. type: the field that applies."""

    type: Literal["Zipkin", "Datadog", "OpenTelemetry"]
    zipkin: Zipkin | None = None
    datadog: Datadog | None = None
    open_telemetry: OpenTelemetry | None = None


class Sampling(Model):
    """Percentages of traced requests: overall, client-sampled, and random. A caller's own decision stands.

    overall: a limit after the other two. client: of those with `x-client-trace-id`. random: of all others.
    """

    overall: IntOrString | None = None
    client: IntOrString | None = None
    random: IntOrString | None = None


class HeaderTag(Model):
    """A tag whose value comes from a header. name: of the header. default: if it is absent."""

    name: str
    default: str | None = None


class Tag(Model):
    """A tag that is added to spans. name: of the tag. literal: a fixed value."""

    name: str
    literal: str | None = None
    header: HeaderTag | None = None


class PolicyConfig(Model):
    """The backend (at most one), sampling, and tags."""

    backends: Annotated[tuple[Backend, ...], Meta(max_length=1)] | None = None
    sampling: Sampling | None = None
    tags: tuple[Tag, ...] | None = None


class MeshTrace(Model):
    """Tracing of the selected proxies."""

    target_ref: TargetRef | None = None
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


def validate(resource: Resource[MeshTrace], reader: Reader) -> Errors:
    spec = resource.spec
    supported = policy_checks.top_kinds(resource)
    yield from policy_checks.top_ref(spec, supported, gateway_tags=False)
    path, config = "spec.default", spec.default
    if config.backends is None:
        yield FieldError(f"{path}.backends", policy_checks.DEFINED)
    elif len(config.backends) > 1:
        yield FieldError(f"{path}.backends", "must have zero or one backend defined")
    for index, backend in enumerate(config.backends or ()):
        yield from _backend(backend, f"{path}.backends[{index}]")
    for index, tag in enumerate(config.tags or ()):
        yield from _tag(tag, f"{path}.tags[{index}]")
    if config.sampling is not None:
        for name in ("overall", "client", "random"):
            yield from _share(getattr(config.sampling, name), f"{path}.sampling.{name}")


def _backend(backend: Backend, path: str) -> Errors:
    if backend.type == "Zipkin":
        if backend.zipkin is None:
            yield FieldError(f"{path}.zipkin", policy_checks.DEFINED)
        elif not backend.zipkin.url:
            yield FieldError(f"{path}.zipkin.url", policy_checks.NOT_EMPTY)
        elif not policy_checks.is_url(backend.zipkin.url):
            yield FieldError(f"{path}.zipkin.url", "must be a valid url")
    elif backend.type == "Datadog":
        if backend.datadog is None:
            yield FieldError(f"{path}.datadog", policy_checks.DEFINED)
        else:
            yield from _agent(backend.datadog.url, f"{path}.datadog.url")
    elif backend.open_telemetry is None:
        yield FieldError(f"{path}.openTelemetry", policy_checks.DEFINED)
    else:
        yield from policy_checks.otel(backend.open_telemetry, f"{path}.openTelemetry")


def _agent(url: str, path: str) -> Errors:
    if not url:
        yield FieldError(path, policy_checks.NOT_EMPTY)
        return
    if not policy_checks.is_url(url):
        yield FieldError(path, "must be a valid url")
        return
    parts = urlsplit(url)
    if parts.port is None:
        yield FieldError(path, "port must be defined")
    elif parts.port == 0:
        yield FieldError(path, "port must be a valid (1-65535)")
    if parts.scheme != "http":
        yield FieldError(path, "scheme must be http")
    if parts.path:
        yield FieldError(path, "path must not be defined")
    if parts.username is not None or parts.query or parts.fragment:
        yield FieldError(path, "must consist of scheme, host and port only")


def _tag(tag: Tag, path: str) -> Errors:
    if not tag.name:
        yield FieldError(f"{path}.name", policy_checks.NOT_EMPTY)
    present = [name for name in ("header", "literal") if getattr(tag, name) is not None]
    yield from policy_checks.one_of("tag", path, present, ("header", "literal"))
    if tag.header is not None and not tag.header.name:
        yield FieldError(f"{path}.header.name", policy_checks.NOT_EMPTY)


def _share(value: int | str | None, path: str) -> Errors:
    if value is None:
        return
    number = policy_checks.number_of(value)
    if number is None:
        yield FieldError(path, "string is not a number")
    elif not 0 <= number <= 100:
        yield FieldError(path, "must be between 0 and 100")


KIND = PolicyKind(
    name="MeshTrace",
    path="meshtraces",
    spec_type=MeshTrace,
    config_type=PolicyConfig,
    status_type=PolicyStatus,
    arg="meshtrace",
    singular="Mesh Trace",
    plural="Mesh Traces",
    short="mtr",
    in_kumactl=True,
    order=700,
    has_otel_backends=True,
    holds_credentials=True,
    validate=validate,
    warn=policy_checks.warnings,
    description="Where proxies report the spans of requests.",
    protects=False,
    example="""
        # Send traces of 10% of the requests to a Zipkin collector.
        name: zipkin
        spec:
          targetRef: {kind: Mesh}
          default:
            sampling: {overall: 10}
            backends:
            - {type: Zipkin, zipkin: {url: "http://zipkin.example.com:9411/api/v2/spans"}}
    """,
)
