"""Insights: what the control plane observed, such as connections and versions of proxies, and counts of resources."""

from __future__ import annotations

import math
from datetime import datetime
from typing import Any, Literal

from msgspec import field

from mesh.kinds.base import Kds, Kind, Model, StringInt, UInt32

# A duplicate that has not tried to connect for this long is taken to be gone.
DUPLICATE_VALID_S = 180.0

# --- proxies -----------------------------------------------------------------------------


class DiscoveryServiceStats(Model):
    """Counters of one xDS type on one stream."""

    responses_sent: StringInt = ""
    responses_acknowledged: StringInt = ""
    responses_rejected: StringInt = ""


class RejectedResource(Model):
    """An Envoy resource that a proxy currently rejects: type URL, name, version, and Envoy's message."""

    type: str = ""
    name: str = ""
    version: str = ""
    message: str = ""


class HeldChanges(Model):
    """Changes that a proxy is not sent, because the control plane may know less than it does (cp/restore/).

    reason: `differs` (its configuration), `endpoints` (only those differ), or `waits` (it has none yet).
    token: identifies the changes when an operator confirms them. changes: the first few, in words. count: of all.
    renews: whether the proxy still gets certificates.
    """

    reason: str = ""
    token: str = ""
    changes: tuple[str, ...] = ()
    count: UInt32 = 0
    renews: bool = False


class DiscoverySubscriptionStatus(Model):
    """Statistics of one stream by xDS type, and the currently rejected resources.

    applied_steps: tokens of the steps of rollouts that the proxy has applied (mesh/kinds/security/rollout.py).
    held: the changes that it is not sent after a restore.
    """

    last_update_time: str | None = None
    total: DiscoveryServiceStats | None = None
    cds: DiscoveryServiceStats | None = None
    eds: DiscoveryServiceStats | None = None
    lds: DiscoveryServiceStats | None = None
    rds: DiscoveryServiceStats | None = None
    rejections: tuple[RejectedResource, ...] = ()
    applied_steps: tuple[str, ...] = ()
    held: HeldChanges | None = None


class KumaDpVersion(Model):
    version: str = ""
    git_tag: str = ""
    git_commit: str = ""
    build_date: str = ""
    kuma_cp_compatible: bool = False


class EnvoyVersion(Model):
    version: str = ""
    build: str = ""
    kuma_dp_compatible: bool = False


class Version(Model):
    kuma_dp: KumaDpVersion | None = None
    envoy: EnvoyVersion | None = None
    dependencies: dict[str, str] | None = None


class DuplicateProxy(Model):
    """Another machine that connects under the name of a connected proxy.

    address: the address of that machine. time: a recent attempt to connect.
    refused: the connected proxy has answered a ping, so it keeps its place.
    """

    address: str = ""
    time: str = ""
    refused: bool = False

    def age_s(self, now_s: float) -> float:
        """Return the seconds between the attempt and a Unix time; infinity if the attempt's time is invalid."""
        try:
            return abs(now_s - datetime.fromisoformat(self.time).timestamp())
        except ValueError:  # the insights of other zones are not validated
            return math.inf


class DisplacedRun(Model):
    """The address and run id of a proxy that another machine replaced while it was unreachable."""

    address: str = ""
    run_id: str = ""


class DiscoverySubscription(Model):
    """One connection of a proxy to one instance of the control plane.

    silent: the proxy is unreachable. It did not reconnect in time, but may still run (mesh/proxies/unreachable.py).
    interrupted: unused; builds of cluster version 2 set it together with `silent`.
    state: why the proxy takes no traffic; refusedPorts: those at which Envoy does not listen, because it rejected their
    configuration (mesh/proxies/serving.py). runId: identifies one Envoy process of `raftmesh dp run`. cacheError: why
    that runner cannot write its cache or token. redirectionError: why redirected traffic of its host fails.
    unknownName: a name of the mesh that its application keeps looking up, and that does not exist.
    opaError: why its OPA does not decide as the policies say.
    omittedSni: by zone, a server name that its gRPC library does not send to endpoints there.
    sourceAddress: the IP address from which it connected. duplicate: another machine that claims its name.
    displaced: the run on another machine that gets its place back if it returns.
    """

    id: str = ""
    control_plane_instance_id: str = ""
    connect_time: str | None = None
    disconnect_time: str | None = None
    status: DiscoverySubscriptionStatus | None = None
    version: Version | None = None
    generation: UInt32 = 0
    silent: bool = False
    interrupted: bool = False
    state: Literal["starting", "draining", "goodbye"] | None = None
    refused_ports: tuple[UInt32, ...] = ()
    run_id: str = ""
    cache_error: str = ""
    redirection_error: str = ""
    unknown_name: str = ""
    opa_error: str = ""
    omitted_sni: dict[str, str] | None = None
    source_address: str = ""
    duplicate: DuplicateProxy | None = None
    displaced: DisplacedRun | None = None


class MtlsInsight(Model):
    """The current certificate of a proxy. issuerExpirationTime: when the first of its intermediate CAs expires."""

    certificate_expiration_time: str | None = None
    last_certificate_regeneration: str | None = None
    certificate_regenerations: UInt32 = 0
    issued_backend: str = ""
    supported_backends: tuple[str, ...] = ()
    issuer_expiration_time: str | None = None


class DataplaneInsight(Model):
    """The connections of one Dataplane.

    registered_version: version of the Dataplane if its proxy registered it; it is then deleted with the proxy
    (cp/proxies/lifecycle/presence.py).
    """

    subscriptions: tuple[DiscoverySubscription, ...] = ()
    mtls: MtlsInsight | None = field(default=None, name="mTLS")
    metadata: dict[str, Any] | None = None
    open_telemetry: dict[str, Any] | None = None
    registered_version: int | None = None

    @property
    def is_online(self) -> bool:
        """Whether a subscription is open."""
        return any(s.connect_time and not s.disconnect_time for s in self.subscriptions)

    def is_closed_at(self, port: int) -> bool:
        """Return whether the proxy is known to take no traffic at a port."""
        return any(s.state or port in s.refused_ports for s in self.subscriptions[-1:])

    @property
    def is_unreachable(self) -> bool:
        """Whether the newest subscription is marked as unreachable."""
        return bool(self.subscriptions) and self.subscriptions[-1].silent


class ZoneProxyInsight(Model):
    """The connections of one zone proxy; registered_version as in DataplaneInsight."""

    subscriptions: tuple[DiscoverySubscription, ...] = ()
    metadata: dict[str, Any] | None = None
    registered_version: int | None = None

    @property
    def is_online(self) -> bool:
        return any(s.connect_time and not s.disconnect_time for s in self.subscriptions)

    @property
    def is_unreachable(self) -> bool:
        """Whether the newest subscription is marked as unreachable."""
        return bool(self.subscriptions) and self.subscriptions[-1].silent


# --- meshes and services -----------------------------------------------------------------


class DataplaneStat(Model):
    total: UInt32 = 0
    online: UInt32 = 0
    offline: UInt32 = 0
    partially_degraded: UInt32 = 0


class DataplanesByType(Model):
    standard: DataplaneStat | None = None
    gateway: DataplaneStat | None = None
    gateway_builtin: DataplaneStat | None = None
    gateway_delegated: DataplaneStat | None = None


class Stat(Model):
    total: UInt32 = 0


class DpVersions(Model):
    kuma_dp: dict[str, DataplaneStat] | None = None
    envoy: dict[str, DataplaneStat] | None = None


class MeshMtls(Model):
    issued_backends: dict[str, DataplaneStat] | None = None
    supported_backends: dict[str, DataplaneStat] | None = None


class ServiceStat(Model):
    total: UInt32 = 0
    internal: UInt32 = 0
    external: UInt32 = 0


class MeshInsight(Model):
    """Counts of the contents of one mesh; has the name of the mesh."""

    dataplanes: DataplaneStat | None = None
    policies: dict[str, Stat] | None = None
    last_sync: str | None = None
    dp_versions: DpVersions | None = None
    mtls: MeshMtls | None = field(default=None, name="mTLS")
    services: ServiceStat | None = None
    dataplanes_by_type: DataplanesByType | None = None
    resources: dict[str, Stat] | None = None


class ServiceDataplanes(Model):
    total: UInt32 = 0
    online: UInt32 = 0
    offline: UInt32 = 0


ServiceStatus = Literal["not_available", "online", "offline", "partially_degraded"]
ServiceType = Literal["internal", "external", "gateway_delegated", "gateway_builtin"]


class Service(Model):
    """One service of a mesh. `not_available` and `internal` are the zero values, so they are not written."""

    status: ServiceStatus = "not_available"
    dataplanes: ServiceDataplanes | None = None
    issued_backends: dict[str, UInt32] | None = None
    service_type: ServiceType = "internal"
    address_port: str = ""
    zones: tuple[str, ...] = ()


class ServiceInsight(Model):
    """All services of one mesh, by name; the resource is named `all-services-<mesh>`."""

    services: dict[str, Service] | None = None
    last_sync: str | None = None


DATAPLANE_INSIGHT = Kind(
    name="DataplaneInsight",
    scope="mesh",
    path="dataplane-insights",
    singular="Dataplane Insight",
    plural="Dataplane Insights",
    spec_type=DataplaneInsight,
    wrapped=False,
    read_only=True,
    kds=Kds.ZONE_TO_GLOBAL,
)

ZONE_INGRESS_INSIGHT = Kind(
    name="ZoneIngressInsight",
    scope="global",
    path="zone-ingress-insights",
    singular="Zone Ingress Insight",
    plural="Zone Ingress Insights",
    spec_type=ZoneProxyInsight,
    wrapped=False,
    read_only=True,
    kds=Kds.ZONE_TO_GLOBAL,
)

ZONE_EGRESS_INSIGHT = Kind(
    name="ZoneEgressInsight",
    scope="global",
    path="zoneegressinsights",
    singular="Zone Egress Insight",
    plural="Zone Egress Insights",
    spec_type=ZoneProxyInsight,
    wrapped=False,
    read_only=True,
    kds=Kds.ZONE_TO_GLOBAL,
)

MESH_INSIGHT = Kind(
    name="MeshInsight",
    scope="global",
    path="mesh-insights",
    singular="Mesh Insight",
    plural="Mesh Insights",
    spec_type=MeshInsight,
    wrapped=False,
    read_only=True,
    kds=Kds.WRITABLE_ON_GLOBAL,
)

SERVICE_INSIGHT = Kind(
    name="ServiceInsight",
    scope="mesh",
    path="service-insights",
    singular="Service Insight",
    plural="Service Insights",
    spec_type=ServiceInsight,
    wrapped=False,
    read_only=True,
    kds=Kds.GLOBAL_TO_ZONES,
)
