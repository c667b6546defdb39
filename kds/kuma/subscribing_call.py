"""Runs a SubscribingSession on one gRPC stream, and acknowledges received resources once they are committed."""

import asyncio
from collections.abc import Callable

from kds.apply.writer import CopyWriter
from kds.kuma.steps import in_slices
from kds.kuma.subscribing import Received, SubscribingSession
from kds.port import LiveViews, Read, Write
from mesh.tasks.concurrency import race

# The interval at which changes that wait for a Mesh or an operator are retried, if the view has changed.
RETRY_S = 1.0
# Kuma lists all kinds within seconds. If a peer omits one, the initial sync ends this long after its last list.
SETTLED_AFTER_S = 30.0


async def subscribe(
    session: SubscribingSession,
    copies: CopyWriter,
    live: LiveViews,
    read: Read,
    write: Write,
    on_progress: Callable[[], None] = lambda: None,
) -> None:
    """Subscribe to a peer's resources, and store them until the stream closes.

    Errors of `read` and `write` are passed on.

    Args:
        on_progress: Is called after each message and each retry.

    Raises:
        CallRefused: A response is malformed, or its resources cannot be committed.
    """
    writing = asyncio.Lock()  # Serializes log writes, so that retries run between messages.
    clock = asyncio.get_running_loop().time
    # When the latest complete list arrived. It is reset once the initial sync ends.
    listed_at: float | None = None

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
            for effect in await in_slices(session.receive(message)):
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
