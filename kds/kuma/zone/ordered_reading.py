"""Reads the responses of Global so that those that others depend on come first: its identity, then the meshes.

Global answers the subscriptions in any order. A zone must know whether this is the Global that it was connected to
before it writes anything that another one says, and the resources of a mesh cannot be stored before it. So the other
responses wait here.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from kds.kuma.encoding import UndecodableResource, decode
from kds.kuma.messages import DeltaResponse, parse
from mesh.records import CLUSTER_ID

FIRST = ("Config", "Mesh")
# Kuma answers all subscriptions within a few seconds; what is missing then does not exist.
WAIT_S = 15.0


class OrderedReading:
    """Wraps the `read` of a call.

    identified: called once, with the id of Global, or "" if it does not send one. The first response is returned after
    that.
    """

    def __init__(
        self, read: Callable[[], Awaitable[bytes | None]], identified: Callable[[str], Awaitable[None]]
    ) -> None:
        self._read = read
        self._identified = identified
        self._early: list[bytes] = []
        self._is_ordered = False
        self._reading: asyncio.Future[bytes | None] | None = None

    async def read(self) -> bytes | None:
        """Return the next response, or None at the end."""
        if not self._is_ordered:
            await self._order()
        if self._early:
            return self._early.pop(0)
        if self._reading is not None:  # begun before the time was over
            reading, self._reading = self._reading, None
            return await reading
        return await self._read()

    async def _order(self) -> None:
        """Read until the first kinds are there, or the time since the first response is over."""
        encoded: dict[str, bytes] = {}
        others: list[bytes] = []
        until: float | None = None
        clock = asyncio.get_running_loop().time
        while len(encoded) < len(FIRST):
            self._reading = asyncio.ensure_future(self._read())
            try:
                await asyncio.wait(
                    {self._reading}, timeout=None if until is None else max(until - clock(), 0.0)
                )
            except asyncio.CancelledError:
                self._reading.cancel()
                raise
            if not self._reading.done() or (message := self._reading.result()) is None:
                break  # `read` awaits it
            self._reading = None
            until = until or clock() + WAIT_S
            kind = _kind_of(message)
            if kind in FIRST and kind not in encoded:
                encoded[kind] = message
            else:
                others.append(message)
        self._early = [*(encoded[kind] for kind in FIRST if kind in encoded), *others]
        self._is_ordered = True
        await self._identified(cluster_id_in(encoded["Config"]) if "Config" in encoded else "")


def _kind_of(message: bytes) -> str:
    """The kind of a response; "" for another message, which the session reports."""
    try:
        return str(parse(DeltaResponse, message).type_url)
    except ValueError:
        return ""


def cluster_id_in(message: bytes) -> str:
    """Return the id of Global in its response about Configs; "" if that has none."""
    for entry in parse(DeltaResponse, message).resources:
        try:
            config = decode("Config", entry)
        except UndecodableResource:
            continue
        if config.name == CLUSTER_ID.name:
            return CLUSTER_ID.value_of(config) or ""
    return ""
