"""Runs the event protocol (session.py) over one connection: it does the network I/O, the log writes and the timer.

Reading, sending and writing to the log are separate tasks. The reading task never waits for the other two, so two
clusters that both have much to send cannot deadlock.
"""

import asyncio
import contextlib
import logging
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from itertools import islice

from msgspec import structs

from kds import watermarks
from kds.epochs import current_epoch, is_current
from kds.events.limits import PROBLEMS_MAX, VIEW_WAIT_S, WRITE_RETRY_S, WRITE_TIMEOUT_S
from kds.events.receiver import Superseded
from kds.events.session import Session
from kds.port import LiveViews
from kds.submission import submit
from mesh.records import LINK_POSITION, LOG_ID
from mesh.records.links import LinkStatus, Problem
from mesh.tasks.concurrency import race
from mesh.transactions import put_of, require_unchanged
from mesh.view import Changes, View
from raftstore.port import Store
from raftstore.types import Commit, Delete, Key, Outcome, Precondition, Txn

log = logging.getLogger(__name__)

ACTOR = "mesh-system:zone-link"


@dataclass(frozen=True, slots=True, kw_only=True)
class Cluster:
    """The parts of the local control plane that a link to another cluster needs.

    Attributes:
        store: The Raft log to which received resources are written.
        live: The current view of the local resources, with their recent history.
        id: The ID of the local Raft cluster.
        release: The software version of this control plane.
        replica: The name of this replica.
        roots: Returns the CA certificates, in PEM, that the proxies of a mesh trust.
    """

    store: Store
    live: LiveViews
    id: str
    release: str = ""
    replica: str = ""
    roots: Callable[[View, str], bytes] = lambda view, mesh: b""


class EventLink:
    """One connection between Global and a zone, which syncs resources in both directions. Implements `kds.link.Link`.

    Args:
        cluster: The local control plane.
        zone: The zone's name. On Global, it must be the authenticated name.
        is_global: Whether the local cluster is Global.
        notice: On Global, the reason why it accepts no resources from this zone, or "" if it accepts them.
        preconditions: Conditions that are added to every transaction of received changes. If one fails, the link ends.
        on_hello: Is called with the peer's release after its Hello frame, and after each Upgraded frame.

    Attributes:
        session: The protocol state. It is None until `run` has created it.
    """

    session_type = Session
    counters = None

    def __init__(
        self,
        cluster: Cluster,
        zone: str,
        *,
        is_global: bool,
        notice: str = "",
        preconditions: Sequence[Precondition] = (),
        on_hello: Callable[[str], None] = lambda release: None,
    ) -> None:
        self._notice, self._preconditions = notice, preconditions
        self._on_hello = on_hello
        self._cluster, self._zone, self._is_global = cluster, zone, is_global
        self._wake = asyncio.Event()  # Wakes the sending task after a message, a commit or a write.
        self._may_write = asyncio.Event()  # Wakes the writing task after the sending task has run.
        self.session: Session | None = None

    async def run(self, messages: AsyncIterator[bytes], send: Callable[[bytes], Awaitable[None]]) -> None:
        """Exchange events until the peer ends the connection. Errors of `messages` and `send` are passed on.

        Raises:
            ProtocolError: The peer has violated the protocol.
            Silent: The peer has sent nothing for SILENCE_S seconds.
            Superseded: Another replica has taken over the link, or it was removed or must be reopened.
            StoreError: The local log is unavailable, for example because this replica has no quorum.
        """
        clock = asyncio.get_running_loop().time
        log_id = await self.log_id()
        session = self.session = self.session_type(
            self._cluster.live,
            self._zone,
            is_global=self._is_global,
            cluster=log_id,
            release=self._cluster.release,
            replica=self._cluster.replica,
            now=clock(),
        )
        session.notice, session.roots = self._notice, self._cluster.roots
        unsubscribe = self._cluster.live.subscribe(self._follow)
        try:
            await race(self._read(session, messages), self._send(session, send), self._write(session))
        finally:
            unsubscribe()

    async def forget_position(self) -> None:
        """Delete the stored position in the peer's log, so that the next event stream begins with a full comparison.

        Call this when the link falls back to Kuma's protocol, which changes the copies without updating the position.
        """
        key = Key(*LINK_POSITION.key(self._zone))
        if self._cluster.live.view.get(*key) is not None:
            await self._submit(Txn((Delete(key),)))

    @property
    def is_connected(self) -> bool:
        """Whether the peer's Hello frame has arrived, which shows that it supports this protocol."""
        return self.session is not None and self.session.peer is not None

    @property
    def is_complete(self) -> bool:
        """Whether `status` includes all changes that await an operator's confirmation.

        They are stored with the position, which is read as soon as the peer's Hello frame arrives.
        """
        return self.is_connected

    def status(self) -> LinkStatus:
        """Return the link's positions, lag, problems and held changes, as `raftmesh zone status` shows them."""
        session = self.session
        known = LinkStatus(self._zone, protocol="events", replica=self._cluster.replica)
        if session is None or session.peer is None or session.sender is None or session.receiver is None:
            return known
        sender, receiver, holding = session.sender, session.receiver, session.holding
        problems = [
            *(Problem(*key, reason) for key, reason in islice(sender.withheld.items(), PROBLEMS_MAX)),
            *(Problem(*key, reason) for key, reason in receiver.refused.items()),
            *(Problem(*key, reason, side="peer") for key, reason in session.refused.items()),
        ]
        return structs.replace(
            known,
            peer=session.peer.replica,
            peer_version=session.peer.release,
            peer_cluster_version=session.peer.cluster_version,
            sent_position=sender.last,
            acknowledged_position=sender.acknowledged,
            received_position=receiver.last,
            lag_events=sender.lag_events,
            lag_s=sender.lag_s(asyncio.get_running_loop().time()),
            sent=sender.sent,
            received=receiver.received,
            withheld=len(sender.withheld),
            refused=receiver.refused_count + len(session.refused),
            problems=tuple(problems[:PROBLEMS_MAX]),
            held=receiver.held,
            held_by_peer=holding.held if holding is not None else (),
            peer_epoch=current_epoch(self._cluster.live.view) if holding is not None else None,
            roots=session.zone_roots,
            notice=holding.notice if holding is not None else "",
            revoked=holding.revoked if holding is not None and self._is_global else "",
        )

    async def _become_current(self) -> None:
        """Wait until the local view includes every write that was committed before this call."""
        committed = await self._cluster.store.read_index(timeout_s=WRITE_TIMEOUT_S)
        while not await self._cluster.live.wait_for(committed, VIEW_WAIT_S):
            log.info("zone %s: waiting for this replica to catch up with the Raft log", self._zone)

    async def _note_loss(self, watermark: watermarks.Watermark | None) -> None:
        """Begin a new restore epoch if the log lacks the peer's watermark, and then raise Superseded."""
        if (txn := watermarks.epoch_after(self._cluster.live, watermark)) is not None:
            log.warning("link of zone %s: %s; see `raftmesh confirm --list`", self._zone, watermarks.LOSS)
            await self._submit(txn)
            raise Superseded(watermarks.LOSS)

    async def log_id(self) -> str:
        """Return an ID for the local log's history since its last restore. Create and store one if there is none.

        The peer stores this ID with its position, to detect that the log was replaced. The cluster ID alone does not
        suffice: a control plane without certificates keeps it after a restore, or after a start with an empty disk.
        """
        await self._become_current()
        live = self._cluster.live
        while True:
            if is_current(live.view, LOG_ID.key()):
                return f"{self._cluster.id}/{LOG_ID.get(live.view)}"
            write = put_of(LOG_ID.resource(uuid.uuid4().hex))
            outcome = await self._submit(Txn((write,), (require_unchanged(live.view, LOG_ID.key()),)))
            await live.wait_for(outcome.index, VIEW_WAIT_S)

    def _follow(self, _view: View, _changes: Changes, commit: Commit | None) -> None:
        """Wake the sending task after a change of the local view, unless the sender can skip that commit."""
        sender = self.session.sender if self.session is not None else None
        if sender is None or commit is None or not sender.skip(commit):
            self._wake.set()

    # --- the three tasks -------------------------------------------------------------------------

    async def _read(self, session: Session, messages: AsyncIterator[bytes]) -> None:
        """Pass each incoming message to the session."""
        clock = asyncio.get_running_loop().time
        async for message in messages:
            known = session.peer
            session.received(message, clock())
            if session.peer is not None and session.peer is not known:
                self._on_hello(session.peer.release)
            self._wake.set()

    async def _send(self, session: Session, send: Callable[[bytes], Awaitable[None]]) -> None:
        """Send the session's outgoing messages, whenever something changes or its timer expires."""
        clock = asyncio.get_running_loop().time
        while True:
            self._wake.clear()
            while (outgoing := session.next(clock())) is not None:
                for message in outgoing:
                    await send(message)
                self._may_write.set()
                await asyncio.sleep(0)
            self._may_write.set()
            if session.sender is not None and session.sender.awaits_view:
                await self._become_current()
                await self._note_loss(session.sender.presented)
                session.sender.confirm()
                continue
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(session.due()):
                    await self._wake.wait()

    async def _write(self, session: Session) -> None:
        """Commit the session's transactions to the local log, one at a time, and report their outcomes to it."""
        while True:
            self._may_write.clear()
            processed = session.processed
            while (txn := session.next_write()) is not None:
                outcome = await self._submit(
                    structs.replace(txn, preconditions=(*txn.preconditions, *self._preconditions))
                )
                if outcome.failed_precondition is not None and outcome.failed_precondition >= len(
                    txn.preconditions
                ):
                    raise Superseded(f"the link of zone {self._zone!r} was removed or replaced")
                session.written(outcome)
                self._wake.set()
                # The next transaction needs a view at this index. Wait for it here, because subscribers are not
                # notified of a transaction that wrote nothing.
                await self._cluster.live.wait_for(outcome.index, VIEW_WAIT_S)
            if session.processed != processed:
                self._wake.set()
            await self._may_write.wait()

    async def _submit(self, txn: Txn) -> Outcome:
        txn = structs.replace(txn, actor=ACTOR, via=self._cluster.replica)
        return await submit(txn, self._cluster.store, pause_s_max=WRITE_RETRY_S)
