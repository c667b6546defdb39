"""One connection of a zone's control plane to this replica, and what it shows about the link."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from cp.zones.subscriptions import update_counters
from kds.events.server import METHOD, SERVICE
from kds.kuma import messages
from kds.kuma.global_server import ZoneCall
from kds.link import KumaLink, Link
from mesh.kinds.zone import KdsSubscription
from mesh.records.links import Holder, LinkStatus

# The fields of KdsStreams for each call.
EVENTS: Final = f"/{SERVICE}/{METHOD}"
STREAM_FIELDS: Final[Mapping[str, tuple[str, ...]]] = {
    messages.GLOBAL_TO_ZONE: ("global_to_zone",),
    messages.ZONE_TO_GLOBAL: ("zone_to_global",),
    messages.CONFIGS: ("config_dump",),
    messages.STATS: ("stats",),
    messages.CLUSTERS: ("clusters",),
    EVENTS: ("global_to_zone", "zone_to_global"),
}


@dataclass(eq=False)
class ZoneConnection:
    """subscription: once the connection holds the name of its zone. opened: the time when each call opened, by method.

    is_separate: it has further calls of a zone whose name another connection holds, and is allowed to.
    guest: the cluster, if it gets the resources of Global without holding the name (cp/zones/claims.py).
    token_expires_s, token_renews: see LinkStatus.
    alive_at, health_at: the last report of its health, by the event loop's clock and as text.
    kuma: the two sync calls of Kuma's protocol. link: the same, unless the zone has opened a stream of events.
    """

    zone: str
    peer: str
    calls: dict[ZoneCall, str] = field(default_factory=dict)
    subscription: KdsSubscription | None = None
    claimed: asyncio.Event = field(default_factory=asyncio.Event)
    is_separate: bool = False
    guest: Holder | None = None
    token_expires_s: int = 0
    token_renews: bool = False
    alive_at: float = field(default_factory=lambda: asyncio.get_running_loop().time())
    health_at: str = ""
    kuma: KumaLink = field(init=False)
    link: Link = field(init=False)

    def __post_init__(self) -> None:
        self.link = self.kuma = KumaLink(self.zone)

    @property
    def streams(self) -> dict[str, str]:
        """The time when each open stream opened, by field of KdsStreams; none while they wait for the name."""
        streams: dict[str, str] = {}
        for call, since in self.calls.items() if self.claimed.is_set() or self.is_separate else ():
            streams |= dict.fromkeys(STREAM_FIELDS[call.method], since)
        return streams

    def end(self, code: str, detail: str) -> None:
        """End all calls of the connection."""
        for call in list(self.calls):
            call.end(code, detail)

    def recorded(self, now: str) -> KdsSubscription:
        """Return the subscription with the counters of the present."""
        assert self.subscription is not None
        if (counters := self.link.counters) is not None:
            self.subscription = update_counters(self.subscription, counters, now)
        return self.subscription

    def status(self, replica: str) -> LinkStatus:
        """Return the state of the link. replica: the name of this one."""
        return replace(
            self.link.status(),
            connected=True,
            replica=replica,
            since=(self.subscription or KdsSubscription()).connect_time or "",
            token_expires_s=self.token_expires_s,
            token_renews=self.token_renews,
        )
