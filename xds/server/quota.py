"""Limits the streams of one client: per address before admission, per proxy after it.

A stream costs memory from its first byte, before its proxy is known. Once it is known, the address no longer counts:
thousands of proxies may share one. A proxy has one stream, and for a while those whose broken connection has not been
detected yet. The newest stream is the live one, so the oldest are ended.
"""

from __future__ import annotations

import logging
from collections import Counter
from typing import Protocol

from xds.limits import STREAMS_PER_PROXY_MAX, UNADMITTED_PER_ADDRESS_MAX
from xds.server.addresses import network_of

log = logging.getLogger(__name__)


class Endable(Protocol):
    """A stream that the server can end."""

    def end(self, code: str, detail: str) -> None: ...


class Quota:
    """Counts the streams of one protocol on one server."""

    def __init__(
        self, per_address: int = UNADMITTED_PER_ADDRESS_MAX, per_proxy: int = STREAMS_PER_PROXY_MAX
    ) -> None:
        self._per_address = per_address
        self._per_proxy = per_proxy
        self._addresses: dict[Endable, str] = {}
        self._unadmitted: Counter[str] = Counter()
        self._nodes: dict[Endable, str] = {}
        self._admitted: dict[str, dict[Endable, None]] = {}

    def __len__(self) -> int:
        """The number of counted streams."""
        return len(self._addresses) + len(self._nodes)

    def full(self, address: str) -> bool:
        """Return whether an address has reached its limit of unadmitted streams; an unknown address ("") has none."""
        return bool(address) and self._unadmitted[network_of(address)] >= self._per_address

    def begin(self, stream: Endable, address: str) -> None:
        """Count a new stream, whose proxy is not known yet."""
        self._addresses[stream] = network = network_of(address)
        self._unadmitted[network] += 1

    def admit(self, stream: Endable, node_id: str) -> None:
        """Count a stream for its proxy instead of its address. Beyond the limit the oldest stream is ended."""
        self._settle(stream)
        self._nodes[stream] = node_id
        streams = self._admitted.setdefault(node_id, {})
        streams[stream] = None
        if len(streams) > self._per_proxy:
            oldest = next(iter(streams))
            self.end(oldest)
            log.warning(
                "proxy %s: more than %d streams, ending the oldest; check whether several proxies use this name",
                node_id,
                self._per_proxy,
            )
            oldest.end("RESOURCE_EXHAUSTED", f"{node_id}: the proxy opened {self._per_proxy} newer streams")

    def end(self, stream: Endable) -> None:
        """Stop counting a stream. Idempotent."""
        self._settle(stream)
        node_id = self._nodes.pop(stream, None)
        if node_id is not None:
            del self._admitted[node_id][stream]
            if not self._admitted[node_id]:
                del self._admitted[node_id]

    def _settle(self, stream: Endable) -> None:
        """Stop counting a stream for its address."""
        address = self._addresses.pop(stream, None)
        if address is not None:
            self._unadmitted[address] -= 1
            if not self._unadmitted[address]:
                del self._unadmitted[address]


def too_many(address: str) -> str:
    """Return the message to a client whose address has reached its limit."""
    return f"{address}: too many streams from this address wait for admission; retry later"
