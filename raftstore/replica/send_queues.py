"""Queues of outgoing Raft messages, one per peer, encoded only when the network can take them.

A follower that was down may need hundreds of megabytes, and the core creates several messages
at once. Waiting messages only refer to the log, which costs next to nothing;
they are encoded when the peer has read the earlier ones. So a slow peer neither fills
the memory nor blocks the event loop.

Acknowledgements that the leader knows are not repeated at once. A leader notifies its followers of each commit, and
each would answer with the acknowledgement that caused it: with one write at a time, that is a third of all
messages. Leaving out a message is safe, because a network may lose any message; and because it is
repeated after half a heartbeat, no replica seems dead, and a lost message is replaced.
"""

from collections import deque
from collections.abc import Callable

from raftstore import limits
from raftstore.consensus.filters.messages import Message
from raftstore.driver.interface import Links


class Outbound:
    """Queues outgoing Raft messages per peer, with flow control, and drops repeated acknowledgements.

    Args:
        quiet_s: For how many seconds an identical acknowledgement is not sent again.
    """

    def __init__(self, links: Links, quiet_s: float, clock: Callable[[], float]) -> None:
        self._links = links
        self._quiet_s = quiet_s
        self._clock = clock
        self._queues: dict[str, deque[Message]] = {}
        self._claims: dict[str, tuple[tuple[int, int], float]] = {}  # term and next index, and when

    def put(self, peer: str, message: Message) -> None:
        if message["type"] == "next_node_idx" and self._is_known(peer, message):
            return
        self._queues.setdefault(peer, deque()).append(message)

    def drop(self, peer: str) -> None:
        """Discard the messages for a disconnected peer. Raft sends them again when it reconnects."""
        self._queues.pop(peer, None)
        self._claims.pop(peer, None)

    def _is_known(self, peer: str, reply: Message) -> bool:
        """Whether `peer` has just been sent the same acknowledgement."""
        if not reply["success"]:
            self._claims.pop(peer, None)
            return False
        claim, now = (reply["term"], reply["next_node_idx"]), self._clock()
        before, at = self._claims.get(peer, (None, now))
        if before == claim and now - at < self._quiet_s:
            return True
        self._claims[peer] = claim, now
        return False

    @property
    def is_backed_up(self) -> bool:
        """Whether messages wait for a later pump()."""
        return any(self._queues.values())

    def waiting(self, peer: str) -> int:
        return len(self._queues.get(peer, ()))

    def pump(self) -> None:
        """Send as much to each peer as fits into its window."""
        for peer, queue in self._queues.items():
            if not queue:
                continue
            room = limits.PEER_WINDOW_BYTES - self._links.backlog_bytes(peer)
            while queue and room > 0:
                message = queue.popleft()
                room -= _weight(message)
                if not self._links.send(peer, message):
                    queue.clear()


def _weight(message: Message) -> int:
    return 100 + sum(len(entry[0]) for entry in message.get("entries", ()))
