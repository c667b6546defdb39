"""One connection of a zone's control plane to this replica, and what it shows about the link."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from msgspec.structs import replace

from cp.zones.subscriptions import counted
from kds.copy_writer import CopyWriter
from kds.events.link import Link
from kds.events.server import METHOD, SERVICE
from kds.kuma import messages
from kds.kuma.answering import AnsweringSession
from kds.kuma.global_server import ZoneCall
from kds.kuma.subscribing import SubscribingSession
from mesh.kinds.zone import KdsSubscription
from mesh.records.links import Held, Holder, LinkStatus, Problem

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
PROBLEMS_MAX = 100


@dataclass(eq=False)
class ZoneConnection:
    """subscription: once the connection holds the name of its zone. opened: the time when each call opened, by method.

    is_separate: it has further calls of a zone whose name another connection holds, and is allowed to.
    guest: the cluster, if it gets the resources of Global without holding the name (cp/zones/claims.py).
    token_expires_s, token_renews: see LinkStatus.
    alive_at, health_at: the last report of its health, by the event loop's clock and as text.
    sending, receiving, copies: of the two sync calls, once they are open. link: of a zone that runs raftmesh, instead.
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
    sending: AnsweringSession | None = None
    receiving: SubscribingSession | None = None
    copies: CopyWriter | None = None
    link: Link | None = None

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
        """The subscription with the counters of the present."""
        assert self.subscription is not None
        if self.sending is not None:
            self.subscription = counted(self.subscription, self.sending.counters, now)
        return self.subscription

    def status(self, replica: str, now: float, held: tuple[Held, ...] = ()) -> LinkStatus:
        """The state of the link. now: of the event loop's clock. held: what was held on its previous connection."""
        found = self._status(replica, now, held)
        return replace(found, token_expires_s=self.token_expires_s, token_renews=self.token_renews)

    def _status(self, replica: str, now: float, held: tuple[Held, ...]) -> LinkStatus:
        subscription = self.subscription or KdsSubscription()
        if self.link is not None:
            return replace(
                self.link.status(),
                connected=True,
                since=subscription.connect_time or "",
            )
        version = subscription.version.kuma_cp if subscription.version is not None else None
        sending, receiving, copies = self.sending, self.receiving, self.copies
        problems: list[Problem] = []
        if copies is not None:
            problems += islice(copies.refused.values(), PROBLEMS_MAX)
        if sending is not None:
            problems += islice(sending.problems(), PROBLEMS_MAX)
        lag_events, lag_s = sending.lag(now) if sending is not None else (0, 0.0)
        return LinkStatus(
            self.zone,
            connected=True,
            language="kds",
            replica=replica,
            peer=subscription.zone_instance_id or self.peer,
            peer_version=version.version if version is not None else "",
            since=subscription.connect_time or "",
            lag_events=lag_events,
            lag_s=round(lag_s, 1),
            sent=sending.sent if sending is not None else 0,
            received=receiving.received if receiving is not None else 0,
            withheld=sending.withheld if sending is not None else 0,
            refused=(len(copies.refused) if copies is not None else 0)
            + (sending.refused if sending is not None else 0),
            problems=tuple(problems[:PROBLEMS_MAX]),
            held=copies.summary() if copies is not None else held,
        )
