"""What the parts of the message filter share: core, journal, configuration, clock and network."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from raftstore.consensus.core import Core
from raftstore.consensus.filters.messages import Message
from raftstore.consensus.journal import Journal
from raftstore.consensus.raft_config import RaftConfig

NEVER = float("-inf")


@dataclass(slots=True)
class Context:
    """send(peer, message): sends a message without changing it.

    epoch: a number that no earlier process of this node used; see read_index.py.

    snapshot_needed(peer): the leader's log no longer contains what `peer` needs;
    called with each heartbeat until it has caught up.
    counts: how often each rule was applied; for metrics and tests.
    """

    core: Core
    journal: Journal
    config: RaftConfig
    clock: Callable[[], float]
    send: Callable[[str, Message], None]
    snapshot_needed: Callable[[str], None]
    epoch: int
    counts: Counter[str] = field(default_factory=Counter)
