"""MeshHealthCheck: configures active health checks of a destination's endpoints."""

from collections.abc import Iterator
from typing import Annotated

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Credential, Duration, Int32, IntOrString, Model, PolicyKind, Url
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import PLAIN_HTTP, HeaderKeyValue, TargetRef
from mesh.reader import Reader
from mesh.resource import Resource


class Tcp(Model):
    """A check that opens a TCP connection, and optionally exchanges data.

    It is used for TCP destinations, and in place of an `http` or `grpc` check that is disabled.

    Attributes:
        disabled: Whether to turn the TCP check off.
        send: The text to send after connecting. It is sent as written, without base64 decoding.
        receive: The pieces of text that the response must contain, in this order. They are compared as written, without
            base64 decoding.
    """

    disabled: bool | None = None
    send: Credential | None = None
    receive: tuple[Credential, ...] | None = None


class HeadersToAdd(Model):
    """HTTP headers to set or add.

    Attributes:
        set: Headers to set, replacing any existing values.
        add: Headers to add, keeping any existing values.
    """

    set: Annotated[tuple[HeaderKeyValue, ...], Meta(max_length=16)] | None = None
    add: Annotated[tuple[HeaderKeyValue, ...], Meta(max_length=16)] | None = None


class Http(Model):
    """A check that sends an HTTP request. It is used for destinations with the protocol `http` or `http2`.

    Attributes:
        disabled: Whether to turn the HTTP check off. The `tcp` check is then used, if there is one.
        path: The path to request. By default, `/`.
        request_headers_to_add: The headers to send with each check.
        expected_statuses: The response statuses that count as healthy. By default, only 200.
    """

    disabled: bool | None = None
    path: Url | None = None
    request_headers_to_add: HeadersToAdd | None = None
    expected_statuses: tuple[Int32, ...] | None = None


class Grpc(Model):
    """A check that calls the standard gRPC health service. It is used for destinations with the protocol `grpc`.

    Attributes:
        disabled: Whether to turn the gRPC check off. The `tcp` check is then used, if there is one.
        service_name: The gRPC service whose health is requested. By default, that of the whole server.
        authority: The value of the `:authority` header. By default, the name of the Envoy cluster.
    """

    disabled: bool | None = None
    service_name: str | None = None
    authority: str | None = None


class PolicyConfig(Model):
    """The health checks, their timing and their thresholds. At least one of `tcp`, `http` and `grpc` must be set.

    Attributes:
        interval: The time between two checks of an endpoint. By default, 1m.
        timeout: The timeout of one check. By default, 15s.
        unhealthy_threshold: The number of consecutive failures that make an endpoint unhealthy. By default, 5.
        healthy_threshold: The number of consecutive successes that make an endpoint healthy again. By default, 1.
        initial_jitter: The maximum random delay before the first check. By default, there is none.
        interval_jitter: The maximum random time that is added to each interval. By default, there is none.
        interval_jitter_percent: The maximum random time that is added to each interval, as a percentage of `interval`.
        healthy_panic_threshold: The percentage of healthy endpoints below which the proxy ignores health, and sends
            traffic to all endpoints. Deprecated: set it in a MeshCircuitBreaker.
        fail_traffic_on_panic: Whether all requests fail below the panic threshold, instead of going to all endpoints.
            By default, false.
        event_log_path: The absolute path of a file on the proxy's host to which changes of health are logged.
        always_log_health_check_failures: Whether every failed check is logged to `eventLogPath`, and not only the
            first. By default, false.
        no_traffic_interval: The time between two checks of a destination that has never been called. By default, 1m.
            Keep it above the duration of the slowest check, or Envoy may use a changed destination before it has found
            a healthy instance.
        reuse_connection: Whether the connection stays open between checks. By default, true.
    """

    interval: Duration | None = None
    timeout: Duration | None = None
    unhealthy_threshold: Int32 | None = None
    healthy_threshold: Int32 | None = None
    initial_jitter: Duration | None = None
    interval_jitter: Duration | None = None
    interval_jitter_percent: Int32 | None = None
    healthy_panic_threshold: IntOrString | None = None
    fail_traffic_on_panic: bool | None = None
    event_log_path: str | None = None
    always_log_health_check_failures: bool | None = None
    no_traffic_interval: Duration | None = None
    tcp: Tcp | None = None
    http: Http | None = None
    grpc: Grpc | None = None
    reuse_connection: bool | None = None


class To(Model):
    """The health checks of a destination's endpoints.

    Attributes:
        target_ref: The destination that the entry applies to, or `kind: Mesh` for all destinations.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class MeshHealthCheck(Model):
    """The active health checks that the selected proxies run against their destinations.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    to: tuple[To, ...] = ()


def validate(resource: Resource[MeshHealthCheck], reader: Reader) -> Errors:
    spec = resource.spec
    yield from policy_checks.top_ref(spec, policy_checks.SYSTEM_TOP)
    yield from policy_checks.targeted(spec.to, "to", policy_checks.DESTINATIONS, _config)


def _config(config: PolicyConfig, path: str) -> Errors:
    if config.http is None and config.tcp is None and config.grpc is None:
        yield FieldError(path, "must have at least one defined: http, tcp, grpc")
    for value, name in (
        (config.unhealthy_threshold, "unhealthyThreshold"),
        (config.healthy_threshold, "healthyThreshold"),
    ):
        if value is not None and value <= 0:
            yield FieldError(f"{path}.{name}", "must be greater than zero when defined")
    yield from policy_checks.positive_duration(config.interval, f"{path}.interval")
    yield from policy_checks.positive_duration(config.timeout, f"{path}.timeout")
    yield from policy_checks.positive_duration(config.initial_jitter, f"{path}.initialJitter")
    yield from policy_checks.positive_duration(config.interval_jitter, f"{path}.intervalJitter")
    yield from policy_checks.positive_duration(config.no_traffic_interval, f"{path}.noTrafficInterval")
    yield from policy_checks.in_range(config.interval_jitter_percent, f"{path}.intervalJitterPercent", 0, 100)
    yield from policy_checks.percentage(config.healthy_panic_threshold, f"{path}.healthyPanicThreshold")
    if config.event_log_path is not None and not config.event_log_path.startswith("/"):
        yield FieldError(f"{path}.eventLogPath", "must be a valid path when defined")
    if config.http is not None and config.http.path == "":
        yield FieldError(f"{path}.http.path", policy_checks.DEFINED)
    if config.http is not None:
        yield from policy_checks.header_text(config.http.path, f"{path}.http.path")
    if config.grpc is not None:
        yield from policy_checks.header_text(config.grpc.authority, f"{path}.grpc.authority")
    for index, status in enumerate((config.http and config.http.expected_statuses) or ()):
        yield from policy_checks.in_range(status, f"{path}.http.expectedStatuses[{index}]", 100, 599)


def _warn(resource: Resource[MeshHealthCheck]) -> Iterator[str]:
    yield from policy_checks.warnings(resource)
    for outlet in resource.spec.to:
        if outlet.default.healthy_panic_threshold is not None:
            yield (
                "healthyPanicThreshold for 'to[].default' is deprecated. The setting has been moved to "
                "MeshCircuitBreaker policy, please use MeshCircuitBreaker policy instead."
            )


KIND = PolicyKind(
    name="MeshHealthCheck",
    path="meshhealthchecks",
    spec_type=MeshHealthCheck,
    config_type=PolicyConfig,
    configures_clusters=True,
    short="mhc",
    in_kumactl=True,
    order=1200,
    protocols={
        "default.http": PLAIN_HTTP,
        "default.grpc": frozenset({"grpc"}),
        "default.tcp": frozenset({"tcp"}),
    },
    log_files=lambda config: [config.event_log_path] if config.event_log_path else [],
    validate=validate,
    warn=_warn,
    description="How the endpoints of a destination are probed.",
    protects=False,
    example="""
        # Callers probe each instance of backend, and avoid it after three failed checks.
        name: backend-health
        spec:
          targetRef: {kind: Mesh}
          to:
          - targetRef: {kind: MeshService, name: backend}
            default:
              interval: 10s
              timeout: 2s
              unhealthyThreshold: 3
              http: {path: /healthz}
    """,
)
