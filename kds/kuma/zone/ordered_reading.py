"""Reorders Global's first KDS responses, so that its cluster ID comes first, and the Meshes second.

Global answers subscriptions in any order. But before a zone stores anything, it must know whether this is the same
Global as before. And a resource cannot be stored before its Mesh. So the other responses are buffered.
"""

import asyncio
from collections.abc import Awaitable, Callable

from kds.kuma.encoding import UndecodableResource, decode
from kds.kuma.messages import DeltaResponse, parse
from kds.port import Read
from mesh.records import CLUSTER_ID

FIRST = ("Config", "Mesh")
# Kuma answers all subscriptions within seconds. A kind that has not arrived after this time is treated as absent.
WAIT_S = 15.0


class OrderedReading:
    """Wraps a KDS stream's `read` function, so that the Config and Mesh responses are returned first.

    Args:
        identified: Is called once, before the first response is returned, with Global's cluster ID or "" if it sent
            none.
    """

    def __init__(self, read: Read, identified: Callable[[str], Awaitable[None]]) -> None:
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
        if self._reading is not None:  # This read was started while responses were still being buffered.
            reading, self._reading = self._reading, None
            return await reading
        return await self._read()

    async def _order(self) -> None:
        """Buffer responses until the Config and Mesh lists have arrived, and then report Global's cluster ID.

        Buffering also stops WAIT_S seconds after the first response, or when the stream closes.
        """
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
    """Return a response's resource kind, or "" if it is malformed. The session reports that error later."""
    try:
        return str(parse(DeltaResponse, message).type_url)
    except ValueError:
        return ""


def cluster_id_in(message: bytes) -> str:
    """Return Global's cluster ID from its KDS response for the kind Config, or "" if it is not included."""
    for entry in parse(DeltaResponse, message).resources:
        try:
            config = decode("Config", entry)
        except UndecodableResource:
            continue
        if config.name == CLUSTER_ID.name:
            return CLUSTER_ID.value_of(config) or ""
    return ""
