"""Limit the number of a client's streams: per address before admission, and per proxy after it.

A stream uses memory from its first byte, before its proxy is known. After admission the address no longer counts,
because thousands of proxies may share one. A proxy needs only one stream, but its earlier ones stay open until their
broken connections are detected. The newest stream is the live one, so the oldest are ended first.
"""

import logging
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Protocol

from raftmesh_base.slots import network_of
from xds.config_source import StreamRefused
from xds.limits import STREAMS_PER_PROXY_MAX, UNADMITTED_PER_ADDRESS_MAX

log = logging.getLogger(__name__)


class Endable(Protocol):
    """A stream that the server can end."""

    def end(self, code: str, detail: str) -> None: ...


class Quota:
    """The stream counts and limits for one protocol (ADS, HDS, LRS or statistics) on one server.

    Args:
        per_address: The most streams from one address that may wait for admission.
        per_proxy: The most admitted streams with one node ID.
    """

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
        """Return the number of counted streams, admitted or not."""
        return len(self._addresses) + len(self._nodes)

    @contextmanager
    def counting(self, stream: Endable, address: str) -> Iterator[None]:
        """Count a new stream while the block runs. Raises StreamRefused if its address has reached the limit."""
        if self.full(address):
            detail = f"{address}: too many streams from this address wait for admission; retry later"
            raise StreamRefused("RESOURCE_EXHAUSTED", detail)
        self.begin(stream, address)
        try:
            yield
        finally:
            self.end(stream)

    def full(self, address: str) -> bool:
        """Return whether an address has reached its limit of unadmitted streams. An unknown address ("") never has."""
        return bool(address) and self._unadmitted[network_of(address)] >= self._per_address

    def begin(self, stream: Endable, address: str) -> None:
        """Count a new stream against its client's address, because its proxy is not known yet."""
        self._addresses[stream] = network = network_of(address)
        self._unadmitted[network] += 1

    def admit(self, stream: Endable, node_id: str) -> None:
        """Count a stream against its proxy instead of its address. End the proxy's oldest if it has too many."""
        self._settle(stream)
        self._nodes[stream] = node_id
        streams = self._admitted.setdefault(node_id, {})
        streams[stream] = None
        if len(streams) > self._per_proxy:
            oldest = next(iter(streams))
            self.end(oldest)
            log.warning(
                "proxy %s: more than %d streams, closing the oldest; check whether several proxies use this name",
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
