"""Streams of the runner to control planes, on behalf of Envoy."""

from __future__ import annotations

import contextlib
import random
from collections import deque
from collections.abc import AsyncIterator

from dp.cache.bootstrap import ControlPlanes
from dp.options import Options
from dp.rpc import UNAVAILABLE, Channel, RpcError, Stream, tcp, tls


class Upstream:
    """Takes the control planes in turn, as Envoy does: a stream that one has ended goes to another."""

    def __init__(self, control_planes: ControlPlanes, options: Options) -> None:
        self._credentials = tls(control_planes.ca.encode())
        self._addresses = list(control_planes.addresses)
        random.shuffle(self._addresses)
        self._next: dict[str, deque[tuple[str, int]]] = {}
        self._token = options.current_token

    @contextlib.asynccontextmanager
    async def stream(self, method: str) -> AsyncIterator[Stream]:
        """A stream to the first control plane that can be reached. Raises RpcError, also when the block is left."""
        addresses = self._next.setdefault(method, deque(self._addresses))
        reasons = []
        for host, port in list(addresses):
            addresses.rotate(-1)
            async with contextlib.AsyncExitStack() as stack:
                channel = stack.enter_context(
                    contextlib.closing(Channel(tcp(host, port), self._credentials, pings=True))
                )
                try:
                    stream = await stack.enter_async_context(channel.stream(method, self._headers()))
                except RpcError as error:
                    reasons.append(f"{host}:{port}: {error.detail}")
                else:
                    yield stream
                    return
        raise RpcError(UNAVAILABLE, "; ".join(sorted(reasons)))

    def _headers(self) -> dict[str, str]:
        token = self._token()
        return {"authorization": token} if token else {}
