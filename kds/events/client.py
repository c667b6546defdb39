"""The zone's end of a link: connects to the service of kds/events/server.py."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Any

import grpc
import grpc.aio

from kds.events.link import EventLink
from kds.events.server import METHOD, SERVICE


class NotSupported(Exception):
    """The Global does not know this service: it runs Kuma. Use Kuma's protocol."""


class Ended(Exception):
    """Global has ended the call. code: the name of the gRPC status; "OK" if it is stopping."""

    def __init__(self, code: str, detail: str) -> None:
        super().__init__(f"Global has ended the connection: {code}: {detail}")
        self.code, self.detail = code, detail


async def run(channel: grpc.aio.Channel, link: EventLink, metadata: Sequence[tuple[str, str]] = ()) -> None:
    """Exchange events over `channel`, as long as this replica leads the zone; cancel it to end that.

    metadata: the zone's token, for example. Raises NotSupported, Ended, and what EventLink.run raises.
    """
    method: Any = channel.stream_stream(f"/{SERVICE}/{METHOD}", None, None)
    call = method(metadata=tuple(metadata))
    try:
        # Global speaks first. If the call is refused while something is written, gRPC loses the status.
        if hello := await call.read():
            await link.run(_messages(call, hello), call.write)
    except (grpc.aio.AioRpcError, asyncio.InvalidStateError):  # the latter: written after the end
        pass
    finally:
        if not call.done():
            call.cancel()
    await _raise_end(call)


async def _messages(call: Any, first: bytes) -> AsyncIterator[bytes]:
    yield first
    while message := await call.read():  # an empty one, like EOF, is none of ours
        yield message


async def _raise_end(call: Any) -> None:
    code = await call.code()
    if code is grpc.StatusCode.UNIMPLEMENTED:
        raise NotSupported("Global does not support raftmesh's native protocol")
    raise Ended(code.name, await call.details() or "")
