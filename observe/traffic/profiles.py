"""Apply MeshServiceProfiles to traffic statistics, for the diagnosis and for guards alike. Pure.

The statistics stay as they were counted. Only the application's statuses can be expected, because a proxy's 503 means
that the application was not reached.

A profile is named after its service, so nothing is merged, and a role can grant it by name. A field of MeshService
would be missing for external services, and Kuma would drop it. There is no profile for a path, a caller or a mesh.
"""

import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from mesh.kinds.observability.meshserviceprofile import (
    ERROR_PERCENTAGE_MAX,
    MESH_SERVICE_PROFILE,
    MeshServiceProfile,
    latency_ms,
)
from mesh.kinds.services.service_key import ServiceKey
from mesh.naming import copy_name
from mesh.reader import Reader
from observe.traffic.comparison import (
    ALPHA,
    FAILURE_MARGIN,
    Difference,
    Margin,
    Proportion,
    compare_with_limit,
    slower_than,
)
from observe.traffic.edges import LATENCY_BOUNDS_MS, Edge, Shares, Values
from observe.traffic.failures import Failure, Reason, grpc_name

# A status that a proxy sends, such as the 403 of a denial, says that the application was not reached.
_OF_APPLICATION = (Reason.APPLICATION_ERROR, Reason.GRPC_ERROR)
_BEYOND_P95 = 0.05


class Profile(NamedTuple):
    """The declared normal behaviour of a service. The default declares nothing."""

    spec: MeshServiceProfile = MeshServiceProfile()

    def reclassify(self, values: Values) -> Values:
        """Return the rates of an edge with the expected statuses counted as successes. `values` is not changed."""
        if not (self.spec.expected_statuses or self.spec.expected_grpc_statuses):
            return values
        failures = self._unexpected(values.failures)
        retried = self._unexpected(values.retried)
        suspects = self._unexpected(values.suspects)
        return replace(
            values,
            error_rate=_reduced(values.error_rate, values.failures, failures),
            retried_rate=_reduced(values.retried_rate, values.retried, retried),
            failures=failures,
            retried=retried,
            suspects=suspects,
            versions={name: self.reclassify(part) for name, part in values.versions.items()},
            instances={name: self.reclassify(part) for name, part in values.instances.items()},
            callers={name: self.reclassify(part) for name, part in values.callers.items()},
        )

    def compare_failures(self, failed: Proportion, alpha: float = ALPHA) -> Difference | None:
        """Test whether more calls fail than the declared share; None if there is none."""
        share = self.spec.error_percentage / 100
        if not 0 < share <= ERROR_PERCENTAGE_MAX / 100:
            return None
        return compare_with_limit(failed, Margin(share, share + FAILURE_MARGIN.tolerated), alpha)

    def tolerates(self, values: Values, duration_s: float) -> bool:
        """Return whether the failed attempts of an edge, retried or not, fit the declared share."""
        failed = Proportion(
            (values.error_rate + values.retried_rate) * duration_s,
            (values.rate + values.retried_rate) * duration_s,
        )
        excess = self.compare_failures(failed)
        # A rarely called service has too few calls for a test, even if all of them fail.
        is_mostly_failing = values.error_rate > values.rate * ERROR_PERCENTAGE_MAX / 100
        return excess is not None and not excess.is_worse and not is_mostly_failing

    def is_fast_enough(self, buckets: Sequence[float]) -> bool:
        """Return whether a latency is declared, and a histogram like `Values.buckets` keeps to it."""
        limit_ms = latency_ms(self.spec)
        if not limit_ms:
            return False
        # All requests in the limit's bucket may be faster than the limit.
        bound_ms = next((bound for bound in LATENCY_BOUNDS_MS if bound >= limit_ms), math.inf)
        return slower_than(buckets, bound_ms).share <= _BEYOND_P95

    def _unexpected(self, shares: Shares) -> Shares:
        return [(failure, rate) for failure, rate in shares if not self._is_expected(failure)]

    def _is_expected(self, failure: Failure) -> bool:
        if failure.reason not in _OF_APPLICATION:
            return False
        if failure.grpc_status:
            return grpc_name(failure.grpc_status) in self.spec.expected_grpc_statuses
        return failure.status in self.spec.expected_statuses


NO_PROFILE = Profile()


class Profiles:
    """Finds the profile of a destination in one snapshot. It is false if there are no profiles."""

    def __init__(self, reader: Reader) -> None:
        # By mesh, zone ("" for all) and qualified name.
        self._profiles: dict[tuple[str, str, str], Profile] = {}
        # The profiles of Global come first, so that a zone's own replace them.
        for resource in sorted(
            MESH_SERVICE_PROFILE.list(reader), key=lambda profile: profile.origin == "zone"
        ):
            profile = Profile(resource.spec)
            name = ServiceKey.from_resource(resource).qualified_name
            # On Global, a zone's copy has a hashed name. It says nothing about the services of other zones.
            is_zone_copy = resource.origin == "zone" and resource.name == copy_name(resource)
            self._profiles[resource.mesh, resource.zone if is_zone_copy else "", name] = profile
            if resource.origin == "global":
                # On Kubernetes, its namespace is Global's own, and not the service's.
                self._profiles[resource.mesh, "", resource.display_name] = profile

    def __bool__(self) -> bool:
        return bool(self._profiles)

    def reclassify(self, edges: Mapping[Edge, Values]) -> dict[Edge, Values]:
        """Return each edge's rates, with its expected HTTP and gRPC statuses counted as successes."""
        return {edge: self.for_edge(edge, values).reclassify(values) for edge, values in edges.items()}

    def for_edge(self, edge: Edge, values: Values) -> Profile:
        """Return the profile of an edge's destination, or NO_PROFILE."""
        if not self._profiles:
            return NO_PROFILE
        source, target = edge
        mesh = target.mesh or source.mesh
        # An inbound is named after its proxy's tag or workload, which may differ from the service's name.
        for named in (target, *values.serves):
            service = named.service if named.namespace else ServiceKey.from_tag(mesh, named.name)
            for zone in (named.zone or target.zone, ""):
                if profile := self._profiles.get((mesh, zone, service.qualified_name)):
                    return profile
        return NO_PROFILE


def _reduced(total: float, shares: Shares, kept: Shares) -> float:
    """Return a rate without the shares that were not kept."""
    removed = sum(rate for _, rate in shares) - sum(rate for _, rate in kept)
    return 0.0 if math.isclose(total, removed, rel_tol=1e-6) else max(total - removed, 0.0)
