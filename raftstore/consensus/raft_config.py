"""The timeouts and sizes that Raft uses, validated when they are created."""

from __future__ import annotations

from dataclasses import dataclass

from raftstore.limits import KIB, MIB

IDLE_HEARTBEAT_S = 0.1


@dataclass(frozen=True, slots=True)
class RaftConfig:
    """Times in seconds. The defaults suit a data centre; a WAN needs about ten times as much.

    election_timeout_min_s, election_timeout_max_s: a follower starts an election when it has not heard
        from a leader for a random time between the two. For the minimum, it also ignores vote
        requests of others (leader stickiness). A leader without a quorum steps down after the
        maximum; earlier, and a stalled event loop would cause an election.
    heartbeat_s: the interval of retries, and at least that of an idle leader's messages (idle_heartbeat_s). At
        least three must fit into the minimum, so that one lost message does not cause an election.
    append_batch_bytes: the size of the entries in one message (a larger entry is sent
        on its own).
    apply_batch, apply_batch_bytes: the number and size of entries applied in one tick (at least one entry),
        so that a long backlog does not block the event loop.
    read_timeout_s: how long a linearizable read may wait until a quorum has confirmed the leader.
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

    def __post_init__(self) -> None:
        _require(self.heartbeat_s > 0, "heartbeat_s", self.heartbeat_s, "must be greater than 0")
        _require(
            self.election_timeout_min_s >= 3 * self.heartbeat_s,
            "election_timeout_min_s",
            self.election_timeout_min_s,
            f"must be at least three heartbeats ({3 * self.heartbeat_s:g} s)",
        )
        _require(
            self.election_timeout_max_s >= 1.5 * self.election_timeout_min_s,
            "election_timeout_max_s",
            self.election_timeout_max_s,
            f"must be at least 1.5 times the minimum ({1.5 * self.election_timeout_min_s:g} s), "
            "or candidates compete with each other",
        )
        _require(
            self.append_batch_bytes >= 4 * KIB, "append_batch_bytes", self.append_batch_bytes, "is too small"
        )
        for name in ("apply_batch", "apply_batch_bytes"):
            _require(getattr(self, name) >= 1, name, getattr(self, name), "must be at least 1")
        _require(self.read_timeout_s > 0, "read_timeout_s", self.read_timeout_s, "must be greater than 0")


def _require(holds: bool, field: str, value: float, why: str) -> None:
    if not holds:
        raise ValueError(f"RaftConfig.{field} = {value:g}: {why}")
