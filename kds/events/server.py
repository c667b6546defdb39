"""The service of Global to which zones of raftmesh connect. It shares the port and the server of Kuma's services."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from typing import Any

import grpc
import grpc.aio

from kds.events.frames import ProtocolError
from kds.events.link import EventLink
from kds.events.receiver import Superseded
from kds.events.session import Silent
from kds.port import CallRefused
from raftstore.errors import StoreError

SERVICE = "raftmesh.zones.v1.ZoneLinks"
METHOD = "Exchange"

# Authenticates a call, and returns the link with the zone as a context that lasts as long as the call.
# Raises CallRefused when it is entered. The argument is the call's context (grpc.aio.ServicerContext).
Admit = Callable[[Any], AbstractAsyncContextManager[EventLink]]
# Gets the context of a call that ends from this side, and why.
Report = Callable[[Any, CallRefused], None]


def register(server: grpc.aio.Server, admit: Admit, report: Report = lambda *_: None) -> None:
    """Add the service to a server that has not started yet."""

    async def exchange(messages: AsyncIterator[bytes], context: Any) -> None:
        refused = await _served(messages, context.write, context, admit)
        if refused is not None:
            report(context, refused)
            await context.abort(grpc.StatusCode[refused.code], refused.detail)

    handler = grpc.stream_stream_rpc_method_handler(exchange)
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE, {METHOD: handler}),))


async def _served(
    messages: AsyncIterator[bytes], send: Callable[[bytes], Awaitable[None]], context: Any, admit: Admit
) -> CallRefused | None:
    """Serve a call. Returns why it ends; None if the zone has ended it."""
    try:
        async with admit(context) as link:
            await link.run(messages, send)
    except CallRefused as refused:
        return refused
    except ProtocolError as error:
        return CallRefused("INVALID_ARGUMENT", str(error))
    except StoreError as error:
        return CallRefused("UNAVAILABLE", f"this replica of Global cannot serve links: {error}")
    except (Superseded, Silent) as error:
        return CallRefused("ABORTED", str(error))
    return None
