"""The context that all Raft message filters share: core, journal, configuration, clock and network."""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from raftstore.consensus.core import Core
from raftstore.consensus.filters.messages import Message
from raftstore.consensus.raft_config import RaftConfig
from raftstore.log.wal import Wal

NEVER = float("-inf")


@dataclass(slots=True)
class Context:
    """The Raft state and callbacks that the append, election and read filters share.

    Attributes:
        send: Sends a message to a peer, unfiltered.
        snapshot_needed: Is called with each heartbeat to a peer whose next entry is compacted.
        epoch: A number that no earlier process of this node has used (read_index.py).
        counts: How often each rule was applied, for metrics and tests.
    """

    core: Core
    journal: Wal
    config: RaftConfig
    clock: Callable[[], float]
    send: Callable[[str, Message], None]
    snapshot_needed: Callable[[str], None]
    epoch: int
    counts: Counter[str] = field(default_factory=Counter)
