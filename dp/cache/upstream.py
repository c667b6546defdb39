"""Streams of the runner to control planes, on behalf of Envoy."""

from __future__ import annotations

import contextlib
import random
import ssl
from collections import deque
from collections.abc import AsyncIterator

from dp.cache.bootstrap import ControlPlanes
from dp.http.client import Address
from dp.options import Options
from dp.rpc.transport import UNAVAILABLE, Channel, RpcError, Stream


class Upstream:
    """Takes the control planes in turn, as Envoy does: a stream that one has ended goes to another."""

    def __init__(self, control_planes: ControlPlanes, options: Options) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # it may be the server's own certificate
        context.load_verify_locations(cadata=control_planes.ca.encode("ascii", "ignore").decode())
        self._addresses = [Address("", host, port, context) for host, port in control_planes.addresses]
        random.shuffle(self._addresses)
        self._next: dict[str, deque[Address]] = {}
        self._token = options.current_token

    @contextlib.asynccontextmanager
    async def stream(self, method: str) -> AsyncIterator[Stream]:
        """A stream to the first control plane that can be reached. Raises RpcError, also when the block is left."""
        addresses = self._next.setdefault(method, deque(self._addresses))
        reasons = []
        for address in list(addresses):
            addresses.rotate(-1)
            async with contextlib.AsyncExitStack() as stack:
                channel = stack.enter_context(contextlib.closing(Channel(address, pings=True)))
                try:
                    stream = await stack.enter_async_context(channel.stream(method, self._headers()))
                except RpcError as error:
                    reasons.append(f"{address.host}:{address.port}: {error.detail}")
                else:
                    yield stream
                    return
        raise RpcError(UNAVAILABLE, "; ".join(sorted(reasons)))

    def _headers(self) -> dict[str, str]:
        token = self._token()
        return {"authorization": token} if token else {}
