"""MeshServiceProfile: the normal behaviour of one service, for the diagnosis and for guards.

It is named after its service, so nothing is merged, and a namespace can only describe its own services. A policy would
be matched against proxies, which it does not change. A field of MeshService would be missing for external services, and
Kuma would drop it.
"""

from collections.abc import Iterator
from typing import Annotated, Literal

from msgspec import Meta

from mesh.errors import FieldError
from mesh.formats.durations import parse_s
from mesh.kinds.base import Duration, Kds, Kind, Model
from mesh.reader import Reader
from mesh.resource import Resource

GrpcStatus = Literal[
    "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS",
    "PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE", "UNIMPLEMENTED",
    "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED",
]  # fmt: skip
HttpStatus = Annotated[int, Meta(ge=300, le=599)]
STATUSES_MAX = 32
# A profile must not be able to declare it normal that most calls fail.
ERROR_PERCENTAGE_MAX = 50


class MeshServiceProfile(Model):
    """The normal behaviour of the service with the same name, which diagnostics and guards take into account.

    It does not change the configuration of any proxy.

    Attributes:
        expected_statuses: The HTTP statuses that count as successes if the application sends them. At most 32.
        expected_grpc_statuses: The gRPC statuses that count as successes if the application sends them. At most 32.
        error_percentage: The percentage of calls that may fail, for any reason, without being a problem. From 0, the
            default, to 50.
        latency_p95: The acceptable 95th percentile of the latency. The service is not reported as slow while 95% of its
            requests take at most this long.
    """

    expected_statuses: tuple[HttpStatus, ...] = ()
    expected_grpc_statuses: tuple[GrpcStatus, ...] = ()
    error_percentage: float = 0.0
    latency_p95: Duration | None = None


def validate(resource: Resource[MeshServiceProfile], reader: Reader) -> Iterator[FieldError]:
    spec = resource.spec
    lists = {"expectedStatuses": spec.expected_statuses, "expectedGrpcStatuses": spec.expected_grpc_statuses}
    for name, statuses in lists.items():
        if len(statuses) > STATUSES_MAX:
            yield FieldError(f"spec.{name}", f"must have at most {STATUSES_MAX} items")
    if not 0 <= spec.error_percentage <= ERROR_PERCENTAGE_MAX:
        reason = (
            f"must be between 0 and {ERROR_PERCENTAGE_MAX}; for a known outage, use `raftmesh silence add`"
        )
        yield FieldError("spec.errorPercentage", reason)
    if spec.latency_p95 is not None and not latency_ms(spec):
        yield FieldError("spec.latencyP95", "must be a duration greater than 0, such as 500ms")


def latency_ms(spec: MeshServiceProfile) -> float:
    """Return `latencyP95` in milliseconds; 0 if it is absent or invalid, as it may be in a copy from a zone."""
    try:
        return max(parse_s(spec.latency_p95 or "0s") * 1000, 0.0)
    except ValueError:
        return 0.0


MESH_SERVICE_PROFILE = Kind(
    name="MeshServiceProfile",
    scope="mesh",
    path="meshserviceprofiles",
    short="msp",
    spec_type=MeshServiceProfile,
    in_kumactl=False,
    kds=Kds.GLOBAL_TO_ZONES | Kds.ZONE_TO_GLOBAL,
    validate=validate,
    example="""
        # For the service backend, 404s, 2% of failed calls and responses within 3s are normal.
        name: backend
        spec:
          expectedStatuses: [404]
          errorPercentage: 2
          latencyP95: 3s
    """,
)
