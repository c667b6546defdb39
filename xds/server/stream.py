"""Connects one session to its transport, its source of configuration and the clock.

The transport calls `on_message(bytes, …)` and `on_close()`; the stream calls `send(bytes, …)` and
`end(code, detail)`. Neither side waits for the other; everything runs on the event loop. Only admission
is asynchronous, because it may ask the store: requests that arrive meanwhile are processed, and answered
once the source has a snapshot.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Protocol

from xds.config_source import ConfigSource, NodeInfo, ProxyHandle, StreamRefused
from xds.demand_requests import MARKER, OnDemandRequest
from xds.limits import FIRST_REQUEST_CHECKS, FIRST_REQUEST_TIMEOUT_S, NAMES_PER_TYPE_MAX
from xds.protocol.effects import Effect, Opened, Refuse, Send
from xds.protocol.session import Session
from xds.protocol.status import StreamStatus
from xds.server.pacing import Pacer
from xds.server.stream_admission import STAGES, Admission, Peer
from xds.server.unconfirmed import UnconfirmedResources
from xds.types import CLUSTER, Delta, Snapshot

log = logging.getLogger(__name__)


class Transport(Protocol):
    """The interface through which a stream writes to its client."""

    def send(self, *messages: bytes) -> None:
        """Write messages; never blocks."""

    def end(self, code: str, detail: str) -> None:
        """Finish the call with this gRPC status."""


class Observer(Protocol):
    """Is notified of streams, e.g. for insights and metrics. Called on the event loop; must not block."""

    def stream_opened(self, stream: Stream) -> None:
        """The proxy was admitted; `stream.node` is set."""

    def stream_effect(self, stream: Stream, effect: Effect) -> None:
        """A response was sent, acknowledged or rejected; `stream.status` includes it."""

    def stream_closed(self, stream: Stream) -> None:
        """An admitted stream ended."""


@dataclass(frozen=True, slots=True)
class StreamContext:
    """What the streams of one server share. first_request_timeout: in seconds."""

    source: ConfigSource
    admission: Admission
    observers: Sequence[Observer] = ()
    first_request_timeout: float = FIRST_REQUEST_TIMEOUT_S
    pacer: Pacer = field(default_factory=lambda: Pacer(lambda job: asyncio.get_running_loop().call_soon(job)))
    unconfirmed: UnconfirmedResources = field(default_factory=UnconfirmedResources)


class Stream:
    """One open stream of one proxy."""

    def __init__(self, session: Session, transport: Transport, peer: Peer, context: StreamContext) -> None:
        self.session = session
        self.peer = peer
        self.id, self.headers = peer.id, peer.headers
        self._transport = transport
        self._context = context
        self._observers, self._pacer = context.observers, context.pacer
        self._loop = asyncio.get_running_loop()
        self._handle: ProxyHandle | None = None
        self._opening: asyncio.Task[None] | None = None
        self._closed = False
        self._timer: asyncio.TimerHandle | None = None
        self._expect_request(context.first_request_timeout / FIRST_REQUEST_CHECKS, FIRST_REQUEST_CHECKS)

    @property
    def status(self) -> StreamStatus:
        return self.session.status

    @property
    def node(self) -> NodeInfo | None:
        return self.session.status.node

    @property
    def node_id(self) -> str:
        """The node's id for log lines; before the first request, "an unknown node"."""
        return self.node.id if self.node is not None else "an unknown node"

    @property
    def admitted(self) -> bool:
        return self._handle is not None

    @property
    def closed(self) -> bool:
        return self._closed

    def snapshot(self) -> Snapshot | None:
        """Return the resources that the proxy should have now, as they are sent; None while they are unknown."""
        snapshot = None if self._handle is None else self._handle.snapshot()
        return None if snapshot is None else self.session.as_served(snapshot)

    @property
    def handle(self) -> ProxyHandle | None:
        """The proxy as its source sees it; None until it is admitted."""
        return self._handle

    def probe(self, on_answer: Callable[[], None]) -> None:
        """Call back when the client has shown that it is still there; at once if the transport cannot ask it."""
        getattr(self._transport, "probe", lambda call: call())(on_answer)

    # --- from the transport --------------------------------------------------------------------

    def on_message(self, *requests: bytes) -> None:
        """Process requests that arrived together, then answer them. Those that arrive after the end, e.g. in the
        iteration in which a timer ended the stream, are ignored: what they opened would never be closed."""
        if self._closed:
            return
        now, effects = self._loop.time(), []
        for data in requests:
            effects += self.session.record(data, now)
        if self.session.on_demand_requests and self._handle is not None:
            self._handle.ask(self._take_on_demand_requests())
        del self.session.on_demand_requests[NAMES_PER_TYPE_MAX:]  # of a stream that waits for admission
        self._do(effects + self.session.tick(now))

    def _take_on_demand_requests(self) -> list[OnDemandRequest]:
        requests, self.session.on_demand_requests = self.session.on_demand_requests, []
        return requests

    def on_close(self) -> None:
        """Release everything; called when either side has ended the stream. Idempotent."""
        if self._closed:
            return
        self._closed = True
        self._disarm()
        self._pacer.drop(self._tick)
        if self._opening is not None:
            self._opening.cancel()
        if self._handle is not None:
            self._context.unconfirmed.keep(self.node_id, self.session.unconfirmed())
            self._handle.close()
        self.peer.close()  # first: the registration records what the observers know of the stream
        if self._handle is not None:
            for observer in self._observers:
                observer.stream_closed(self)

    def end(self, code: str, detail: str) -> None:
        """End the stream. Idempotent: only the first status counts."""
        if self._closed:
            return
        self._transport.end(code, detail)
        self.on_close()

    # --- from the source -----------------------------------------------------------------------

    def _on_change(self, deltas: Sequence[Delta]) -> None:
        if self._closed or self._handle is None:
            return
        snapshot = self._handle.snapshot()
        if snapshot is not None:
            self.session.note(snapshot, deltas, self._handle.pending_secrets())
            self._pacer.submit(self._tick)

    def flush(self) -> None:
        """Send what has become due by a call of the session's methods."""
        if not self._closed:
            self._pacer.submit(self._tick)

    async def _open(self, node: NodeInfo, resumed: bool) -> None:
        peer, admission = self.peer, self._context.admission
        node = peer.node = self.session.status.node = replace(node, address=peer.address, resumed=resumed)
        try:
            for stage in STAGES:
                await stage(admission, peer)
                if self._closed:
                    peer.close()
                    return
            self.session.only_certificates = peer.only_certificates
            earlier = replace(
                node,
                on_demand_requests=self._take_on_demand_requests(),
                is_on_demand=self.session.has(CLUSTER, MARKER),
            )
            self._handle = self._context.source.connect(earlier, self._on_change)
            self.session.mark_unconfirmed(self._context.unconfirmed.take(node.id))
            for observer in self._observers:
                observer.stream_opened(self)
        except StreamRefused as refusal:
            log.info("stream of %s: refused: %s", node.id, refusal)
            self.end(refusal.code, refusal.detail)
            return
        except Exception:
            log.exception("stream of %s: opening failed", node.id)
            self.end("INTERNAL", "internal error while opening the stream; search the control plane's log")
            return
        self._on_change(())
        if self.session.only_certificates:
            await admission.freshness.catch_up(node.id)
            self.session.only_certificates = False
            self._on_change(())

    # --- effects -------------------------------------------------------------------------------

    def _do(self, effects: Sequence[Effect]) -> None:
        responses = []
        for effect in effects:
            if self._closed:  # an observer ended it
                return
            if isinstance(effect, Opened):
                self._opening = self._loop.create_task(self._open(effect.node, effect.resumed))
            elif isinstance(effect, Refuse):
                log.warning("stream of %s: protocol violation: %s", self.node_id, effect.detail)
                self.end(effect.code, effect.detail)
            else:
                if isinstance(effect, Send):
                    responses.append(effect.data)
                for observer in self._observers:
                    observer.stream_effect(self, effect)
        if responses and not self._closed:
            self._transport.send(*responses)  # together: a write costs more than a response
        self._arm()

    # --- the clock -----------------------------------------------------------------------------

    def _arm(self) -> None:
        """Set the stream's only timer to the session's deadline."""
        self._disarm()
        deadline = self.session.deadline()
        if deadline is not None and not self._closed:
            self._timer = self._loop.call_at(deadline, self._tick)

    def _disarm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _tick(self) -> None:
        self._disarm()
        self._do(self.session.tick(self._loop.time()))

    def _expect_request(self, interval: float, checks: int) -> None:
        """End the stream if no first request arrives within `checks` intervals. Several checks, because a busy loop
        runs the timer late; between two checks it reads what has arrived."""
        if checks:
            self._timer = self._loop.call_later(interval, self._expect_request, interval, checks - 1)
        else:
            self._timer = None
            self.end("DEADLINE_EXCEEDED", "stream: no request arrived in time after it was opened")
