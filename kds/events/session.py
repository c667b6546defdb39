"""Both directions of a link between two clusters: introduction, credit and silence. Sans-io.

session.received(message, now)      a message of the peer
session.next(now)                   the next messages for it; call again until it returns None
session.next_write()                a transaction for the local log; its outcome goes to session.written
session.due()                       when `next` must be called, even if nothing happens
"""

from __future__ import annotations

from kds.events import frames
from kds.events.frames import PROTOCOL, Applied, Decoder, Frame, Hello, ProtocolError, encoded
from kds.events.limits import BOOKMARK_S, PROBLEMS_MAX, SILENCE_S, UNPROCESSED_BYTES_MAX, WINDOW_BYTES
from kds.events.receiver import Receiver
from kds.events.sender import Sender, is_due
from kds.link_status import TAKEOVER, bounded
from kds.permissions import PERMISSIONS
from kds.port import LiveViews
from kds.rules.incoming import FromZone
from kds.rules.known_global import FromKnownGlobal
from kds.rules.outgoing import ToGlobal, ToZone
from kds.rules.receiver import Receiver as Profile
from mesh.registry import KINDS
from raftstore.types import Outcome, Txn

_FROM_RECEIVER = (frames.Resume, frames.Applied, frames.Refused, frames.Digests, frames.Contents)


class Silent(Exception):
    """The peer has sent nothing for so long that the connection is dead."""


class Session:
    """One connection.

    zone: the name of the zone, on both sides. is_global: whether this cluster is Global.
    cluster, release, replica: this cluster's id, its release, and the name of the replica.
    peer: how the other cluster has introduced itself; None before that. Then sender and receiver exist, too.
    """

    sender_type = Sender
    receiver_type = Receiver

    def __init__(
        self,
        live: LiveViews,
        zone: str,
        *,
        is_global: bool,
        cluster: str,
        release: str = "",
        replica: str = "",
        now: float,
    ) -> None:
        self._live, self._zone, self._is_global = live, zone, is_global
        kinds = tuple(KINDS)
        self._hello = Hello(
            PROTOCOL, cluster, zone, release, replica, WINDOW_BYTES, kinds, rules=frames.RULES
        )
        self._greeted = False
        self._decoder = Decoder()
        self._heard_at = self._sent_at = self._looked_at = now
        self._sent_bytes = 0
        self._credit_bytes = 0  # what the peer has processed of them
        self._told = (0, 0)  # the last Applied
        self.peer: Hello | None = None
        self.sender: Sender | None = None
        self.receiver: Receiver | None = None
        self.refused: dict[tuple[str, str, str], str] = {}  # by the peer

    def received(self, message: bytes, now: float) -> None:
        """Raises ProtocolError."""
        self._heard_at = now
        counted_bytes = self._decoder.counted_bytes
        for frame in self._decoder.feed(message):
            if isinstance(frame, Hello):
                self._introduced(frame)
            elif self.sender is None or self.receiver is None:
                raise ProtocolError("the first frame must be hello")
            elif isinstance(frame, _FROM_RECEIVER):
                self._answered(self.sender, frame)
            elif self._decoder.counted_bytes == counted_bytes:
                raise ProtocolError("events in a message that does not count against the window")
            elif self._decoder.counted_bytes - self.receiver.processed_bytes > UNPROCESSED_BYTES_MAX:
                raise ProtocolError("the peer has sent more events than the window allows")
            else:
                self.receiver.frame(frame, self._decoder.counted_bytes)

    def next(self, now: float) -> list[bytes] | None:
        """The next messages, a few milliseconds of work; [] if there is more to do, None if there is nothing.

        Raises Silent.
        """
        if not self._greeted:
            self._greeted = True
            return encoded([self._hello], counted=False)
        # `due` asks for a call at least every BOOKMARK_S. If none came, this process did not run, e.g. because the
        # machine slept, and has not read what the peer has sent.
        self._heard_at += max(0.0, now - self._looked_at - BOOKMARK_S)
        self._looked_at = now
        if is_due(self._heard_at + SILENCE_S, now):
            raise Silent(f"the peer has sent nothing for {SILENCE_S:.0f} s")
        if self.sender is None or self.receiver is None:
            return None
        events = self.sender.next(now) if self._has_credit() else None  # may need an answer first
        answers = self.receiver.answers(self._live.view)
        applied = (self.receiver.index, self.receiver.processed_bytes)
        if applied != self._told or is_due(self._sent_at + BOOKMARK_S, now):
            self._told = applied
            answers = [*(answers or ()), Applied(*applied)]
        if answers is None and events is None:
            return None
        if answers or events:
            self._sent_at = now
        messages = encoded(answers, counted=False) if answers else []
        if events:
            counted = encoded(events, counted=True)
            self._sent_bytes += sum(map(len, counted))
            messages += counted
        return messages

    def next_write(self) -> Txn | None:
        """The next transaction for the local log, without a request id.

        Frames may be processed without one. So if `processed` has changed, `next` must be called.
        """
        return self.receiver.next_write(self._live.view) if self.receiver is not None else None

    @property
    def processed(self) -> int:
        """The number of received events and other frames of the peer that are processed."""
        return self.receiver.processed if self.receiver is not None else 0

    def written(self, outcome: Outcome) -> None:
        """Raises Superseded."""
        assert self.receiver is not None
        self.receiver.written(outcome)

    def due(self) -> float:
        """When `next` must be called at the latest."""
        bookmark = self.sender.due() if self.sender is not None and self._has_credit() else float("inf")
        return min(bookmark, self._sent_at + BOOKMARK_S, self._heard_at + SILENCE_S)

    # --- inside --------------------------------------------------------------------------------

    def _introduced(self, hello: Hello) -> None:
        if self.peer is not None:
            raise ProtocolError("hello: sent twice")
        if hello.zone != self._zone:
            raise ProtocolError(f"hello: the zone is {hello.zone!r}; this link is that of {self._zone!r}")
        self.peer = hello
        self._decoder.trusted()
        profile = Profile(
            name=self._zone if self._is_global else "",
            is_kuma=False,
            features=frozenset(hello.features),
            kinds=frozenset(hello.kinds),
        )
        to_peer = ToZone(profile) if self._is_global else ToGlobal(self._zone)
        from_peer = FromZone(self._zone) if self._is_global else FromKnownGlobal()
        own = self._hello
        self.sender = self.sender_type(self._live, to_peer, own.cluster, to_global=not self._is_global)
        releases = (own.release, f"{hello.release}/{hello.rules}" if hello.rules else hello.release)
        self.receiver = self.receiver_type(
            from_peer, self._zone, hello.cluster, releases, to_global=self._is_global
        )
        self.receiver.begin(self._live.view)
        if self._is_global:
            # If Global's log does not reach back, a mesh may have been deleted there and created again, without what
            # the zone has in it. The zone has not changed that, so no event would bring it back.
            self.sender.may_end = self.receiver.has_compared
            # The zone chooses its position. Older events would be filtered by older permissions, or have Secrets that
            # were deleted before the zone was taken over.
            records = (
                self._live.view.get("Config", "", each + self._zone) for each in (PERMISSIONS, TAKEOVER)
            )
            self.sender.oldest = max((each.version for each in records if each is not None), default=0)

    def _answered(self, sender: Sender, frame: Frame) -> None:
        if isinstance(frame, Applied):
            self._credit_bytes = frame.bytes
        if isinstance(frame, frames.Refused):
            newest = (bounded(*each) for each in frame.events[-PROBLEMS_MAX:])
            known = [*self.refused.items(), *((each[:3], each[3]) for each in newest)]
            self.refused = dict(known[-PROBLEMS_MAX:])
        sender.received(frame)

    def _has_credit(self) -> bool:
        window = self.peer.window_bytes if self.peer is not None else 0
        return self._sent_bytes - self._credit_bytes < max(window, 1)
