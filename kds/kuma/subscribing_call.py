"""Runs a SubscribingSession over one call: copies in, acknowledgements out when they are in the log."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from kds.apply.writer import CopyWriter
from kds.kuma.steps import in_slices
from kds.kuma.subscribing import Received, SubscribingSession
from kds.port import LiveViews
from mesh.tasks.concurrency import race

Read = Callable[[], Awaitable[bytes | None]]
Write = Callable[[bytes], Awaitable[None]]
# What waits for a Mesh or the operator is looked at again after each change of the view, but not more often.
RETRY_S = 1.0
# Kuma lists all kinds within seconds. A peer that never lists one of them is believed after this time without a list.
SETTLED_AFTER_S = 30.0


async def subscribe(
    session: SubscribingSession,
    copies: CopyWriter,
    live: LiveViews,
    read: Read,
    write: Write,
    on_progress: Callable[[], None] = lambda: None,
) -> None:
    """Take copies until `read` returns None.

    on_progress: called after each message. Raises CallRefused, and what `read` and `write` raise.
    """
    writing = asyncio.Lock()  # of the log: what waits is evaluated between two messages
    clock = asyncio.get_running_loop().time
    listed_at: float | None = None  # the last first response of a kind, until all kinds are listed

    async def settle() -> None:
        nonlocal listed_at
        listed_at = None
        async with writing:
            await copies.settle()

    async def receive() -> None:
        nonlocal listed_at
        for request in session.begin():
            await write(request.data)
        while (message := await read()) is not None:
            for effect in await in_slices(session.receive_in_steps(message)):
                if isinstance(effect, Received):
                    async with writing:
                        result = await copies.write(effect.message, effect.refused)
                    for response in session.stored(effect, result.refused, result.held):
                        await write(response.data)
                    if effect.message.is_complete:
                        listed_at = clock()
                        if not session.waiting:
                            await settle()
                else:
                    await write(effect.data)
            on_progress()

    async def retry() -> None:
        index = live.index
        while True:
            await asyncio.sleep(RETRY_S)
            if listed_at is not None and clock() > listed_at + SETTLED_AFTER_S:
                await settle()
            if live.index > index:
                index = live.index
                async with writing:
                    await copies.retry()
                on_progress()

    await race(receive(), retry())
