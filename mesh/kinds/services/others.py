"""Workload, MeshZoneAddress and MeshOpenTelemetryBackend: small kinds related to services."""

from typing import Literal

import msgspec

from mesh.errors import FieldError
from mesh.kinds import checks
from mesh.kinds.base import Int32, Kds, Kind, Model, NonEmpty, Port, Url, default
from mesh.kinds.checks import Errors
from mesh.kinds.common import Condition
from mesh.limits import NAME_CHARS_MAX
from mesh.reader import Reader
from mesh.resource import Resource


class Workload(Model):
    """A workload: the Dataplanes that share a `kuma.io/workload` label. Its spec is empty; it only has a status."""


class WorkloadProxies(Model):
    """The numbers of the workload's proxies.

    Attributes:
        connected: The number of proxies that are connected to the control plane.
        healthy: The number of proxies that are ready for traffic, and not known to be disconnected.
        total: The number of all proxies of the workload.
    """

    connected: Int32 = default(0)
    healthy: Int32 = default(0)
    total: Int32 = default(0)


class WorkloadStatus(Model):
    """The observed state of the Dataplanes that have this workload's name in the label `kuma.io/workload`."""

    dataplane_proxies: WorkloadProxies = msgspec.field(default_factory=WorkloadProxies)


class MeshZoneAddress(Model):
    """The public address of a zone's ingress for one mesh, at which other zones reach the zone's services.

    Attributes:
        address: The IP address or DNS name that other zones connect to.
        port: The port that other zones connect to.
    """

    address: NonEmpty
    port: Port


class OtelEndpoint(Model):
    """The address of the collector.

    Attributes:
        address: The collector's IP address or DNS name.
        port: The collector's OTLP port. By default, 4317.
        path: The prefix of the OTLP request paths, beginning with `/`. Only for the protocol `http`.
    """

    address: str | None = None
    port: Int32 | None = None
    path: Url | None = None


class OtelEnv(Model):
    """The use of the `OTEL_EXPORTER_OTLP_*` environment variables on a proxy's host. It only applies to gRPC.

    Attributes:
        mode: Whether the variables are ignored (`Disabled`), used if they are set (`Optional`), or `Required`.
        precedence: Whether this resource (`ExplicitFirst`) or the variables (`EnvFirst`) win if both have a value.
        allow_signal_overrides: Whether the variables for a single signal (traces, logs or metrics) are used too. By
            default, true.
    """

    mode: Literal["Disabled", "Optional", "Required"] = default("Optional")
    precedence: Literal["ExplicitFirst", "EnvFirst"] = default("EnvFirst")
    allow_signal_overrides: bool | None = None


class MeshOpenTelemetryBackend(Model):
    """An OpenTelemetry collector that MeshAccessLog, MeshMetric and MeshTrace policies can refer to by its labels.

    Attributes:
        protocol: The OTLP transport. By default, `grpc`.
    """

    endpoint: OtelEndpoint | None = None
    protocol: Literal["grpc", "http"] | None = None
    env: OtelEnv | None = None


class MeshOpenTelemetryBackendStatus(Model):
    """The state of the backend, as observed by the control plane."""

    conditions: tuple[Condition, ...] = ()


def validate_workload(resource: Resource, reader: Reader) -> Errors:
    if len(resource.name) > NAME_CHARS_MAX:
        yield FieldError("name", f"must not be longer than {NAME_CHARS_MAX} characters")


def validate_zone_address(resource: Resource[MeshZoneAddress], reader: Reader) -> Errors:
    place = resource.spec
    yield from checks.address("spec.address", place.address)


def validate_backend(resource: Resource[MeshOpenTelemetryBackend], reader: Reader) -> Errors:
    backend = resource.spec
    endpoint = backend.endpoint
    if endpoint is None:
        return
    address = endpoint.address
    if address is not None and not checks.is_ip(address) and not checks.is_dns_name(address):
        reason = "address has to be a valid IP or hostname" if address else "must not be empty"
        yield FieldError("spec.endpoint.address", reason)
    if endpoint.port is not None:
        yield from checks.port("spec.endpoint.port", endpoint.port)
    if endpoint.path:
        yield from _path("spec.endpoint.path", endpoint.path, backend.protocol or "grpc")


def _path(where: str, path: str, protocol: str) -> Errors:
    if protocol == "grpc":
        yield FieldError(where, "must not be set when protocol is grpc")
        return
    if not path.startswith("/"):
        yield FieldError(where, "must start with /")
    if "?" in path or "#" in path:
        yield FieldError(where, "must not contain query or fragment")


WORKLOAD = Kind(
    name="Workload",
    scope="mesh",
    path="workloads",
    short="wl",
    spec_type=Workload,
    status_type=WorkloadStatus,
    kds=Kds.ZONE_TO_GLOBAL,
    validate=validate_workload,
    example="""
        # The control plane generates one for each value of the Dataplane label kuma.io/workload.
        name: backend
        spec: {}
    """,
)

MESH_ZONE_ADDRESS = Kind(
    name="MeshZoneAddress",
    scope="mesh",
    path="meshzoneaddresses",
    short="mza",
    spec_type=MeshZoneAddress,
    kds=Kds.ZONE_TO_GLOBAL | Kds.TO_OTHER_ZONES,
    validate=validate_zone_address,
    example="""
        # Other zones reach this zone's ingress for the mesh at this address.
        name: east
        spec: {address: 203.0.113.5, port: 10001}
    """,
)

MESH_OPEN_TELEMETRY_BACKEND = Kind(
    name="MeshOpenTelemetryBackend",
    scope="mesh",
    path="meshopentelemetrybackends",
    short="motb",
    spec_type=MeshOpenTelemetryBackend,
    status_type=MeshOpenTelemetryBackendStatus,
    kds=Kds.GLOBAL_TO_ZONES | Kds.ZONE_TO_GLOBAL,
    validate=validate_backend,
    example="""
        # A collector that MeshTrace, MeshMetric and MeshAccessLog can select by its label.
        name: collector
        labels: {app: collector}
        spec:
          endpoint: {address: otel.example.com, port: 4317}
          protocol: grpc
    """,
)
