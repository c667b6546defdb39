"""Track the xDS streams that are open at this worker, for the API and for status reports.

For each stream, this counts the resources that the proxy already had when it connected, those sent since, and those
that it rejects. So a user can verify that nothing is sent again after a reconnect.
"""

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
    """Format Unix seconds as RFC 3339 with microseconds, for measurements. Return "" for 0."""
    return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="microseconds") if seconds else ""


@dataclass(slots=True, eq=False)
class Connection:
    """One open xDS stream, with its counters.

    Attributes:
        since_ms: The time at which the stream opened, in Unix milliseconds.
        resources_sent: The number of resources sent on this stream.
        removed: The number of resource removals sent on this stream.
        responses: The number of responses sent on this stream.
        acknowledged_s: The time of the last ACK, in Unix seconds; 0 before the first.
        rejected: The number of resources that the proxy currently rejects.
        applied_steps: The tokens of the rollout steps that the proxy has applied (applied_steps.py).
        is_running: Whether the proxy has acknowledged clusters. A starting proxy does so after it has its certificate.
        held: The changes that are withheld from the proxy after a restore, if any (cp/restore/holds.py).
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
        """Return the stream's counters and rejected resources as the API shows them."""
        status, node = self.stream.status, self.stream.node
        rejections = [
            {"type": type_url, "name": name, "version": rejection.version, "message": rejection.message}
            for type_url, of_type in sorted(status.types.items())
            for name, rejection in sorted(of_type.rejections.items())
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
    """Return the counters of one xDS type for the API, with the last NACK's message even if that is resolved."""
    document: dict[str, Any] = {
        "responsesSent": status.sent,
        "responsesAcknowledged": status.acked,
        "responsesRejected": status.rejected,
        "acknowledgementMs": round(status.ack_seconds * 1e3, 3),
    }
    return document | ({"lastError": status.last_error} if status.last_error else {})


class Connections:
    """The admitted xDS streams of one worker. It implements xds.server.stream.Observer.

    Attributes:
        urgent: Set while a status must be reported without delay. That is so when a proxy's rejections change, when it
            applies a rollout step, and when a running proxy accepts a certificate, for which its mesh waits while mTLS
            is being switched on.
    """

    def __init__(self) -> None:
        self._open: dict[int, Connection] = {}
        self._by_node: dict[str, list[Connection]] = {}  # the newest last
        self._changed: dict[str, None] = {}
        self._urgent: dict[str, None] = {}
        self.urgent = asyncio.Event()

    def __iter__(self) -> Iterator[Connection]:
        return iter(list(self._open.values()))

    def __len__(self) -> int:
        return len(self._open)

    def __contains__(self, connection: object) -> bool:
        """Return whether a connection's stream is still open."""
        return isinstance(connection, Connection) and self._open.get(connection.stream.id) is connection

    def of(self, peer: Peer) -> Connection | None:
        """Return the connection of a peer; None unless its stream is admitted and open."""
        return self._open.get(peer.id)

    def streams_of(self, node_id: str) -> list[Stream]:
        """Return the open streams of a proxy. It has several while it replaces its Envoy."""
        return [connection.stream for connection in self._by_node.get(node_id, ())]

    def take_changed(self, limit: int, *, only_urgent: bool = False) -> list[Connection]:
        """Return the newest stream of up to `limit` proxies whose status has changed, and clear their change marks.

        Proxies whose report is urgent come first.
        """
        others = () if only_urgent else (changed for changed in self._changed if changed not in self._urgent)
        taken = list(islice(chain(self._urgent, others), limit))
        for node_id in taken:
            self._urgent.pop(node_id, None)
            self._changed.pop(node_id, None)
        if not self._urgent:
            self.urgent.clear()
        return [self._newest(node_id) for node_id in taken]

    def _newest(self, node_id: str) -> Connection:
        """Return a proxy's newest stream. A replaced Envoy may have reconnected after the serving one."""
        connections = self._by_node[node_id]
        if len(connections) > 1:
            connections = [
                found for found in connections if not found.stream.session.is_replaced()
            ] or connections
        return connections[-1]

    def stream_opened(self, stream: Stream) -> None:
        connection = self._open[stream.id] = Connection(stream, int(time.time() * 1000))
        self._by_node.setdefault(stream.node_id, []).append(connection)

    def stream_effect(self, stream: Stream, effect: Effect) -> None:
        connection = self._open.get(stream.id)
        if connection is None:
            return
        if isinstance(effect, Send):
            connection.responses += 1
            connection.resources_sent += len(effect.names)
            connection.removed += len(effect.removed)
        elif isinstance(effect, Acked):
            connection.acknowledged_s = time.time()
            connection.is_running |= effect.type_url == CLUSTER
        if not isinstance(effect, Send):
            self._changed[stream.node_id] = None
            # Only a NACK adds rejections.
            if connection.rejected or isinstance(effect, Nacked):
                self._count_rejections(stream.node_id, connection)
        if isinstance(effect, Acked) and effect.type_url == SECRET and connection.is_running:
            self.report_soon(stream.node_id)

    def report_soon(self, node_id: str) -> None:
        """Mark a connected proxy's status as urgent, so that it is reported before the next periodic flush."""
        self._urgent[node_id] = None
        self.urgent.set()

    def _count_rejections(self, node_id: str, connection: Connection) -> None:
        """Mark a proxy's status as urgent if its number of rejected resources has changed."""
        rejected = sum(len(of_type.rejections) for of_type in connection.stream.status.types.values())
        if rejected != connection.rejected:
            connection.rejected = rejected
            self.report_soon(node_id)

    def stream_closed(self, stream: Stream) -> None:
        connection = self._open.pop(stream.id, None)
        if connection is None:
            return
        node_id = stream.node_id
        self._by_node[node_id].remove(connection)
        if not self._by_node[node_id]:
            del self._by_node[node_id]
            self._changed.pop(node_id, None)
            self._urgent.pop(node_id, None)
