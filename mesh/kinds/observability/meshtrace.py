"""MeshTrace: configures the distributed tracing of HTTP requests."""

from typing import Annotated, Literal
from urllib.parse import urlsplit

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Credential, IntOrString, Model, PolicyKind, Url, default
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import OpenTelemetry, PolicyStatus, TargetRef
from mesh.reader import Reader
from mesh.resource import Resource


class Zipkin(Model):
    """A Zipkin collector.

    Attributes:
        url: The URL to which spans are sent, such as `http://zipkin:9411/api/v2/spans`.
        trace_id128bit: Whether new trace IDs have 128 bits instead of 64. By default, false.
        api_version: The encoding of spans: JSON or Protobuf.
        shared_span_context: Whether the client and server spans of a request share one span ID.
    """

    url: Url
    trace_id128bit: bool = msgspec.field(default_factory=lambda: False, name="traceId128bit")
    api_version: Literal["httpJson", "httpProto"] = default("httpJson")
    shared_span_context: bool = default(True)


class Datadog(Model):
    """A Datadog agent.

    Attributes:
        url: The agent's URL, as `http://host:port`.
        split_service: Whether the Datadog service name includes the direction and the destination, as in `web_INBOUND`
            and `web_OUTBOUND_backend`.
    """

    url: Url
    split_service: bool = default(False)


class Backend(Model):
    """A collector to which spans are sent.

    Attributes:
        type: The type of collector. The field of the same name holds its settings.
    """

    type: Literal["Zipkin", "Datadog", "OpenTelemetry"]
    zipkin: Zipkin | None = None
    datadog: Datadog | None = None
    open_telemetry: OpenTelemetry | None = None


class Sampling(Model):
    """The percentages of requests to trace.

    Each is an integer or a decimal string, from 0 to 100. A sampling decision that the caller has already made is kept.

    Attributes:
        overall: The upper limit on the percentage of traced requests, applied after `client` and `random`. By default,
            100.
        client: The percentage to trace of the requests that have the header `x-client-trace-id`. By default, 100.
        random: The percentage to trace of all other requests. By default, 100.
    """

    overall: IntOrString | None = None
    client: IntOrString | None = None
    random: IntOrString | None = None


class HeaderTag(Model):
    """A request header that supplies the tag's value.

    Attributes:
        name: The header's name.
        default: The value to use if the request does not have the header.
    """

    name: str
    default: Credential | None = None


class Tag(Model):
    """A custom tag to add to each span. Set either `literal` or `header`.

    Attributes:
        name: The tag's name.
        literal: A fixed value for the tag.
    """

    name: str
    literal: Credential | None = None
    header: HeaderTag | None = None


class PolicyConfig(Model):
    """The tracing settings.

    Attributes:
        backends: The collector to which spans are sent; at most one. An empty list disables tracing.
    """

    backends: Annotated[tuple[Backend, ...], Meta(max_length=1)] | None = None
    sampling: Sampling | None = None
    tags: tuple[Tag, ...] | None = None


class MeshTrace(Model):
    """Distributed tracing for the selected proxies.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


def validate(resource: Resource[MeshTrace], reader: Reader) -> Errors:
    spec = resource.spec
    supported = policy_checks.top_kinds(resource)
    yield from policy_checks.top_ref(spec, supported, gateway_tags=False)
    path, config = "spec.default", spec.default
    if config.backends is None:
        yield FieldError(f"{path}.backends", policy_checks.DEFINED)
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
    """Check that the URL of a Datadog agent has the form `http://host:port`."""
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
    """Check that a sampling percentage is a number between 0 and 100."""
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
    short="mtr",
    in_kumactl=True,
    order=700,
    has_otel_backends=True,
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
