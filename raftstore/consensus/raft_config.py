"""The timeouts and sizes that Raft uses."""

from dataclasses import dataclass

from raftstore.limits import KIB, MIB

IDLE_HEARTBEAT_S = 0.1


@dataclass(frozen=True, slots=True)
class RaftConfig:
    """Raft's timeouts, in seconds, and batch sizes. The default times suit a data centre; a WAN needs about tenfold.

    Attributes:
        election_timeout_min_s: The lower bound of the random election timeout. For this long after hearing a leader, a
            follower also ignores vote requests (leader stickiness).
        election_timeout_max_s: The upper bound, after which a leader without a quorum also steps down. If it did so
            earlier, a stalled event loop would cause an election. It is at least 1.5 times the lower one, or
            candidates compete with each other.
        heartbeat_s: The retry interval, and the lower bound of `idle_heartbeat_s`. Three must fit into the minimum
            election timeout, so that one lost message causes no election.
        append_batch_bytes: The total size of the entries in one message. A larger entry is sent alone.
        apply_batch: The most entries applied per tick, so that a backlog does not block the event loop.
        apply_batch_bytes: The limit on their total size. At least one entry is applied.
        read_timeout_s: How long a linearizable read waits for a quorum to confirm the leader.
    """

    election_timeout_min_s: float = 0.3
    election_timeout_max_s: float = 0.6
    heartbeat_s: float = 0.05
    append_batch_bytes: int = 1 * MIB
    apply_batch: int = 1_000
    apply_batch_bytes: int = 256 * KIB
    read_timeout_s: float = 2.0

    @property
    def idle_heartbeat_s(self) -> float:
        """The interval of an idle leader's messages: IDLE_HEARTBEAT_S if five fit into the minimum timeout."""
        fits = self.election_timeout_min_s >= 5 * IDLE_HEARTBEAT_S
        return max(self.heartbeat_s, IDLE_HEARTBEAT_S if fits else 0.0)
