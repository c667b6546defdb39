"""Runs a RespondingSession on one gRPC stream: passes it requests and view changes, and sends its responses.

Changes that arrive while the peer reads slowly are merged, so that the session processes them once.
"""

import asyncio
from collections import deque
from collections.abc import Callable

from kds.kuma.responding import RespondingSession, Send
from kds.kuma.steps import in_slices
from kds.port import LiveViews, Read, Write
from mesh.tasks.concurrency import race
from mesh.view import Changes, View


async def serve_call(
    session: RespondingSession,
    live: LiveViews,
    read: Read,
    write: Write,
    on_progress: Callable[[], None] = lambda: None,
) -> None:
    """Send local resources to a KDS subscriber until the stream closes. Errors of `read` and `write` are passed on.

    Args:
        live: The local resources. They must be complete, because the peer deletes those that are missing.
        on_progress: Is called after each message in either direction.

    Raises:
        CallRefused: A request is malformed.
    """
    clock = asyncio.get_running_loop().time
    outbox: deque[Send] = deque()
    wakeup = asyncio.Event()
    changed, is_current = Changes.none(), False  # The changes that the session has not seen yet.

    def follow(view: View, changes: Changes, *_: object) -> None:
        nonlocal changed, is_current
        changed, is_current = changed.union(changes) if changed else changes, False
        wakeup.set()

    async def receive() -> None:
        while (message := await read()) is not None:
            await in_slices(session.prepare(message))
            outbox.extend(session.receive(message, clock()))
            on_progress()
            wakeup.set()
            await asyncio.sleep(0)  # Let other tasks run between the kinds of a full sync.

    async def send() -> None:
        nonlocal changed, is_current
        while True:
            wakeup.clear()
            if not is_current:
                changes, changed, is_current = changed, Changes.none(), True
                outbox.extend(session.update(live.view, changes, clock()))
            while outbox:
                await write(outbox.popleft().data)
                on_progress()
            if is_current:
                await wakeup.wait()

    unsubscribe = live.subscribe(follow)
    session.update(live.view, changed, clock())  # nothing is requested yet
    try:
        await race(receive(), send())
    finally:
        unsubscribe()
