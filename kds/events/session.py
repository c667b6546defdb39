"""The state machine of one event stream connection: its handshake, flow control and heartbeats. No I/O.

A session combines a sender and a receiver, one for each direction. The caller (link.py) drives it with these methods:

    session.received(message, now)  processes a message from the peer
    session.next(now)               returns the next messages for the peer; call it until it returns None
    session.next_write()            returns a transaction for the local log; pass its outcome to `session.written`
    session.due()                   returns the time at which `next` must be called even if nothing happens

All times are in seconds on a monotonic clock.
"""

from collections.abc import Callable

from msgspec.structs import replace

from kds import watermarks
from kds.epochs import current_epoch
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
from kds.rules.receiver import parse_version
from mesh.features import cluster_version, disabled_kinds
from mesh.kinds.mesh import MESH
from mesh.kinds.security.secrets import GLOBAL_SECRET
from mesh.records import CONFIRMATION_FOR_ZONE, ZONE_PERMISSIONS, ZONE_TAKEOVER
from mesh.records.links import Allowed
from mesh.records.permissions import ZONE_REVOCATIONS
from mesh.registry import KINDS
from mesh.view import View
from raftstore.types import Outcome, Txn

_FROM_RECEIVER = (frames.Resume, frames.Applied, frames.Refused, frames.Digests, frames.Contents)

# An older peer would misread some resources, for example inject a fault that names a header into all requests.
OLDEST_PEER = (0, 6)
# A peer of release 0.6.0 withholds such faults unless this is announced.
_FEATURES = ("fault-headers",)


class Silent(Exception):
    """The peer has sent nothing for SILENCE_S seconds, not even a heartbeat, so the connection is considered dead."""


class Session:
    """The protocol state of one connection between a zone and Global, for both directions.

    Args:
        live: The current view of the local resources, with their recent history.
        zone: The name of the link's zone, which is the same on both sides.
        is_global: Whether this cluster is Global.
        cluster: The ID of this cluster's log.
        release: This cluster's software version.
        replica: The name of this replica.

    Attributes:
        peer: The peer's Hello frame. Until it has arrived, this is None, and so are `sender` and `receiver`.
        holding: The peer's latest report of the changes that await confirmation there, or None before the first.
        notice: The reason why Global accepts no resources from the zone, or "". Set it before the first message.
        roots: Returns the CA certificates, in PEM, that the proxies of a mesh trust.
        refused: The resources that the peer has most recently rejected, each with the reason.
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
        self._told_version = version = cluster_version(live.view)
        self._hello = Hello(
            PROTOCOL, cluster, zone, release, replica, WINDOW_BYTES, kinds, _FEATURES, frames.RULES, version
        )
        self._epoch = current_epoch(live.view)
        self._told_watermark = ""
        self._greeted = False
        self._decoder = Decoder()
        self._heard_at = self._sent_at = self._looked_at = now
        self._sent_bytes = 0
        self._credit_bytes = 0  # How many of the sent bytes the peer has acknowledged.
        self._told = (0, 0)  # The index and bytes of the last Applied frame that was sent.
        self._told_holding: frames.Holding | None = None
        self._told_confirmed = Allowed()
        self.holding: frames.Holding | None = None
        self.notice = ""
        self.roots: Callable[[View, str], bytes] = lambda view, mesh: b""
        self.peer: Hello | None = None
        self.sender: Sender | None = None
        self.receiver: Receiver | None = None
        self.refused: dict[tuple[str, str, str], str] = {}

    def received(self, message: bytes, now: float) -> None:
        """Process one gRPC message from the peer, and pass its frames to the sender or the receiver.

        Raises:
            ProtocolError: The message is malformed, precedes the Hello frame, or violates flow control.
        """
        self._heard_at = now
        counted_bytes = self._decoder.counted_bytes
        for frame in self._decoder.feed(message):
            if isinstance(frame, Hello):
                self._introduced(frame)
            elif self.peer is None or self.sender is None or self.receiver is None:
                raise ProtocolError("the first frame must be hello")
            elif isinstance(frame, frames.Upgraded):
                self.peer = replace(self.peer, cluster_version=frame.cluster_version)
            elif isinstance(frame, frames.Holding):
                self.holding = self._bounded(frame)
            elif isinstance(frame, frames.Watermark):
                self.receiver.watermark = frame.text[: watermarks.WATERMARK_CHARS_MAX]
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
        """Do a few milliseconds of work, and return the gRPC messages to send to the peer.

        An empty list means that the caller must call again. None means that there is nothing to do for now.

        Raises:
            Silent: The peer has sent nothing for SILENCE_S seconds.
            Superseded: There are new kinds or a new restore epoch, which only a new connection can announce.
        """
        if self._disabled_kinds and self._disabled_kinds != disabled_kinds(self._live.view):
            raise Superseded("the upgrade is finished; a new connection subscribes to the new kinds")
        if self._epoch != current_epoch(self._live.view):
            raise Superseded(watermarks.LOSS)
        if not self._greeted:
            self._greeted = True
            return encode_message([self._hello], counted=False)
        # `due` requests a call at least every BOOKMARK_S. After a longer gap, this process was paused, for example
        # by a suspended machine, and could not read. That time must not count as silence of the peer.
        self._heard_at += max(0.0, now - self._looked_at - BOOKMARK_S)
        self._looked_at = now
        if is_due(self._heard_at + SILENCE_S, now):
            raise Silent(f"the peer has sent nothing for {SILENCE_S:.0f} s")
        if self.sender is None or self.receiver is None:
            return None
        if self.holding is not None and self.holding.held and self.sender.has_more_current:
            self.sender.compare_again()
        # While the flow-control window is full, the peer must acknowledge events before more are sent.
        events = self.sender.next(now) if self._has_credit() else None
        if events and isinstance(events[0], frames.Compare):
            self.refused = {}  # The comparison resends these, and the peer rejects again what is still invalid.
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
            counted = encode_message([*self._new_watermark(), *events], counted=True)
            self._sent_bytes += sum(map(len, counted))
            messages += counted
        return messages

    def next_write(self) -> Txn | None:
        """Return the next transaction for the local log, without a request ID, or None if there is nothing to write.

        This may process frames even if it returns None. So call `next` afterwards whenever `processed` has changed.
        """
        # A position from this connection must not count as one of a new epoch.
        if self.receiver is None or self._epoch != current_epoch(self._live.view):
            return None
        return self.receiver.next_write(self._live.view)

    @property
    def processed(self) -> int:
        """The number of the peer's frames that the receiver has taken from its queue."""
        return self.receiver.processed if self.receiver is not None else 0

    def written(self, outcome: Outcome) -> None:
        """Process the outcome of the transaction that `next_write` returned.

        Raises:
            Superseded: Another replica has changed the stored position.
        """
        assert self.receiver is not None
        self.receiver.written(outcome)

    def due(self) -> float:
        """Return the time by which `next` must be called, to send a heartbeat or to detect a dead connection."""
        if self.sender is None:
            # No heartbeat is sent before the peer's Hello frame, so an overdue one would make the caller spin.
            return min(self._looked_at + BOOKMARK_S, self._heard_at + SILENCE_S)
        bookmark = self.sender.due() if self._has_credit() else float("inf")
        return min(bookmark, self._sent_at + BOOKMARK_S, self._heard_at + SILENCE_S)

    # --- inside --------------------------------------------------------------------------------

    def _introduced(self, hello: Hello) -> None:
        """Check the peer's Hello frame, and create the sender and the receiver."""
        if self.peer is not None:
            raise ProtocolError("hello: sent twice")
        if hello.zone != self._zone:
            raise ProtocolError(f"hello: the zone is {hello.zone!r}; this link belongs to {self._zone!r}")
        if () < parse_version(hello.release) < OLDEST_PEER:
            raise ProtocolError(
                f"hello: the peer runs raftmesh {hello.release:.20}, which is too old; upgrade it"
            )
        self.peer = hello
        self._decoder.trusted()
        profile = Profile(
            name=self._zone if self._is_global else "",
            is_kuma=False,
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
            # In the events that the zone has missed, Global may have deleted and recreated a mesh, and so lost its
            # copies of the zone's resources in it. The zone would not resend them, since they have not changed there.
            # So Global only ends its own comparison after one in the other direction.
            if not self.notice:
                self.sender.may_end = self.receiver.has_compared
            # A zone can claim any position, so limit how far back it may resume. Older events would be filtered by
            # outdated permissions, or contain Secrets that were deleted before the zone was taken over.
            self.sender.permitted = ZONE_PERMISSIONS.version(self._live.view, self._zone)
            self.sender.oldest = max(
                self.sender.permitted, ZONE_TAKEOVER.version(self._live.view, self._zone)
            )

    def _new_watermark(self) -> list[Frame]:
        """Return a Watermark frame if the log has advanced since the last one."""
        told = self._told_watermark
        self._told_watermark = watermarks.issue(self._live)
        return [] if self._told_watermark == told else [frames.Watermark(self._told_watermark)]

    def _news(self, receiver: Receiver) -> list[Frame]:
        """Return the frames that update the peer about the cluster version, held changes and their confirmation."""
        news: list[Frame] = []
        view, told = self._live.view, self._told_holding
        if (version := cluster_version(view)) != self._told_version:
            self._told_version = version
            news.append(frames.Upgraded(version))
        if (receiver.is_settled or self.notice) and (told is None or told.held != receiver.held):
            meshes = () if self._is_global else sorted(receiver.hold.meshes())
            roots = {mesh: pem.decode(errors="replace") for mesh in meshes if (pem := self.roots(view, mesh))}
            is_held = not self._is_global and any(summary.kind == "GlobalSecret" for summary in receiver.held)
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
        """The CA certificates (PEM) that the zone trusts, for each mesh whose Mesh or Secrets have held changes."""
        of_zone = self.holding if self._is_global else self._told_holding
        return of_zone.roots if of_zone is not None else {}

    def _bounded(self, frame: frames.Holding) -> frames.Holding:
        """Return the peer's Holding frame, truncated so that it fits into the link's status record.

        CA certificates are only kept for existing meshes that the zone may use, whose CAs it receives anyway.
        """
        view, roots, size = self._live.view, {}, 0
        permissions = permissions_of(view, self._zone)
        for mesh, pem in frame.roots.items():
            size += len(mesh) + len(pem)
            if size <= ROOTS_BYTES_MAX and MESH.get(view, "", mesh) and permissions.allows_mesh(mesh):
                roots[mesh] = pem
        held = {summary.kind: summary.bounded() for summary in frame.held if summary.kind in KINDS}
        notice = "" if self._is_global else truncate_problem("", "", "", frame.notice)[3]
        return frames.Holding(tuple(held.values()), roots, notice, frame.revoked[-REVOKED_CHARS_MAX:])

    def _answered(self, sender: Sender, frame: Frame) -> None:
        """Record the acknowledged bytes or rejections in a frame of the peer, and pass the frame to the sender."""
        if isinstance(frame, Applied):
            self._credit_bytes = frame.bytes
        if isinstance(frame, frames.Refused):
            newest = (truncate_problem(*event) for event in frame.events[-PROBLEMS_MAX:])
            known = [*self.refused.items(), *((problem[:3], problem[3]) for problem in newest)]
            self.refused = dict(known[-PROBLEMS_MAX:])
        sender.received(frame)

    def _has_credit(self) -> bool:
        """Return whether the peer's flow-control window has room for another message."""
        window = self.peer.window_bytes if self.peer is not None else 0
        return self._sent_bytes - self._credit_bytes < max(window, 1)
