"""MeshHealthCheck: how the endpoints of a destination are probed."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Duration, Int32, IntOrString, Model, PolicyKind
from mesh.kinds.policy_checks import Errors
from mesh.kinds.policy_structs import PLAIN_HTTP, HeaderKeyValue, TargetRef
from mesh.reader import Reader
from mesh.resource import Resource


class Tcp(Model):
    """Opens a connection; optionally sends and expects bytes (base64).

    disabled: do not use this probe. send: bytes in base64. receive: blocks in base64 that the response must contain.
    """

    disabled: bool | None = None
    send: str | None = None
    receive: tuple[str, ...] | None = None


class HeadersToAdd(Model):
    """Headers of probes."""

    set: Annotated[tuple[HeaderKeyValue, ...], Meta(max_length=16)] | None = None
    add: Annotated[tuple[HeaderKeyValue, ...], Meta(max_length=16)] | None = None


class Http(Model):
    """Sends a request.

    disabled: do not use this probe. path: of the request. expectedStatuses: those that count as healthy.
    """

    disabled: bool | None = None
    path: str | None = None
    request_headers_to_add: HeadersToAdd | None = None
    expected_statuses: tuple[Int32, ...] | None = None


class Grpc(Model):
    """Calls the gRPC health service.

    disabled: do not use this probe. serviceName: about which it asks. authority: the header `:authority`.
    """

    disabled: bool | None = None
    service_name: str | None = None
    authority: str | None = None


class PolicyConfig(Model):
    """The probes, and how their results are interpreted.

    interval: between two probes. timeout: of one. unhealthyThreshold: failures in a row that make an endpoint
    unhealthy. healthyThreshold: successes in a row that make it healthy. initialJitter: the longest random delay of
    the first probe. intervalJitter: that of the others. intervalJitterPercent: the same, as a share of `interval`.
    healthyPanicThreshold: if fewer percent are healthy, all get traffic. failTrafficOnPanic: fail all requests
    instead. eventLogPath: a file for changes of health. alwaysLogHealthCheckFailures: log each failure there.
    noTrafficInterval: between two probes of a destination that was never called. Keep it above the duration of
    the slowest probe, or Envoy may use a changed destination before it has found a healthy instance.
    reuseConnection: keep it open
    between probes.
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
    """Probes of one destination."""

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class MeshHealthCheck(Model):
    """Health checks of the selected proxies."""

    target_ref: TargetRef | None = None
    to: tuple[To, ...] = ()


def validate(resource: Resource[MeshHealthCheck], reader: Reader) -> Errors:
    spec = resource.spec
    yield from policy_checks.top_ref(spec, policy_checks.SYSTEM_TOP)
    for index, outlet in enumerate(spec.to):
        yield from policy_checks.target_ref(
            outlet.target_ref, f"spec.to[{index}].targetRef", policy_checks.DESTINATIONS
        )
        yield from _config(outlet.default, f"spec.to[{index}].default")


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
    arg="meshhealthcheck",
    singular="Mesh Health Check",
    plural="Mesh Health Checks",
    short="mhc",
    in_kumactl=True,
    order=1200,
    holds_credentials=True,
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
