"""MeshMetric: configures how proxies publish Envoy's metrics and those of their applications."""

from collections.abc import Iterator
from typing import Literal

import msgspec

from mesh.errors import FieldError
from mesh.formats import regexes
from mesh.kinds import policy_checks
from mesh.kinds.base import Duration, Int32, Model, PolicyKind, Url, default
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import (
    BackendResourceRef,
    OpenTelemetry,
    PolicyStatus,
    TargetRef,
)
from mesh.limits import REGEX_WORK_MAX
from mesh.reader import Reader
from mesh.resource import Resource


class Selector(Model):
    """A selector of metrics by name.

    Attributes:
        type: How a metric's name is compared with `match`.
        match: The prefix, regular expression, exact name or substring to look for.
    """

    type: Literal["Prefix", "Regex", "Exact", "Contains"]
    match: str


class Profile(Model):
    """A predefined set of Envoy metrics.

    Attributes:
        name: The name of the set: `All` metrics, a `Basic` selection, or `None`.
    """

    name: Literal["All", "Basic", "None"]


class Profiles(Model):
    """The selection of Envoy metrics to publish.

    Attributes:
        append_profiles: The predefined sets to start from. The largest one applies; by default, `Basic`.
        exclude: The metrics to remove from the set.
        include: The metrics to publish in any case, even if they are not in the set or are excluded.
    """

    append_profiles: tuple[Profile, ...] | None = None
    exclude: tuple[Selector, ...] | None = None
    include: tuple[Selector, ...] | None = None


class Sidecar(Model):
    """The settings for Envoy's own metrics.

    Attributes:
        include_unused: Whether to also publish the metrics that Envoy has never updated. By default, false.
    """

    profiles: Profiles | None = None
    include_unused: bool | None = None


class Application(Model, kw_only=True):
    """An application endpoint whose Prometheus metrics the proxy scrapes and publishes with its own.

    Attributes:
        name: A name that identifies the application.
        path: The HTTP path of the application's metrics.
        address: The address on which the application serves its metrics. By default, the proxy's address.
        port: The port on which the application serves its metrics.
    """

    name: str | None = None
    path: Url = default("/metrics")
    address: str | None = None
    port: Int32


class Tls(Model):
    """The TLS settings of the metrics endpoint.

    Attributes:
        mode: Whether the endpoint uses plain HTTP (`Disabled`), a certificate given to the proxy's runner
            (`ProvidedTLS`), or the mesh's mTLS (`ActiveMTLSBackend`). The last needs a mesh with `compatibility` 3.0,
            and otherwise results in plain HTTP.
    """

    mode: Literal["Disabled", "ProvidedTLS", "ActiveMTLSBackend"] = default("Disabled")


class Prometheus(Model):
    """An endpoint on each proxy that Prometheus scrapes.

    Attributes:
        client_id: The client ID of the only Prometheus that discovers this endpoint. Without it, every Prometheus whose
            ID no MeshMetric names does.
        port: The port on which the proxy serves the metrics.
        path: The HTTP path at which the proxy serves the metrics.
    """

    client_id: str | None = None
    port: Int32 = default(5670)
    path: str = default("/metrics")
    tls: Tls | None = None


class OpenTelemetryBackend(Model):
    """An OpenTelemetry collector to which the proxy pushes metrics. Set either `endpoint` or `backendRef`.

    Attributes:
        endpoint: The collector's OTLP/gRPC address, as `host:port`. Deprecated: use `backendRef`.
        refresh_interval: The time between two pushes. By default, 1m.
    """

    endpoint: Url = default("")
    backend_ref: BackendResourceRef | None = None
    refresh_interval: Duration | None = None


class Backend(Model):
    """A destination for metrics.

    Attributes:
        type: The type of destination. The field of the same name holds its settings.
    """

    type: Literal["Prometheus", "OpenTelemetry"]
    prometheus: Prometheus | None = None
    open_telemetry: OpenTelemetryBackend | None = None


class PolicyConfig(Model):
    """The metrics to publish, and their destinations."""

    sidecar: Sidecar | None = None
    applications: tuple[Application, ...] | None = None
    backends: tuple[Backend, ...] | None = None


class MeshMetric(Model):
    """The metrics of the selected proxies and their applications.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


_PORT_ERROR = "port must be a valid (1-65535)"


def validate(resource: Resource[MeshMetric], reader: Reader) -> Errors:
    spec = resource.spec
    yield from policy_checks.top_ref(spec, policy_checks.top_kinds(resource))
    config, path = spec.default, "spec.default"
    yield from _patterns(spec)
    for index, application in enumerate(config.applications or ()):
        if not 1 <= application.port <= 65535:
            yield FieldError(f"{path}.applications.application[{index}]", _PORT_ERROR)
    for index, backend in enumerate(config.backends or ()):
        yield from _backend(backend, f"{path}.backends.backend[{index}]")


def patterns(spec: MeshMetric) -> Iterator[tuple[str, str]]:
    """Yield the field path and the regular expression of each `Regex` selector."""
    profiles = spec.default.sidecar.profiles if spec.default.sidecar is not None else None
    for side in ("exclude", "include") if profiles is not None else ():
        for index, selector in enumerate(getattr(profiles, side) or ()):
            if selector.type == "Regex":
                yield f"spec.default.sidecar.profiles.{side}[{index}].match", selector.match


def _patterns(spec: MeshMetric) -> Errors:
    """Check that each regular expression is valid, and that all together stay within the work limit."""
    left = REGEX_WORK_MAX
    for path, pattern in patterns(spec):
        checked = regexes.check(pattern)
        if checked.error:
            yield FieldError(path, f"invalid regex: {checked.error}; {regexes.REMEDY}")
        if (left := left - checked.work) < 0:
            yield FieldError(
                path, "the regular expressions are too large in total; use fewer or simpler ones"
            )
            return


def _backend(backend: Backend, path: str) -> Errors:
    if backend.type == "Prometheus":
        if backend.prometheus is None:
            yield FieldError(f"{path}.prometheus", policy_checks.DEFINED)
        elif not 1 <= backend.prometheus.port <= 65535:
            yield FieldError(f"{path}.port", _PORT_ERROR)
    elif backend.open_telemetry is None:
        yield FieldError(f"{path}.openTelemetry", policy_checks.DEFINED)
    else:
        otel = backend.open_telemetry
        collector = OpenTelemetry(endpoint=otel.endpoint, backend_ref=otel.backend_ref)
        yield from policy_checks.otel(collector, f"{path}.openTelemetry", port_required=True)


def _pattern_warnings(resource: Resource[MeshMetric]) -> Iterator[str]:
    """Yield a warning for each unusable regular expression.

    Validation refuses these, but an earlier release may have stored them.
    """
    for path, pattern in patterns(resource.spec):
        if pattern:
            yield from policy_checks.unusable_pattern(path, pattern, "so it selects no metric")


KIND = PolicyKind(
    name="MeshMetric",
    path="meshmetrics",
    spec_type=MeshMetric,
    config_type=PolicyConfig,
    status_type=PolicyStatus,
    short="mm",
    in_kumactl=True,
    order=1500,
    has_otel_backends=True,
    pattern_warnings=_pattern_warnings,
    validate=validate,
    warn=policy_checks.warnings,
    description="Which metrics proxies publish, of themselves and of the applications behind them.",
    protects=False,
    example="""
        # Every proxy exposes its metrics to Prometheus on port 5670.
        name: prometheus
        spec:
          targetRef: {kind: Mesh}
          default:
            backends:
            - {type: Prometheus, prometheus: {port: 5670, path: /metrics}}
    """,
)
