"""The method with which a zone of raftmesh renews its token at Global. The token is in the metadata."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import grpc
import grpc.aio
import msgspec

from kds.events.server import SERVICE, Report
from kds.port import CallRefused

METHOD = "RenewToken"
RENEW = f"/{SERVICE}/{METHOD}"
TIMEOUT_S = 30.0
# The status for a valid token that Global cannot renew. It is also that of a Global without this method.
NOT_RENEWABLE = "UNIMPLEMENTED"


class Renewed(msgspec.Struct, frozen=True):
    """The response to a request for renewal.

    Attributes:
        token: The token to use from now on; the same one before half of its lifetime.
        due_in_s: When to ask again.
        replicas: The KDS URLs of Global's replicas; empty if they are unknown.
    """

    token: str
    due_in_s: float
    replicas: tuple[str, ...] = ()


def register(server: grpc.aio.Server, renew: Callable[[Any], Awaitable[Renewed]], report: Report) -> None:
    """Add the method to a server that has not started yet. renew: gets the call's context; raises CallRefused."""

    async def handle(requests: Any, context: Any) -> bytes:
        try:
            return msgspec.json.encode(await renew(context))
        except CallRefused as refused:
            report(context, refused)
            await context.abort(grpc.StatusCode[refused.code], refused.detail)
            raise

    handler = grpc.stream_unary_rpc_method_handler(handle)  # so that gRPC reads no request
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE, {METHOD: handler}),))


async def ask(channel: grpc.aio.Channel, metadata: Sequence[tuple[str, str]]) -> Renewed:
    """Ask for the renewal of the token in `metadata`. Raises CallRefused; see NOT_RENEWABLE."""
    method: Any = channel.unary_unary(RENEW, None, None)
    try:
        return msgspec.json.decode(
            await method(b"", metadata=tuple(metadata), timeout=TIMEOUT_S), type=Renewed
        )
    except grpc.aio.AioRpcError as error:
        raise CallRefused(error.code().name, error.details() or "") from None
    except msgspec.DecodeError:
        raise CallRefused("INTERNAL", "the response is not valid") from None
