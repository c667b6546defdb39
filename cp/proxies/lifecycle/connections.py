"""The proxies that are connected to this worker, as the API shows them.

For each stream it counts the resources that the proxy presented when it connected, those sent since, and those
that it rejects. So a user can verify that a reconnect sends nothing again.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import chain, islice
from typing import Any

from mesh.documents.codec import rfc3339
from mesh.kinds.observability.insights import HeldChanges
from xds.protocol.effects import Acked, Effect, Nacked, Send
from xds.protocol.status import TypeStatus
from xds.server.stream import Stream
from xds.server.stream_admission import Peer
from xds.types import CLUSTER, SECRET


def precise(seconds: float) -> str:
    """Return a time as RFC 3339 with microseconds, for measurements; "" for 0."""
    return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="microseconds") if seconds else ""


@dataclass(slots=True, eq=False)
class Connection:
    """One stream. since_ms: Unix milliseconds. resources_sent, removed: totals since it was opened.

    acknowledged_s: Unix seconds of the last ACK, 0 before the first. rejected: number of resources currently rejected.
    applied_steps: see applied_steps.py. is_running: it has acknowledged clusters, which a proxy that starts does after
    its certificate. held: see cp/restore/holds.py.
    """

    stream: Stream
    since_ms: int
    resources_sent: int = 0
    removed: int = 0
    responses: int = 0
    acknowledged_s: float = 0.0
    rejected: int = 0
    applied_steps: tuple[str, ...] = ()
    is_running: bool = False
    held: HeldChanges | None = None

    def document(self) -> dict[str, Any]:
        status, node = self.stream.status, self.stream.node
        rejections = [
            {"type": type_url, "name": name, "version": each.version, "message": each.message}
            for type_url, of_type in sorted(status.types.items())
            for name, each in sorted(of_type.rejections.items())
        ]
        return {
            "proxy": node.id if node else "",
            "connectedSince": rfc3339(self.since_ms),
            "subscribedTypes": len(status.types),
            "resourcesKnown": sum(of_type.presented for of_type in status.types.values()),
            "resourcesSent": self.resources_sent,
            "resourcesRemoved": self.removed,
            "responsesSent": self.responses,
            "responsesAcknowledged": status.acked,
            "lastAcknowledged": precise(self.acknowledged_s),
            "responsesRejected": status.rejected,
            "rejections": rejections,
            "types": {type_url: _counted(of_type) for type_url, of_type in sorted(status.types.items())},
        }


def _counted(status: TypeStatus) -> dict[str, Any]:
    """The counters of one xDS type on one stream. lastError: the last rejection, which may be resolved."""
    document: dict[str, Any] = {
        "responsesSent": status.sent,
        "responsesAcknowledged": status.acked,
        "responsesRejected": status.rejected,
        "acknowledgementMs": round(status.ack_seconds * 1e3, 3),
    }
    return document | ({"lastError": status.last_error} if status.last_error else {})


class Connections:
    """Records every admitted stream of one worker (xds.server.stream.Observer)."""

    def __init__(self) -> None:
        self._open: dict[int, Connection] = {}
        self._by_node: dict[str, list[Connection]] = {}  # the newest last
        self._changed: dict[str, None] = {}
        self._urgent: dict[str, None] = {}
        # Set when something is reported without delay: changed rejections, and the certificate of a running proxy,
        # for which its mesh waits while mTLS is switched on.
        self.urgent = asyncio.Event()

    def __iter__(self) -> Iterator[Connection]:
        return iter(list(self._open.values()))

    def __len__(self) -> int:
        return len(self._open)

    def __contains__(self, connection: object) -> bool:
        """Whether its stream is still open."""
        return isinstance(connection, Connection) and self._open.get(connection.stream.id) is connection

    def of(self, peer: Peer) -> Connection | None:
        """Return the connection of a peer; None unless its stream is admitted and open."""
        return self._open.get(peer.id)

    def take_changed(self, limit: int, *, only_urgent: bool = False) -> list[Connection]:
        """Return the newest stream of each node whose status has changed since the last call, the urgent ones first."""
        others = () if only_urgent else (each for each in self._changed if each not in self._urgent)
        taken = list(islice(chain(self._urgent, others), limit))
        for node_id in taken:
            self._urgent.pop(node_id, None)
            self._changed.pop(node_id, None)
        if not self._urgent:
            self.urgent.clear()
        return [self._by_node[node_id][-1] for node_id in taken]

    def stream_opened(self, stream: Stream) -> None:
        connection = self._open[stream.id] = Connection(stream, int(time.time() * 1000))
        if stream.node is not None:
            self._by_node.setdefault(stream.node.id, []).append(connection)

    def stream_effect(self, stream: Stream, effect: Effect) -> None:
        connection = self._open.get(stream.id)
        if connection is None or stream.node is None:
            return
        if isinstance(effect, Send):
            connection.responses += 1
            connection.resources_sent += len(effect.names)
            connection.removed += len(effect.removed)
        elif isinstance(effect, Acked):
            connection.acknowledged_s = time.time()
            connection.is_running |= effect.type_url == CLUSTER
        if isinstance(effect, Acked | Nacked):
            self._note(stream.node.id, connection)
        if isinstance(effect, Acked) and effect.type_url == SECRET and connection.is_running:
            self.report_soon(stream.node.id)

    def report_soon(self, node_id: str) -> None:
        """Have the status of a connected node reported without waiting for the interval."""
        self._urgent[node_id] = None
        self.urgent.set()

    def _note(self, node_id: str, connection: Connection) -> None:
        """Record that the status of a stream has changed."""
        self._changed[node_id] = None
        rejected = sum(len(of_type.rejections) for of_type in connection.stream.status.types.values())
        if rejected != connection.rejected:
            connection.rejected = rejected
            self.report_soon(node_id)

    def stream_closed(self, stream: Stream) -> None:
        connection = self._open.pop(stream.id, None)
        if connection is None or stream.node is None:
            return
        node_id = stream.node.id
        self._by_node[node_id].remove(connection)
        if not self._by_node[node_id]:
            del self._by_node[node_id]
            self._changed.pop(node_id, None)
            self._urgent.pop(node_id, None)
