"""MeshMetric: which metrics proxies publish, of themselves and of the applications behind them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

import msgspec

from mesh.errors import FieldError
from mesh.formats import regexes
from mesh.kinds import policy_checks
from mesh.kinds.base import Duration, Int32, Model, PolicyKind, default
from mesh.kinds.policy_checks import Errors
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
    """Selects metrics by their name.

    type: how it is compared. match: a name, a part of it, or an expression.
    """

    type: Literal["Prefix", "Regex", "Exact", "Contains"]
    match: str


class Profile(Model):
    """A predefined selection of Envoy's metrics. name: which one."""

    name: Literal["All", "Basic", "None"]


class Profiles(Model):
    """Which of Envoy's metrics are published."""

    append_profiles: tuple[Profile, ...] | None = None
    exclude: tuple[Selector, ...] | None = None
    include: tuple[Selector, ...] | None = None


class Sidecar(Model):
    """Metrics of Envoy. includeUnused: also those that have never changed."""

    profiles: Profiles | None = None
    include_unused: bool | None = None


class Application(Model, kw_only=True):
    """Metrics of an application.

    name: of the application. path, address, port: where the runner scrapes it.
    """

    name: str | None = None
    path: str = default("/metrics")
    address: str | None = None
    port: Int32


class Tls(Model):
    """How the metrics endpoint is protected. mode: whose certificate it has, if any."""

    mode: Literal["Disabled", "ProvidedTLS", "ActiveMTLSBackend"] = default("Disabled")


class Prometheus(Model):
    """An endpoint that Prometheus scrapes.

    clientId: only the Prometheus with this id discovers it. port, path: where the proxy publishes.
    """

    client_id: str | None = None
    port: Int32 = default(5670)
    path: str = default("/metrics")
    tls: Tls | None = None


class OpenTelemetryBackend(Model):
    """A collector to which metrics are pushed.

    endpoint: its address, instead of `backendRef`. refreshInterval: between two pushes.
    """

    endpoint: str = default("")
    backend_ref: BackendResourceRef | None = None
    refresh_interval: Duration | None = None


class Backend(Model):
    """One destination of metrics; `type` determines which field is used. type: the field that applies."""

    type: Literal["Prometheus", "OpenTelemetry"]
    prometheus: Prometheus | None = None
    open_telemetry: OpenTelemetryBackend | None = None


class PolicyConfig(Model):
    """The published metrics and their destinations."""

    sidecar: Sidecar | None = None
    applications: tuple[Application, ...] | None = None
    backends: tuple[Backend, ...] | None = None


class MeshMetric(Model):
    """Metrics of the selected proxies."""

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
    """Yield the field and the regular expression of each selector that has one."""
    profiles = spec.default.sidecar.profiles if spec.default.sidecar is not None else None
    for side in ("exclude", "include") if profiles is not None else ():
        for index, selector in enumerate(getattr(profiles, side) or ()):
            if selector.type == "Regex":
                yield f"spec.default.sidecar.profiles.{side}[{index}].match", selector.match


def _patterns(spec: MeshMetric) -> Errors:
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
    """Validation refuses these, but an earlier release may have stored them."""
    for path, pattern in patterns(resource.spec):
        if pattern:
            yield from policy_checks.unusable_pattern(path, pattern, "so it selects no metric")


KIND = PolicyKind(
    name="MeshMetric",
    path="meshmetrics",
    spec_type=MeshMetric,
    config_type=PolicyConfig,
    status_type=PolicyStatus,
    arg="meshmetric",
    singular="Mesh Metric",
    plural="Mesh Metrics",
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
