"""Both directions of a link between two clusters: introduction, credit and silence. Sans-io.

session.received(message, now)      a message of the peer
session.next(now)                   the next messages for it; call again until it returns None
session.next_write()                a transaction for the local log; its outcome goes to session.written
session.due()                       when `next` must be called, even if nothing happens
"""

from __future__ import annotations

from collections.abc import Callable

from kds.events import frames, position
from kds.events.frames import PROTOCOL, Applied, Decoder, Frame, Hello, ProtocolError, encode_message
from kds.events.limits import (
    BOOKMARK_S,
    PROBLEMS_MAX,
    REVOKED_CHARS_MAX,
    ROOTS_BYTES_MAX,
    SILENCE_S,
    UNPROCESSED_BYTES_MAX,
    WINDOW_BYTES,
)
from kds.events.receiver import Receiver, Superseded
from kds.events.sender import Sender, is_due
from kds.link_status import permissions_of, read_allowed, truncate_problem
from kds.port import LiveViews
from kds.rules.incoming import FromGlobal, FromZone
from kds.rules.outgoing import ToGlobal, ToZone
from kds.rules.receiver import Receiver as Profile
from mesh.features import disabled_kinds
from mesh.kinds.mesh import MESH
from mesh.kinds.security.secrets import GLOBAL_SECRET
from mesh.records import CONFIRMATION_FOR_ZONE, ZONE_PERMISSIONS, ZONE_TAKEOVER
from mesh.records.links import Allowed
from mesh.records.permissions import ZONE_REVOCATIONS
from mesh.registry import KINDS
from mesh.view import View
from raftstore.types import Outcome, Txn

_FROM_RECEIVER = (frames.Resume, frames.Applied, frames.Refused, frames.Digests, frames.Contents)


class Silent(Exception):
    """The peer has sent nothing for so long that the connection is dead."""


class Session:
    """One connection.

    zone: the name of the zone, on both sides. is_global: whether this cluster is Global.
    cluster, release, replica: this cluster's id, its release, and the name of the replica.
    peer: how the other cluster has introduced itself; None before that. Then sender and receiver exist, too.
    holding: what the peer holds; None until it has said so.
    notice: set before the first message if Global takes nothing from the zone: the reason.
    roots: returns the CA certificates (PEM) that the proxies of a mesh trust.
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
        self._disabled_kinds = disabled_kinds(live.view)
        kinds = tuple(kind for kind in KINDS if kind not in self._disabled_kinds)
        self._hello = Hello(
            PROTOCOL, cluster, zone, release, replica, WINDOW_BYTES, kinds, rules=frames.RULES
        )
        self._greeted = False
        self._decoder = Decoder()
        self._heard_at = self._sent_at = self._looked_at = now
        self._sent_bytes = 0
        self._credit_bytes = 0  # what the peer has processed of them
        self._told = (0, 0)  # the last Applied
        self._told_holding: frames.Holding | None = None
        self._told_confirmed = Allowed()
        self.holding: frames.Holding | None = None
        self.notice = ""
        self.roots: Callable[[View, str], bytes] = lambda view, mesh: b""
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
            elif isinstance(frame, frames.Holding):
                self.holding = self._bounded(frame)
            elif isinstance(frame, frames.Confirmed):
                if not self._is_global:
                    self.receiver.confirm(frame.allowed)
            elif isinstance(frame, _FROM_RECEIVER):
                self._answered(self.sender, frame)
            elif self._decoder.counted_bytes == counted_bytes:
                raise ProtocolError("events in a message that does not count against the window")
            elif self._decoder.counted_bytes - self.receiver.processed_bytes > UNPROCESSED_BYTES_MAX:
                raise ProtocolError("the peer has sent more events than the window allows")
            elif not self.notice:
                self.receiver.frame(frame, self._decoder.counted_bytes)

    def next(self, now: float) -> list[bytes] | None:
        """Return the next messages, a few milliseconds of work; [] if there is more to do, None if there is nothing.

        Raises Silent or Superseded.
        """
        if self._disabled_kinds and self._disabled_kinds != disabled_kinds(self._live.view):
            raise Superseded("the upgrade is finished; a new connection subscribes to the new kinds")
        if not self._greeted:
            self._greeted = True
            return encode_message([self._hello], counted=False)
        # `due` asks for a call at least every BOOKMARK_S. If none came, this process did not run, e.g. because the
        # machine slept, and has not read what the peer has sent.
        self._heard_at += max(0.0, now - self._looked_at - BOOKMARK_S)
        self._looked_at = now
        if is_due(self._heard_at + SILENCE_S, now):
            raise Silent(f"the peer has sent nothing for {SILENCE_S:.0f} s")
        if self.sender is None or self.receiver is None:
            return None
        if self.holding is not None and self.holding.held and self.sender.has_more_current:
            self.sender.compare_again()
        events = self.sender.next(now) if self._has_credit() else None  # may need a response first
        if events and isinstance(events[0], frames.Compare):
            self.refused = {}  # what still differs is refused again
        responses = self.receiver.answers(self._live.view)
        if news := self._news(self.receiver):
            responses = [*(responses or ()), *news]
        applied = (self.receiver.index, self.receiver.processed_bytes)
        if applied != self._told or is_due(self._sent_at + BOOKMARK_S, now):
            self._told = applied
            responses = [*(responses or ()), Applied(*applied)]
        if responses is None and events is None:
            return None
        if responses or events:
            self._sent_at = now
        messages = encode_message(responses, counted=False) if responses else []
        if events:
            counted = encode_message(events, counted=True)
            self._sent_bytes += sum(map(len, counted))
            messages += counted
        return messages

    def next_write(self) -> Txn | None:
        """Return the next transaction for the local log, without a request id.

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
            raise ProtocolError(f"hello: the zone is {hello.zone!r}; this link belongs to {self._zone!r}")
        self.peer = hello
        self._decoder.trusted()
        profile = Profile(
            name=self._zone if self._is_global else "",
            is_kuma=False,
            features=frozenset(hello.features),
            kinds=frozenset(hello.kinds),
        )
        to_peer = ToZone(profile) if self._is_global else ToGlobal(self._zone)
        from_peer = FromZone(self._zone) if self._is_global else FromGlobal()
        own = self._hello
        self.sender = self.sender_type(self._live, to_peer, own.cluster, to_global=not self._is_global)
        # A change of the releases causes a comparison, which fetches the kinds that were disabled before.
        own_release = f"{own.release}/upgrading" if self._disabled_kinds else own.release
        releases = (own_release, f"{hello.release}/{hello.rules}" if hello.rules else hello.release)
        self.receiver = self.receiver_type(
            from_peer, self._zone, hello.cluster, releases, to_global=self._is_global
        )
        if not self.notice:
            self.receiver.begin(self._live.view)
        if self._is_global:
            self.sender.current = position.current_zones
            # If Global's log does not reach back, a mesh may have been deleted there and created again, without what
            # the zone has in it. The zone has not changed that, so no event would bring it back.
            if not self.notice:
                self.sender.may_end = self.receiver.has_compared
            # The zone chooses its position. Older events would be filtered by older permissions, or have Secrets that
            # were deleted before the zone was taken over.
            self.sender.permitted = ZONE_PERMISSIONS.version(self._live.view, self._zone)
            self.sender.oldest = max(
                self.sender.permitted, ZONE_TAKEOVER.version(self._live.view, self._zone)
            )

    def _news(self, receiver: Receiver) -> list[Frame]:
        """The frames about held differences that the peer does not have yet."""
        news: list[Frame] = []
        view, told = self._live.view, self._told_holding
        if (receiver.is_settled or self.notice) and (told is None or told.held != receiver.held):
            meshes = () if self._is_global else sorted(receiver.hold.meshes())
            roots = {mesh: pem.decode(errors="replace") for mesh in meshes if (pem := self.roots(view, mesh))}
            is_held = not self._is_global and any(each.kind == "GlobalSecret" for each in receiver.held)
            secret = GLOBAL_SECRET.get(view, "", ZONE_REVOCATIONS) if is_held else None
            revoked = secret.spec.value()[-REVOKED_CHARS_MAX:].decode(errors="replace") if secret else ""
            self._told_holding = frames.Holding(receiver.held, roots, self.notice, revoked)
            news.append(self._told_holding)
        if self._is_global and not self.notice and self.holding is not None:
            confirmed = read_allowed(view, self._zone, CONFIRMATION_FOR_ZONE)
            if confirmed and confirmed != self._told_confirmed:
                news.append(frames.Confirmed(confirmed))
            self._told_confirmed = confirmed
        return news

    @property
    def zone_roots(self) -> dict[str, str]:
        """See LinkStatus.roots."""
        of_zone = self.holding if self._is_global else self._told_holding
        return of_zone.roots if of_zone is not None else {}

    def _bounded(self, frame: frames.Holding) -> frames.Holding:
        """As much as fits into a record. A zone only speaks for the meshes whose CAs it gets anyway."""
        view, roots, size = self._live.view, {}, 0
        permissions = permissions_of(view, self._zone)
        for mesh, pem in frame.roots.items():
            size += len(mesh) + len(pem)
            if size <= ROOTS_BYTES_MAX and MESH.get(view, "", mesh) and permissions.allows_mesh(mesh):
                roots[mesh] = pem
        held = {each.kind: each.bounded() for each in frame.held if each.kind in KINDS}
        notice = "" if self._is_global else truncate_problem("", "", "", frame.notice)[3]
        return frames.Holding(tuple(held.values()), roots, notice, frame.revoked[-REVOKED_CHARS_MAX:])

    def _answered(self, sender: Sender, frame: Frame) -> None:
        if isinstance(frame, Applied):
            self._credit_bytes = frame.bytes
        if isinstance(frame, frames.Refused):
            newest = (truncate_problem(*each) for each in frame.events[-PROBLEMS_MAX:])
            known = [*self.refused.items(), *((each[:3], each[3]) for each in newest)]
            self.refused = dict(known[-PROBLEMS_MAX:])
        sender.received(frame)

    def _has_credit(self) -> bool:
        window = self.peer.window_bytes if self.peer is not None else 0
        return self._sent_bytes - self._credit_bytes < max(window, 1)
