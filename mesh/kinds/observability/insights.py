"""Insights: read-only resources with the observed state of proxies, meshes and services."""

import math
from datetime import datetime
from typing import Any, Literal

from msgspec import field

from mesh.instance_status import InstanceStatus
from mesh.kinds.base import Kds, Kind, Model, StringInt, UInt32

# A duplicate proxy that has not tried to connect for this long is considered gone.
DUPLICATE_VALID_S = 180.0

# --- proxies -----------------------------------------------------------------------------


class DiscoveryServiceStats(Model):
    """Counters of the xDS responses on one stream. Each is a decimal number in a string.

    Attributes:
        responses_sent: The number of responses that were sent to the proxy.
        responses_acknowledged: The number of responses that the proxy accepted (ACK).
        responses_rejected: The number of responses that the proxy rejected (NACK).
    """

    responses_sent: StringInt = ""
    responses_acknowledged: StringInt = ""
    responses_rejected: StringInt = ""


class RejectedResource(Model):
    """An Envoy resource that the proxy currently rejects.

    Attributes:
        type: The resource's xDS type URL.
        name: The resource's name.
        version: The rejected version.
        message: Envoy's error message.
    """

    type: str = ""
    name: str = ""
    version: str = ""
    message: str = ""


class HeldChanges(Model):
    """The xDS updates that are withheld from a proxy after a restore.

    The proxy's configuration may be newer than the backup from which the control plane was restored.

    Attributes:
        reason: Why updates are withheld: the proxy's configuration `differs`, only its `endpoints` differ, or it has no
            configuration yet and `waits`.
        token: The ID with which an operator confirms these changes.
        changes: Descriptions of the first few changes.
        count: The total number of changes.
        renews: Whether the proxy's certificates are still renewed.
    """

    reason: str = ""
    token: str = ""
    changes: tuple[str, ...] = ()
    count: UInt32 = 0
    renews: bool = False


class DiscoverySubscriptionStatus(Model):
    """The statistics of an xDS stream, and the updates that the proxy has rejected or not received.

    Attributes:
        last_update_time: When the status was last updated, in RFC 3339 format.
        total: The counters for all xDS types together.
        cds: The counters for clusters.
        eds: The counters for endpoints.
        lds: The counters for listeners.
        rds: The counters for routes.
        applied_steps: The tokens of the steps that the proxy has applied in a CA rotation or an identity migration.
    """

    last_update_time: str | None = None
    total: DiscoveryServiceStats | None = None
    cds: DiscoveryServiceStats | None = None
    eds: DiscoveryServiceStats | None = None
    lds: DiscoveryServiceStats | None = None
    rds: DiscoveryServiceStats | None = None
    rejections: tuple[RejectedResource, ...] = ()
    applied_steps: tuple[str, ...] = ()  # see mesh/kinds/security/rollout.py
    held: HeldChanges | None = None  # see cp/restore/


class KumaDpVersion(Model):
    """The build of the proxy's runner: kuma-dp or `raftmesh dp run`.

    Attributes:
        version: The release version.
        git_tag: The Git tag of the build.
        git_commit: The Git commit of the build.
        build_date: The date of the build.
        kuma_cp_compatible: Whether the version is reported as compatible with the control plane.
    """

    version: str = ""
    git_tag: str = ""
    git_commit: str = ""
    build_date: str = ""
    kuma_cp_compatible: bool = False


class EnvoyVersion(Model):
    """The build of Envoy.

    Attributes:
        version: The release version.
        build: Envoy's build identifier.
        kuma_dp_compatible: Whether the version is reported as compatible with the runner.
    """

    version: str = ""
    build: str = ""
    kuma_dp_compatible: bool = False


class Version(Model):
    """The software versions that the proxy reported.

    Attributes:
        dependencies: The versions of further components, by name.
    """

    kuma_dp: KumaDpVersion | None = None
    envoy: EnvoyVersion | None = None
    dependencies: dict[str, str] | None = None


class DuplicateProxy(Model):
    """Another host that tries to connect under the name of the connected proxy.

    Attributes:
        address: The address of the other host.
        time: The time of a recent connection attempt, in RFC 3339 format.
        refused: Whether the other host was refused, because the connected proxy still answered a ping.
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
    """An earlier proxy of the same name, which this one replaced while it was unreachable.

    It gets its place back if it reconnects.

    Attributes:
        address: The address of the earlier proxy.
        run_id: The ID of its Envoy process.
    """

    address: str = ""
    run_id: str = ""


class HostCondition(Model):
    """A fault that a proxy's runner has found on its host.

    Attributes:
        type: The kind of fault, such as `RedirectionBroken`, `CrashLoop` or `ResolverFailing`.
        message: The details; for `UnknownName`, the mesh hostname that the application keeps looking up in vain.
    """

    type: str = ""
    message: str = ""


class Drain(Model):
    """The removal of an instance from load balancing by `raftmesh dp drain`.

    Attributes:
        reason: The operator's explanation.
        actor: The user who drained the instance, or its own proxy.
    """

    reason: str = ""
    actor: str = ""


class DiscoverySubscription(Model):
    """An xDS connection between a proxy and a control plane replica.

    Attributes:
        id: The unique ID of the connection.
        control_plane_instance_id: The ID of the replica that serves the connection.
        connect_time: When the connection was opened, in RFC 3339 format.
        disconnect_time: When the connection was closed, in RFC 3339 format. It is absent while the connection is open.
        generation: A counter that Kuma control planes maintain. raftmesh does not increase it.
        silent: Whether the proxy is unreachable: it did not reconnect in time, but may still be running.
        interrupted: Unused. Builds of cluster version 2 set it together with `silent`.
        state: Why the proxy receives no traffic: it is `starting`, it is `draining`, or it has deregistered or been
            revoked (`goodbye`). It is absent otherwise.
        refused_ports: The ports on which Envoy does not listen, because it rejected their configuration.
        run_id: The ID of the Envoy process, if `raftmesh dp run` started it.
        conditions: The faults that the runner has found on the proxy's host.
        cache_error: Unused. Release 0.3.0 set it instead of a condition.
        redirection_error: Unused, as `cacheError`.
        unknown_name: Unused, as `cacheError`.
        opa_error: Unused, as `cacheError`.
        omitted_sni: For each affected zone, a server name (SNI) that a proxyless gRPC client fails to send to the
            endpoints there.
        source_address: The IP address from which the proxy connected.
    """

    id: str = ""
    control_plane_instance_id: str = ""
    connect_time: str | None = None
    disconnect_time: str | None = None
    status: DiscoverySubscriptionStatus | None = None
    version: Version | None = None
    generation: UInt32 = 0
    silent: bool = False  # see mesh/proxies/unreachable.py
    interrupted: bool = False
    state: Literal["starting", "draining", "goodbye"] | None = None  # see mesh/proxies/readiness.py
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
    conditions: tuple[HostCondition, ...] = ()
    instance: InstanceStatus | None = None


class MtlsInsight(Model):
    """The state of the proxy's current mTLS certificate.

    Attributes:
        certificate_expiration_time: When the certificate expires, in RFC 3339 format.
        last_certificate_regeneration: When the certificate was issued, in RFC 3339 format.
        certificate_regenerations: The number of certificates that have been issued to the proxy.
        issued_backend: The CA backend or MeshIdentity that issued the certificate.
        supported_backends: The CA backend and the MeshTrusts that the proxy trusts.
        issuer_expiration_time: When the first of the certificate's intermediate CAs expires, in RFC 3339 format.
    """

    certificate_expiration_time: str | None = None
    last_certificate_regeneration: str | None = None
    certificate_regenerations: UInt32 = 0
    issued_backend: str = ""
    supported_backends: tuple[str, ...] = ()
    issuer_expiration_time: str | None = None


class DataplaneInsight(Model):
    """The observed state of the Dataplane with the same name: its xDS connections and its certificate.

    Attributes:
        subscriptions: The proxy's current and recent xDS connections, with the newest last.
        metadata: Metadata that the proxy reported when it connected.
        open_telemetry: The OpenTelemetry status that a Kuma control plane records. raftmesh does not write it.
        registered_version: The version of the Dataplane, if the proxy registered it itself. Such a Dataplane is deleted
            when its proxy leaves.
    """

    subscriptions: tuple[DiscoverySubscription, ...] = ()
    mtls: MtlsInsight | None = field(default=None, name="mTLS")
    metadata: dict[str, Any] | None = None
    open_telemetry: dict[str, Any] | None = None
    registered_version: int | None = None  # see mesh/proxies/insights.py
    drain: Drain | None = None  # see cp/proxies/lifecycle/drains.py

    @property
    def is_online(self) -> bool:
        """Whether the proxy has an open xDS connection."""
        return any(s.connect_time and not s.disconnect_time for s in self.subscriptions)

    @property
    def is_unreachable(self) -> bool:
        """Whether the proxy has not reconnected to a control plane in time, although it may still be running."""
        return bool(self.subscriptions) and self.subscriptions[-1].silent


class ZoneProxyInsight(Model):
    """The observed state of the ZoneIngress or ZoneEgress with the same name: its xDS connections.

    Attributes:
        subscriptions: The proxy's current and recent xDS connections, with the newest last.
        metadata: Metadata that the proxy reported when it connected.
        registered_version: The version of the ZoneIngress or ZoneEgress, if the proxy registered it itself. Such a
            resource is deleted when its proxy leaves.
    """

    subscriptions: tuple[DiscoverySubscription, ...] = ()
    metadata: dict[str, Any] | None = None
    registered_version: int | None = None

    @property
    def is_online(self) -> bool:
        """Whether the proxy has an open xDS connection."""
        return any(s.connect_time and not s.disconnect_time for s in self.subscriptions)

    @property
    def is_unreachable(self) -> bool:
        """Whether the proxy has not reconnected to a control plane in time, although it may still be running."""
        return bool(self.subscriptions) and self.subscriptions[-1].silent


# --- meshes and services -----------------------------------------------------------------


class DataplaneStat(Model):
    """The numbers of Dataplanes by status.

    Attributes:
        total: The number of Dataplanes in any status.
        online: The number that are connected, with all inbounds ready.
        offline: The number that are disconnected, or have no ready inbound.
        partially_degraded: The number that are connected, with only some inbounds ready.
    """

    total: UInt32 = 0
    online: UInt32 = 0
    offline: UInt32 = 0
    partially_degraded: UInt32 = 0


class DataplanesByType(Model):
    """The numbers of Dataplanes by proxy type.

    Attributes:
        standard: The Dataplanes that are not gateways.
        gateway: The builtin and delegated gateways together.
        gateway_builtin: The builtin gateways.
        gateway_delegated: The delegated gateways.
    """

    standard: DataplaneStat | None = None
    gateway: DataplaneStat | None = None
    gateway_builtin: DataplaneStat | None = None
    gateway_delegated: DataplaneStat | None = None


class Stat(Model):
    """The number of resources of one kind.

    Attributes:
        total: The number of resources.
    """

    total: UInt32 = 0


class DpVersions(Model):
    """The numbers of Dataplanes by software version.

    Attributes:
        kuma_dp: The Dataplanes by the version of their runner, or `unknown`.
        envoy: The Dataplanes by the version of their Envoy, or `unknown`.
    """

    kuma_dp: dict[str, DataplaneStat] | None = None
    envoy: dict[str, DataplaneStat] | None = None


class MeshMtls(Model):
    """The numbers of Dataplanes by certificate issuer.

    Attributes:
        issued_backends: The Dataplanes by the issuer of their certificate.
        supported_backends: The Dataplanes by each CA backend or MeshTrust that they trust.
    """

    issued_backends: dict[str, DataplaneStat] | None = None
    supported_backends: dict[str, DataplaneStat] | None = None


class ServiceStat(Model):
    """The numbers of services that `kuma.io/service` tags define.

    It is absent if the mesh's `meshServices.mode` is `Exclusive`.

    Attributes:
        total: The number of all services.
        internal: The number of services inside the mesh, including gateways.
        external: The number of external services.
    """

    total: UInt32 = 0
    internal: UInt32 = 0
    external: UInt32 = 0


class MeshInsight(Model):
    """Statistics about the proxies, services and policies of the mesh with the same name.

    Attributes:
        policies: The number of policies, by kind.
        last_sync: A time of computation that raftmesh does not set, because it computes the insight for each request.
        resources: The number of resources, including policies, by kind.
    """

    dataplanes: DataplaneStat | None = None
    policies: dict[str, Stat] | None = None
    last_sync: str | None = None
    dp_versions: DpVersions | None = None
    mtls: MeshMtls | None = field(default=None, name="mTLS")
    services: ServiceStat | None = None
    dataplanes_by_type: DataplanesByType | None = None
    resources: dict[str, Stat] | None = None


class ServiceDataplanes(Model):
    """The numbers of the service's Dataplanes.

    Attributes:
        total: The number of all Dataplanes of the service.
        online: The number that are connected and ready to serve the service.
        offline: The number that are not online.
    """

    total: UInt32 = 0
    online: UInt32 = 0
    offline: UInt32 = 0


ServiceStatus = Literal["not_available", "online", "offline", "partially_degraded"]
ServiceType = Literal["internal", "external", "gateway_delegated", "gateway_builtin"]


class Service(Model):
    """The state of a service that a `kuma.io/service` tag defines.

    Attributes:
        status: Whether all (`online`), some (`partially_degraded`) or none (`offline`) of its Dataplanes are online. An
            absent field means `not_available`.
        issued_backends: The number of its Dataplanes by the issuer of their certificate.
        service_type: The type of the service. An absent field means `internal`.
        address_port: The service's hostname and port, as Kuma records them. raftmesh does not set it.
        zones: The zones in which the service has Dataplanes.
    """

    status: ServiceStatus = "not_available"
    dataplanes: ServiceDataplanes | None = None
    issued_backends: dict[str, UInt32] | None = None
    service_type: ServiceType = "internal"
    address_port: str = ""
    zones: tuple[str, ...] = ()


class ServiceInsight(Model):
    """The state of all services that `kuma.io/service` tags define in a mesh. It is named `all-services-<mesh>`.

    Attributes:
        services: The state of each service, by its name.
        last_sync: A time of computation that raftmesh does not set, because it computes the insight for each request.
    """

    services: dict[str, Service] | None = None
    last_sync: str | None = None


DATAPLANE_INSIGHT = Kind(
    name="DataplaneInsight",
    scope="mesh",
    path="dataplane-insights",
    spec_type=DataplaneInsight,
    wrapped=False,
    read_only=True,
    kds=Kds.ZONE_TO_GLOBAL,
)

ZONE_INGRESS_INSIGHT = Kind(
    name="ZoneIngressInsight",
    scope="global",
    path="zone-ingress-insights",
    spec_type=ZoneProxyInsight,
    wrapped=False,
    read_only=True,
    kds=Kds.ZONE_TO_GLOBAL,
)

ZONE_EGRESS_INSIGHT = Kind(
    name="ZoneEgressInsight",
    scope="global",
    path="zoneegressinsights",
    spec_type=ZoneProxyInsight,
    wrapped=False,
    read_only=True,
    kds=Kds.ZONE_TO_GLOBAL,
)

MESH_INSIGHT = Kind(
    name="MeshInsight",
    scope="global",
    path="mesh-insights",
    spec_type=MeshInsight,
    wrapped=False,
    read_only=True,
    kds=Kds.WRITABLE_ON_GLOBAL,
)

SERVICE_INSIGHT = Kind(
    name="ServiceInsight",
    scope="mesh",
    path="service-insights",
    spec_type=ServiceInsight,
    wrapped=False,
    read_only=True,
    kds=Kds.GLOBAL_TO_ZONES,
)
