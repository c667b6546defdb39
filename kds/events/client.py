"""The gRPC client with which a zone opens the event stream to Global. The server is in kds/events/server.py."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Any

import grpc
import grpc.aio

from kds.events.link import EventLink
from kds.events.server import METHOD, SERVICE


class NotSupported(Exception):
    """Global does not implement the event stream, because it runs Kuma. The caller should fall back to KDS."""


class Ended(Exception):
    """The gRPC call to Global has ended. Its status is "OK" if Global is shutting down."""


async def run(channel: grpc.aio.Channel, link: EventLink, metadata: Sequence[tuple[str, str]] = ()) -> None:
    """Exchange events with Global until the call fails or the task is cancelled. This never returns normally.

    The zone's leader runs this, and cancels it when it loses leadership.

    Args:
        metadata: The gRPC metadata of the call, such as the zone's token.

    Raises:
        NotSupported: Global runs Kuma.
        Ended: The call has ended with any other status.
        Exception: The errors of `EventLink.run` are passed on.
    """
    method: Any = channel.stream_stream(f"/{SERVICE}/{METHOD}", None, None)
    call = method(metadata=tuple(metadata))
    try:
        # Wait for Global's first message: if the call is refused during a write, gRPC loses the status.
        if hello := await call.read():
            await link.run(_messages(call, hello), call.write)
    except grpc.aio.AioRpcError, asyncio.InvalidStateError:
        # The call has ended, and its status is raised below. A write after the end raises InvalidStateError.
        pass
    finally:
        if not call.done():
            call.cancel()
    await _raise_end(call)


async def _messages(call: Any, first: bytes) -> AsyncIterator[bytes]:
    yield first
    while message := await call.read():  # The protocol has no empty messages, so one counts as EOF.
        yield message


async def _raise_end(call: Any) -> None:
    code = await call.code()
    if code is grpc.StatusCode.UNIMPLEMENTED:
        raise NotSupported("Global does not support raftmesh's native protocol")
    raise Ended(f"Global has closed the connection: {code.name}: {await call.details() or ''}")
