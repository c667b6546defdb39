"""pysyncobj 0.3.17, and the places where we override it for core.py.

pysyncobj supplies roles, elections, next and match indexes, batching and the commit rule.
Journal, transport, clock, codec and apply are ours. This is the only
module that imports it. The version is pinned exactly, because we use private names.
tests/unit/raftstore/consensus/test_engine.py lists each of them with the line that makes it necessary, and fails
with a readable message when one has changed.

pysyncobj uses the clock of the core that is running (core_clock.py): call Engine and Wire only
within its `Running`.
"""

import _socket
import socket
from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter
from typing import Any, Protocol

import pysyncobj.syncobj as syncobj
from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.node import Node as BasePeerId
from pysyncobj.transport import Transport
from pysyncobj.version import VERSION

from raftstore.consensus import entry_types
from raftstore.consensus.core_clock import now
from raftstore.consensus.entry_types import Change
from raftstore.consensus.raft_config import RaftConfig
from raftstore.limits import BATCH_BYTES_MAX, KIB
from raftstore.log.entries import Entry
from raftstore.log.wal import Wal

# pysyncobj installs a replacement for Windows on all systems, which only raises TypeError.
socket.inet_ntop = _socket.inet_ntop

SUPPORTED_VERSION = "0.3.17"
if VERSION != SUPPORTED_VERSION:
    raise ImportError(
        f"raftstore needs pysyncobj=={SUPPORTED_VERSION}, but {VERSION} is installed: "
        f"run pip install pysyncobj=={SUPPORTED_VERSION}"
    )

type Message = dict[str, Any]

# How many batches of append_batch_bytes a lagging peer is sent before it must acknowledge. With several, it can read
# the next while it writes one. But both ends process them all in one event-loop iteration.
BATCHES_PER_CHUNK = 4

FOLLOWER, CANDIDATE, LEADER = "follower", "candidate", "leader"
_ROLES = (FOLLOWER, CANDIDATE, LEADER)


class PeerId(str, BasePeerId):  # type: ignore[misc]  # pysyncobj has no types
    """A node's id in the type that pysyncobj expects. It is a `str`, because pysyncobj constantly looks peers up
    in dicts: a `str` is compared and hashed in C, and a plain `str` finds the same entry."""

    __init__ = object.__init__
    __hash__ = str.__hash__
    __eq__ = str.__eq__
    __ne__ = str.__ne__
    id = property(str.__str__)


class _Codec:
    """Replaces the module `pickle` inside pysyncobj.syncobj, because unpickling a command can execute code."""

    loads = staticmethod(entry_types.unpack)
    dumps = staticmethod(entry_types.pack)


syncobj.pickle = _Codec
syncobj.createJournal = lambda journal: journal
syncobj.monotonicTime = now


class Wire(Transport):  # type: ignore[misc]  # pysyncobj has no types
    """The engine's transport: passes messages to `send`, and knows which peers are reachable.

    A peer is registered either as a voter or, without a vote, as an observer.
    """

    ready = True

    def __init__(self, send: Callable[[str, Message], None]) -> None:
        super().__init__(None, None, [])
        self._send = send
        self.on_sent: Callable[[PeerId, Message], None] = lambda node, message: None
        self.up: set[str] = set()

    def connected(self, peer: str, *, voter: bool) -> None:
        (self._onNodeConnected if voter else self._onReadonlyNodeConnected)(PeerId(peer))

    def disconnected(self, peer: str, *, voter: bool) -> None:
        (self._onNodeDisconnected if voter else self._onReadonlyNodeDisconnected)(PeerId(peer))

    def deliver(self, peer: str, message: Message) -> None:
        self._onMessageReceived(PeerId(peer), message)

    def send(self, node: PeerId, message: Message) -> bool:
        self._send(node.id, message)
        self.on_sent(node, message)
        return True

    def addNode(self, node: PeerId) -> None:
        if node.id in self.up:
            self._onNodeConnected(node)

    def dropNode(self, node: PeerId) -> None:
        self._onNodeDisconnected(node)


class _NoSockets:
    """Replaces pysyncobj's poller."""

    def poll(self, timeout: float) -> None:
        """Do nothing, because the engine has no sockets to poll."""


class _NoSnapshots:
    """Replaces pysyncobj's serializer, which is called for each absent peer."""

    def cancelTransmisstion(self, node: PeerId) -> None:
        """Do nothing, because snapshots are not sent through pysyncobj."""

    def setTransmissionData(self, data: object) -> bool:
        return False


class Owner(Protocol):
    """The methods of `core.Core` that the pysyncobj subclass calls."""

    node_id: str

    @property
    def last_index(self) -> int: ...

    def may_campaign(self) -> bool: ...

    def election_timeout_s(self) -> float: ...

    def hold_commit(self) -> None: ...

    def set_voters(self, ids: Iterable[str], /) -> None: ...

    def entries_from(self, start: int | None, count: int | None, batch: bool) -> Sequence[Entry]: ...

    def term_at(self, index: int, /) -> int | None: ...

    def sendable(self) -> tuple[int, int]: ...

    def is_behind(self, peer: str, /) -> bool: ...

    def being_removed(self) -> set[str]: ...

    def send_heartbeat(self, peer: str, /) -> None: ...

    def send_nothing_new(self, peer: str, /) -> None: ...


def _named(attribute: str) -> property:
    """Return a read-write alias for an attribute.

    Its getter runs in C, since it is read hundreds of times per entry.
    """
    return property(attrgetter(attribute), lambda self, value: setattr(self, attribute, value))


class Engine(SyncObj):  # type: ignore[misc]  # pysyncobj has no types
    """pysyncobj's state machine with our overrides, and readable names for its attributes."""

    def __init__(
        self, owner: Owner, peers: Iterable[str], config: RaftConfig, journal: Wal, wire: Wire
    ) -> None:
        self._owner = owner
        self._sent: tuple[int, int] = (0, 0)
        self._announces = True
        self.heartbeat_at = 0.0  # leader: the first step after this time sends to all peers
        self._chunk_bytes = BATCHES_PER_CHUNK * config.append_batch_bytes
        self._sending: dict[PeerId, int] = {}  # bytes of entries sent to each peer in the current step
        self._left_out: set[PeerId] = set()  # peers skipped in the current step
        self._chunks: dict[PeerId, int] = {}  # the end of each chunk that a peer has not acknowledged
        super().__init__(
            *(PeerId(owner.node_id), [PeerId(p) for p in peers], _conf(config, journal)),
            nodeClass=PeerId,
            transport=wire,
        )
        self._poller = _NoSockets()
        self._SyncObj__serializer = _NoSnapshots()
        wire.on_sent = self._count

    # --- state ---------------------------------------------------------------------------

    leads = property(SyncObj._isLeader)
    term = property(attrgetter("_SyncObj__raftCurrentTerm"))
    # The raw role, as one value: (state, leader, term).
    fingerprint = property(
        attrgetter("_SyncObj__raftState", "_SyncObj__raftLeader", "_SyncObj__raftCurrentTerm")
    )
    commit_index = _named("_SyncObj__raftCommitIndex")
    applied_index = _named("_SyncObj__raftLastApplied")
    # By peer, maintained while leading.
    next_indexes = property(attrgetter("_SyncObj__raftNextIndex"))
    match_indexes = property(attrgetter("_SyncObj__raftMatchIndex"))
    responded_at = property(attrgetter("_SyncObj__lastResponseTime"))

    @property
    def role(self) -> str:
        return _ROLES[self._SyncObj__raftState]

    @property
    def leader(self) -> str | None:
        node = self._SyncObj__raftLeader
        return None if node is None else str(node)

    @property
    def election_deadline(self) -> float:
        return float(self._SyncObj__raftElectionDeadline)

    @election_deadline.setter
    def election_deadline(self, at: float) -> None:
        self._SyncObj__raftElectionDeadline = at

    # --- commands --------------------------------------------------------------------------

    def has_unsent(self) -> bool:
        """Leader: whether entries or a commit index have not been sent to all peers."""
        return self._sent != self._owner.sendable()

    def step(self, announce: bool) -> None:
        """Run one pysyncobj tick, which starts elections, commits entries and sends messages.

        Args:
            announce: Whether a new commit index is sent even without new entries.
        """
        self._announces = announce
        self.doTick(0)

    def add_voter(self, peer: str) -> None:
        SyncObj._SyncObj__doChangeCluster(self, ("add", peer))
        self.responded_at[PeerId(peer)] = now()

    def remove_voter(self, peer: str) -> None:
        SyncObj._SyncObj__doChangeCluster(self, ("rem", peer))

    def send_soon(self) -> None:
        """Send with the next step, even if there is nothing new."""
        self._sent = (0, 0)

    # --- overrides -----------------------------------------------------------------------

    def _SyncObj__connectedToAnyone(self) -> bool:
        """Run the pre-vote: pysyncobj calls this just before an election."""
        return self._owner.may_campaign()

    def _SyncObj__generateRaftTimeout(self) -> float:
        """Use the node's seeded random generator instead of the global one."""
        return self._owner.election_timeout_s()

    def _SyncObj__setCurrentTerm(self, term: int, vote: str | None) -> None:
        """Store the term and vote, and forget the chunks that were sent in the former term."""
        self._chunks.clear()
        SyncObj._SyncObj__setCurrentTerm(self, term, vote)

    def _SyncObj__applyLogEntries(self) -> bool:
        """Only limit the commit to durable entries. pysyncobj would apply twice if a callback raised."""
        self._owner.hold_commit()
        return False

    def _SyncObj__doChangeCluster(self, request: Sequence[Any], reverse: bool = False) -> bool:
        """Set the whole membership that a change names, not a difference."""
        change = Change.from_wire(request)
        self._owner.set_voters(change.before if reverse else change.after)
        return True

    # pysyncobj's own versions of the next three read or copy entries, which may be on disk.

    def _SyncObj__getCurrentLogIndex(self) -> int:
        return self._owner.last_index

    def _SyncObj__getPrevLogIndexTerm(self, next_index: int) -> tuple[int | None, int | None]:
        term = self._owner.term_at(next_index - 1)
        return (None, None) if term is None else (next_index - 1, term)

    def _SyncObj__getEntries(
        self, start: int | None, count: int | None = None, max_bytes: int | None = None
    ) -> Sequence[Entry]:
        return self._owner.entries_from(start, count, max_bytes is not None)

    def _SyncObj__tryLogCompaction(self) -> None:
        """Disable pysyncobj's log compaction, which raftstore/replica/snapshots/compaction.py replaces."""

    def _SyncObj__sendAppendEntries(self) -> None:
        """Replicate entries with flow control, and send only heartbeats to peers that must not get entries now.

        A peer whose next entry is compacted gets a heartbeat. pysyncobj would busy-loop until the heartbeat period is
        over, sending snapshot requests (its lines 1263, 1312-1335).

        A peer that has not acknowledged its last chunk gets no more entries, and no peer gets more than one chunk:
        pysyncobj continues until its clock says that it took long (1336), but our clock is constant within a step.
        A voter whose removal is not committed gets no entries either (Core.being_removed).
        """
        self._sent, self.heartbeat_at = self._owner.sendable(), now() + self.conf.appendEntriesPeriod
        connected = self._SyncObj__connectedNodes
        behind = {node for node in connected if self._owner.is_behind(node.id)}
        busy = {node for node in self._chunks if self._is_busy(node)}
        busy = busy.union(map(PeerId, self._owner.being_removed())) & connected - behind
        for node in sorted(behind, key=str):
            self._owner.send_heartbeat(node.id)
        for node in sorted(busy, key=str):
            self._owner.send_nothing_new(node.id)
        self._left_out, self._sending = behind | busy, {}
        connected -= self._left_out
        SyncObj._SyncObj__sendAppendEntries(self)
        connected |= self._left_out

    def _count(self, node: PeerId, message: Message) -> None:
        """Count the entry bytes sent to a peer in this step, and stop sending once they fill a chunk.

        The peer is treated as disconnected until the step ends, which stops pysyncobj's loop (its line 1307).
        """
        sent = message.get("entries")
        if not sent:
            return
        self._sending[node] = self._sending.get(node, 0) + sum(len(command) for command, _, _ in sent)
        if self._sending[node] >= self._chunk_bytes and sent[-1][1] < self._sent[0]:
            self._chunks[node] = sent[-1][1]
            self._SyncObj__connectedNodes.discard(node)
            self._left_out.add(node)

    def _is_busy(self, node: PeerId) -> bool:
        """Whether `node` has not acknowledged the last chunk that it was sent."""
        end = self._chunks.get(node, 0)
        return bool(self.match_indexes.get(node, 0) < end < self.next_indexes.get(node, 0))

    def _checkCommandsToApply(self) -> None:
        """Send new entries at once, as one batch. This is the last step of a tick."""
        if not self._isLeader():
            return
        done = [node for node in self._chunks if not self._is_busy(node)]
        for node in done:
            del self._chunks[node]
        if done or (self.has_unsent() if self._announces else self._sent[0] != self._owner.last_index):
            self._SyncObj__sendAppendEntries()


def _conf(config: RaftConfig, journal: Wal) -> SyncObjConf:
    """pysyncobj's settings, with all its own background activity disabled."""
    return SyncObjConf(
        autoTick=False,
        journalFile=journal,
        dynamicMembershipChange=True,
        raftMinTimeout=config.election_timeout_min_s,
        raftMaxTimeout=config.election_timeout_max_s,
        appendEntriesPeriod=config.idle_heartbeat_s,
        leaderFallbackTimeout=config.election_timeout_max_s,
        connectionTimeout=config.election_timeout_max_s * 100,
        # Above the largest entry, because the core would otherwise split entries into pickles (1280-1302).
        appendEntriesBatchSizeBytes=2 * BATCH_BYTES_MAX + KIB,
        pollerType="select",
    )
