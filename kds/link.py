"""What the control plane sees of the link between a zone and Global, in either protocol and on either side."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import chain, islice
from typing import Protocol

from kds.apply.writer import CopyWriter
from kds.events.limits import PROBLEMS_MAX
from kds.kuma.responding import Counters, RespondingSession
from kds.kuma.subscribing import SubscribingSession
from mesh.records.links import Held, LinkStatus


class Link(Protocol):
    """One connection: a `kds.events.link.EventLink` between clusters of raftmesh, or a `KumaLink`."""

    @property
    def is_connected(self) -> bool:
        """Whether the peer has accepted this protocol."""

    @property
    def is_complete(self) -> bool:
        """Whether `status` has all held differences, so that a confirmation is no longer needed if there are none."""

    @property
    def counters(self) -> Mapping[str, Counters] | None:
        """The responses of each kind, for the ZoneInsight; None if the link does not count them."""

    def status(self) -> LinkStatus:
        """Return the state of the link, but for what only the caller knows: connected, since, replica, last_error."""


@dataclass(eq=False, slots=True)
class KumaLink:
    """A link in Kuma's protocol. Its two directions are separate calls, whose parts are set when they open.

    Attributes:
        held: What was held on the previous connection; it is reported until copies are received.
    """

    zone: str
    sending: RespondingSession | None = None
    receiving: SubscribingSession | None = None
    copies: CopyWriter | None = None
    peer: str = ""
    peer_version: str = ""
    held: tuple[Held, ...] = ()
    is_connected: bool = True

    @property
    def is_complete(self) -> bool:
        """See Link."""
        return self.receiving is not None and not self.receiving.waiting

    @property
    def counters(self) -> Mapping[str, Counters] | None:
        """See Link."""
        return None if self.sending is None else self.sending.counters

    def status(self) -> LinkStatus:
        """See Link."""
        sending, copies = self.sending, self.copies
        lag_events, lag_s = sending.lag(asyncio.get_running_loop().time()) if sending else (0, 0.0)
        refused = {} if copies is None else copies.refused
        problems = chain(refused.values(), sending.problems() if sending else ())
        return LinkStatus(
            self.zone,
            protocol="kds",
            peer=self.peer,
            peer_version=self.peer_version,
            lag_events=lag_events,
            lag_s=round(lag_s, 1) if lag_events else 0.0,
            sent=sending.sent if sending else 0,
            received=self.receiving.received if self.receiving else 0,
            withheld=sending.withheld if sending else 0,
            refused=len(refused) + (sending.refused if sending else 0),
            problems=tuple(islice(problems, PROBLEMS_MAX)),
            held=self.held if copies is None else copies.summary(),
        )
