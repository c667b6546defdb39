"""Runs an RespondingSession over one call: requests and changes of the view in, responses out.

Changes that arrive while the peer reads slowly are united, and the session compares once.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable

from kds.kuma.responding import RespondingSession, Send
from kds.kuma.steps import in_slices
from kds.port import LiveViews
from mesh.tasks.concurrency import race
from mesh.view import Changes, View

Read = Callable[[], Awaitable[bytes | None]]
Write = Callable[[bytes], Awaitable[None]]


async def serve_call(
    session: RespondingSession,
    live: LiveViews,
    read: Read,
    write: Write,
    on_progress: Callable[[], None] = lambda: None,
) -> None:
    """Answer until `read` returns None. The view must be complete, because the peer deletes what it lacks.

    on_progress: called after each message in either direction. Raises CallRefused, and what `read` and `write` raise.
    """
    clock = asyncio.get_running_loop().time
    outbox: deque[Send] = deque()
    wakeup = asyncio.Event()
    changed, is_current = Changes.none(), False  # since the session has seen the view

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
            await asyncio.sleep(0)  # between the kinds of a full sync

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
