"""MeshCircuitBreaker: limits the traffic to a destination, and ejects failing endpoints."""

import msgspec

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Duration, Int32, IntOrString, Model, PolicyKind
from mesh.kinds.checks import Errors, set_fields
from mesh.kinds.policy_structs import TargetRef
from mesh.reader import Reader
from mesh.resource import Resource


class ConnectionLimits(Model):
    """The limits that each proxy applies to its traffic to a destination. A limit that no policy sets is unlimited.

    Attributes:
        max_connections: The maximum number of open connections.
        max_connection_pools: The maximum number of connection pools.
        max_pending_requests: The maximum number of requests that wait for a connection.
        max_retries: The maximum number of concurrent retries.
        max_requests: The maximum number of concurrent requests.
    """

    max_connections: Int32 | None = None
    max_connection_pools: Int32 | None = None
    max_pending_requests: Int32 | None = None
    max_retries: Int32 | None = None
    max_requests: Int32 | None = None


class Consecutive(Model):
    """A detector that ejects an endpoint after a series of failures.

    Attributes:
        consecutive: The number of consecutive failures that eject an endpoint. Without it, the detector is off.
    """

    consecutive: Int32 | None = None


class SuccessRate(Model):
    """A detector that ejects endpoints whose success rate is far below the mean of all endpoints.

    Attributes:
        minimum_hosts: The number of endpoints that must reach `requestVolume` for the detector to run. By default, 5.
        request_volume: The number of requests that an endpoint needs in one interval to be evaluated. By default, 100.
        standard_deviation_factor: How many standard deviations below the mean a success rate must be to eject the
            endpoint, as an integer or a decimal string. By default, 1.9.
    """

    minimum_hosts: Int32 | None = None
    request_volume: Int32 | None = None
    standard_deviation_factor: IntOrString | None = None


class FailurePercentage(Model):
    """A detector that ejects endpoints whose share of failed requests reaches a fixed threshold.

    Attributes:
        minimum_hosts: The number of endpoints that must reach `requestVolume` for the detector to run. By default, 5.
        request_volume: The number of requests that an endpoint needs in one interval to be evaluated. By default, 50.
        threshold: The percentage of failed requests at which an endpoint is ejected. By default, 85.
    """

    minimum_hosts: Int32 | None = None
    request_volume: Int32 | None = None
    threshold: Int32 | None = None


class Detectors(Model):
    """The conditions for ejecting an endpoint. Only the detectors that are set are active; at least one must be.

    Attributes:
        total_failures: Ejects an endpoint after consecutive 5xx responses. Connection failures and timeouts count too,
            unless `splitExternalAndLocalErrors` is true.
        gateway_failures: Ejects an endpoint after consecutive 502, 503 or 504 responses. Connection failures and
            timeouts count too, unless `splitExternalAndLocalErrors` is true.
        local_origin_failures: Ejects an endpoint after consecutive connection failures, resets or timeouts. It only
            works if `splitExternalAndLocalErrors` is true.
    """

    total_failures: Consecutive | None = None
    gateway_failures: Consecutive | None = None
    local_origin_failures: Consecutive | None = None
    success_rate: SuccessRate | None = None
    failure_percentage: FailurePercentage | None = None


class OutlierDetection(Model):
    """Passive health checking, which temporarily ejects failing endpoints from load balancing.

    Attributes:
        disabled: Whether to turn outlier detection off, so that no endpoint is ejected.
        interval: The time between two evaluations of the endpoints. By default, 10s.
        base_ejection_time: The duration of an endpoint's first ejection. Repeated ejections last multiples of it. By
            default, 30s.
        max_ejection_percent: The maximum percentage of the endpoints that can be ejected at the same time. By default,
            10.
        split_external_and_local_errors: Whether errors that the proxy itself detects, such as connection failures, are
            counted separately from error responses. By default, false.
        healthy_panic_threshold: The percentage of healthy endpoints below which the proxy ignores health, and sends
            traffic to all endpoints. It is an integer or a decimal string; 0 disables this panic mode.
    """

    disabled: bool | None = None
    interval: Duration | None = None
    base_ejection_time: Duration | None = None
    max_ejection_percent: Int32 | None = None
    split_external_and_local_errors: bool | None = None
    detectors: Detectors | None = None
    healthy_panic_threshold: IntOrString | None = None


class PolicyConfig(Model):
    """The connection limits and outlier detection. At least one of them must be set."""

    connection_limits: ConnectionLimits | None = None
    outlier_detection: OutlierDetection | None = None


class To(Model):
    """The circuit breaker for outbound traffic to a destination.

    Attributes:
        target_ref: The destination that the entry applies to, or `kind: Mesh` for all destinations.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class From(Model):
    """The circuit breaker for inbound traffic, in the deprecated form that `rules` replaces.

    Attributes:
        target_ref: Must be `kind: Mesh`, which stands for all clients.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class Rule(Model):
    """The circuit breaker for inbound traffic, between the proxy and its application."""

    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class MeshCircuitBreaker(Model):
    """The connection limits and outlier detection of the selected proxies.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    to: tuple[To, ...] = ()
    from_: tuple[From, ...] = msgspec.field(default=(), name="from")
    rules: tuple[Rule, ...] = ()


def validate(resource: Resource[MeshCircuitBreaker], reader: Reader) -> Errors:
    spec = resource.spec
    yield from policy_checks.top_ref(spec, policy_checks.SYSTEM_TOP)
    yield from policy_checks.lists(spec, replaced=("from",))
    yield from policy_checks.targeted(spec.from_, "from", ("Mesh",), _config)
    yield from policy_checks.targeted(spec.to, "to", policy_checks.DESTINATIONS, _config)
    for index, rule in enumerate(spec.rules):
        yield from _config(rule.default, f"spec.rules[{index}].default")


def _config(config: PolicyConfig, path: str) -> Errors:
    if config.connection_limits is None and config.outlier_detection is None:
        text = "at least one of: 'connectionLimits' or 'outlierDetection' should be configured"
        yield FieldError(path, text)
    if (limits := config.connection_limits) is not None:
        for name, limit in set_fields(limits).items():
            yield from policy_checks.greater_than_zero(limit, f"{path}.connectionLimits.{name}")
    if (outliers := config.outlier_detection) is not None:
        yield from _outliers(outliers, f"{path}.outlierDetection")


def _outliers(outliers: OutlierDetection, path: str) -> Errors:
    yield from policy_checks.positive_duration(outliers.interval, f"{path}.interval")
    yield from policy_checks.positive_duration(outliers.base_ejection_time, f"{path}.baseEjectionTime")
    yield from policy_checks.in_range(outliers.max_ejection_percent, f"{path}.maxEjectionPercent", 0, 100)
    yield from policy_checks.percentage(outliers.healthy_panic_threshold, f"{path}.healthyPanicThreshold")
    if outliers.detectors is not None:
        yield from _detectors(outliers.detectors, f"{path}.detectors")
    elif not outliers.disabled:
        yield FieldError(f"{path}.detectors", policy_checks.DEFINED)


def _detectors(detectors: Detectors, path: str) -> Errors:
    if detectors == Detectors():
        yield FieldError(
            path, f"must have at least one defined: {', '.join(Detectors.__struct_encode_fields__)}"
        )
    for name, detector in set_fields(detectors).items():
        if isinstance(detector, Consecutive):
            yield from policy_checks.greater_than_zero(detector.consecutive, f"{path}.{name}.consecutive")
    if (rate := detectors.success_rate) is not None:
        at = f"{path}.successRate"
        yield from policy_checks.greater_than_zero(rate.minimum_hosts, f"{at}.minimumHosts")
        yield from policy_checks.greater_than_zero(rate.request_volume, f"{at}.requestVolume")
        yield from _factor(rate.standard_deviation_factor, f"{at}.standardDeviationFactor")
    if (share := detectors.failure_percentage) is not None:
        at = f"{path}.failurePercentage"
        yield from policy_checks.greater_than_zero(share.minimum_hosts, f"{at}.minimumHosts")
        yield from policy_checks.greater_than_zero(share.request_volume, f"{at}.requestVolume")
        yield from policy_checks.in_range(share.threshold, f"{at}.threshold", 0, 100)


def _factor(value: int | str | None, path: str) -> Errors:
    if value is None:
        return
    number = policy_checks.number_of(value)
    if number is None:
        yield FieldError(path, "invalid number")
    elif number <= 0:
        yield FieldError(path, "must be greater than 0")


KIND = PolicyKind(
    name="MeshCircuitBreaker",
    path="meshcircuitbreakers",
    spec_type=MeshCircuitBreaker,
    initial_names=("mesh-circuit-breaker-all", "zz-outlier-detection"),
    config_type=PolicyConfig,
    configures_clusters=True,
    short="mcb",
    in_kumactl=True,
    from_is_rules=True,
    order=1300,
    validate=validate,
    warn=policy_checks.warnings,
    description="Limits the traffic to a destination, and ejects failing endpoints.",
    grpc_settings=(
        "to.default.connectionLimits.maxRequests",
        "to.default.outlierDetection.disabled",
        "to.default.outlierDetection.interval",
        "to.default.outlierDetection.baseEjectionTime",
        "to.default.outlierDetection.maxEjectionPercent",
        "to.default.outlierDetection.detectors.successRate",
        "to.default.outlierDetection.detectors.failurePercentage",
    ),
    protects=False,
    example="""
        # Eject an instance of backend for 30 seconds after five consecutive failures.
        name: backend-outliers
        spec:
          targetRef: {kind: Mesh}
          to:
          - targetRef: {kind: MeshService, name: backend}
            default:
              outlierDetection:
                baseEjectionTime: 30s
                detectors: {totalFailures: {consecutive: 5}}
    """,
)
