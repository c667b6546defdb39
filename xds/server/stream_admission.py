"""The admission of an ADS stream: the stages that it passes before it gets any configuration (ADR 89).

`STAGES` is their order, and `Admission` what they ask. The rate is limited by a token bucket with two queues.

When a replica fails, all its proxies reconnect to the others at once. Each new stream takes some milliseconds of
work (authentication, registration, deriving configuration that is not shared), which block the event loop. So
streams are admitted at a limited rate; a waiting proxy keeps its connection and its last configuration. Proxies
without any configuration cannot serve traffic yet, so they are admitted first.

`TokenBucket` is pure; `RateLimiter` is its asyncio shell, with one timer.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field

from mesh.tasks.token_bucket import TokenBucket
from xds.config_source import Authenticator, Freshness, NodeInfo, WatchToken
from xds.limits import ADMITTED_AT_ONCE
from xds.server.call_budgets import TokenId

Waiter = asyncio.Future[None]


class RateLimiter:
    """Admits streams at a limited rate: `await limiter.enter(resumed)`. Cancelling it leaves the queue.

    Args:
        rate: Streams per second; 0 means no limit.
        burst: The number of streams that may be admitted at once.
        clock: Returns monotonic seconds.
    """

    def __init__(
        self, rate: float = 0.0, burst: int = 1, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._bucket = TokenBucket(rate, burst)
        self._clock = clock
        self._fresh: deque[Waiter] = deque()
        self._resumed: deque[Waiter] = deque()
        self._timer: asyncio.TimerHandle | None = None

    def __len__(self) -> int:
        """The number of waiting streams."""
        return sum(not waiter.done() for queue in (self._fresh, self._resumed) for waiter in queue)

    async def enter(self, resumed: bool) -> None:
        """Return when the stream is admitted. resumed: the proxy has a configuration from an earlier stream."""
        if self._next() is None and self._bucket.take(self._clock()):
            return
        loop = asyncio.get_running_loop()
        waiter: Waiter = loop.create_future()
        (self._resumed if resumed else self._fresh).append(waiter)
        self._admit_some(loop)
        await waiter

    def _admit_some(self, loop: asyncio.AbstractEventLoop) -> None:
        """Admit streams while there are tokens, a few per iteration, and set a timer for the rest."""
        if self._timer is not None:
            return
        for _ in range(ADMITTED_AT_ONCE):
            queue = self._next()
            if queue is None or not self._bucket.take(self._clock()):
                break
            queue.popleft().set_result(None)
        if self._next() is not None:
            self._timer = loop.call_later(self._bucket.wait(self._clock()), self._on_time, loop)

    def _on_time(self, loop: asyncio.AbstractEventLoop) -> None:
        self._timer = None
        self._admit_some(loop)

    def _next(self) -> deque[Waiter] | None:
        """The queue whose first stream is next; None if no stream waits. Drops cancelled ones."""
        for queue in (self._fresh, self._resumed):
            while queue and queue[0].done():
                queue.popleft()
            if queue:
                return queue
        return None


@dataclass(eq=False, slots=True)
class Peer:
    """The client of one stream.

    Attributes:
        headers: The call's initial metadata, with lower-case names.
        address: The IP address of the client; "" if it is unknown.
        on_authenticated: Called with the node id once the token is known to be valid.
        on_admitted: Called with the node id before the proxy gets its configuration. May raise StreamRefused.
        node: What the first request says about the client; set before the first stage.
        only_certificates: Its configuration may be newer than that of this replica; see `Freshness.wait`.
    """

    headers: Mapping[str, str]
    address: str
    on_authenticated: Callable[[str], None]
    on_admitted: Callable[[str], None]
    id: int = field(default_factory=itertools.count(1).__next__)
    node: NodeInfo = field(init=False)
    only_certificates: bool = False
    _undo: list[Callable[[], None]] = field(default_factory=list)

    def on_close(self, undo: Callable[[], None]) -> None:
        """Call a function when the stream ends, whether or not it was admitted."""
        self._undo.append(undo)

    def close(self) -> None:
        """Undo the work of the stages, the last one first. Idempotent."""
        while self._undo:
            self._undo.pop()()


@dataclass(frozen=True, slots=True, kw_only=True)
class Admission:
    """What decides on the streams of one server. No part has a default.

    Attributes:
        freshness: Delays a stream while this replica may be behind its client.
        authenticator: Checks the token against the node, and against the stored resource of its proxy.
        rate_limiter: Limits how many ADS streams per second go on to be registered.
        register: Registers the proxy of an ADS stream, and arranges with `Peer.on_close` to undo that.
        token_id: Identifies the token of a call, for the budgets in call_budgets.py.
        streams_per_token: The limit of admitted calls with one token; 0 for none.
        watch_token: Ends a health or load stream when its token is no longer valid.
    """

    freshness: Freshness
    authenticator: Authenticator
    rate_limiter: RateLimiter
    register: Callable[[Peer], Awaitable[None]]
    token_id: TokenId
    streams_per_token: int
    watch_token: WatchToken


async def wait_until_current(admission: Admission, peer: Peer) -> None:
    """Wait until this replica is not behind the client. A stale view may also lack the key of its token."""
    peer.only_certificates = await admission.freshness.wait(peer.node.resumed, peer.node.id)


async def authenticate(admission: Admission, peer: Peer) -> None:
    """Check the token before the queue, so that no proxy has to wait behind clients without a valid one."""
    await admission.authenticator.admit(peer.node, peer.headers)
    peer.on_authenticated(peer.node.id)


async def rate_limit(admission: Admission, peer: Peer) -> None:
    """Wait in the queue of the rate limiter."""
    await admission.rate_limiter.enter(peer.node.resumed)


async def register(admission: Admission, peer: Peer) -> None:
    """Register the proxy, and wait until its resource is stored."""
    await admission.register(peer)


async def authorize_stored(admission: Admission, peer: Peer) -> None:
    """Check the token again: what is stored now may need another one than what was stored before, or was sent."""
    await admission.authenticator.admit(peer.node, peer.headers)


async def count_for_token(admission: Admission, peer: Peer) -> None:
    """Count the stream against the limits of its token."""
    peer.on_admitted(peer.node.id)


STAGES = (wait_until_current, authenticate, rate_limit, register, authorize_stored, count_for_token)
"""Each stage returns to let the stream continue, or raises StreamRefused."""
