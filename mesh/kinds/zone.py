"""Zone and ZoneInsight: a zone control plane as Global registers it, and the state of its KDS connections."""

from msgspec import field

from mesh.kinds.base import Kds, Kind, Model, StringInt, UInt32


class Zone(Model):
    """A zone of a multi-zone deployment, as registered on the global control plane.

    Attributes:
        enabled: Whether the zone's services are offered to the other zones. By default, true.
    """

    enabled: bool | None = None

    @property
    def is_enabled(self) -> bool:
        return self.enabled is not False


class KdsServiceStats(Model):
    """Counters of KDS responses. Each is a decimal number in a string.

    Attributes:
        responses_sent: The number of responses that were sent.
        responses_acknowledged: The number of responses that the receiver accepted (ACK).
        responses_rejected: The number of responses that the receiver rejected (NACK).
    """

    responses_sent: StringInt = ""
    responses_acknowledged: StringInt = ""
    responses_rejected: StringInt = ""


class KdsSubscriptionStatus(Model):
    """The statistics of a KDS connection.

    Attributes:
        last_update_time: When the statistics were last updated, in RFC 3339 format.
        total: The counters for all resource kinds together.
        stat: The counters by resource kind.
    """

    last_update_time: str | None = None
    total: KdsServiceStats | None = None
    stat: dict[str, KdsServiceStats] | None = None


class KumaCpVersion(Model):
    """The build of a control plane.

    Attributes:
        version: The release version.
        git_tag: The Git tag of the build.
        git_commit: The Git commit of the build.
        build_date: The date of the build.
        kuma_cp_global_compatible: Whether the version is reported as compatible with the global control plane.
    """

    version: str = ""
    git_tag: str = ""
    git_commit: str = ""
    build_date: str = ""
    kuma_cp_global_compatible: bool = False


class KdsVersion(Model):
    """The version that the control plane at the other end reported."""

    kuma_cp: KumaCpVersion | None = None


class KdsSubscription(Model):
    """A KDS connection between a zone and a replica of the global control plane.

    Attributes:
        id: The unique ID of the connection.
        global_instance_id: The ID of the global control plane's replica.
        connect_time: When the connection was opened, in RFC 3339 format.
        disconnect_time: When the connection was closed, in RFC 3339 format. It is absent while the connection is open.
        config: The settings that the zone control plane reported, as JSON text.
        auth_token_provided: Whether the zone presented a token.
        generation: A counter that Kuma control planes maintain. raftmesh does not increase it.
        zone_instance_id: The ID of the zone's cluster, or of the instance that connected.
    """

    id: str = ""
    global_instance_id: str = ""
    connect_time: str | None = None
    disconnect_time: str | None = None
    status: KdsSubscriptionStatus | None = None
    version: KdsVersion | None = None
    config: str = ""
    auth_token_provided: bool = False
    generation: UInt32 = 0
    zone_instance_id: str = ""


class HealthCheck(Model):
    """The zone's most recently recorded health check.

    Attributes:
        time: When the health check was received, in RFC 3339 format.
    """

    time: str | None = None


class KdsStream(Model):
    """An open gRPC stream between the zone and the global control plane.

    Attributes:
        global_instance_id: The ID of the global control plane's replica that holds the stream.
        connect_time: When the stream was opened, in RFC 3339 format.
    """

    global_instance_id: str = ""
    connect_time: str | None = None


class KdsStreams(Model):
    """The zone's open streams, by their purpose.

    Attributes:
        config_dump: The stream for requesting the Envoy config dumps of the zone's proxies.
        stats: The stream for requesting the Envoy statistics of the zone's proxies.
        clusters: The stream for requesting the Envoy clusters of the zone's proxies.
        global_to_zone: The stream that syncs resources from the global control plane to the zone.
        zone_to_global: The stream that syncs resources from the zone to the global control plane.
    """

    config_dump: KdsStream | None = None
    stats: KdsStream | None = None
    clusters: KdsStream | None = None
    global_to_zone: KdsStream | None = None
    zone_to_global: KdsStream | None = None


class EnvoyAdminStreams(Model):
    """The older form of `kdsStreams`, which raftmesh does not write.

    Attributes:
        config_dump_global_instance_id: The ID of the global replica that holds the stream for config dumps.
        stats_global_instance_id: The ID of the global replica that holds the stream for statistics.
        clusters_global_instance_id: The ID of the global replica that holds the stream for clusters.
    """

    config_dump_global_instance_id: str = ""
    stats_global_instance_id: str = ""
    clusters_global_instance_id: str = ""


class ZoneInsight(Model):
    """The observed state of a zone's connections to the global control plane.

    Attributes:
        subscriptions: The zone's current and recent KDS connections.
    """

    subscriptions: tuple[KdsSubscription, ...] = ()
    envoy_admin_streams: EnvoyAdminStreams | None = None
    health_check: HealthCheck | None = None
    kds_streams: KdsStreams | None = field(default=None, name="kdsStreams")

    @property
    def is_online(self) -> bool:
        """Whether the zone has an open connection."""
        return any(s.connect_time and not s.disconnect_time for s in self.subscriptions)


ZONE = Kind(
    name="Zone",
    scope="global",
    path="zones",
    short="z",
    spec_type=Zone,
    wrapped=False,
    has_insight="ZoneInsight",
    kds=Kds.WRITABLE_ON_GLOBAL | Kds.WRITABLE_ON_ZONE,
    example="""
        # Global creates this resource when the zone first connects.
        name: east
        enabled: true
    """,
)

ZONE_INSIGHT = Kind(
    name="ZoneInsight",
    scope="global",
    path="zone-insights",
    spec_type=ZoneInsight,
    wrapped=False,
    read_only=True,
    kds=Kds.WRITABLE_ON_GLOBAL | Kds.WRITABLE_ON_ZONE,
)
