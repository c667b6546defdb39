"""The replica of a simulated machine: the production code (raftstore/replica/core.py) with a simulated driver.

Only its environment is simulated: time (driver.py), connections, the disk, and the small files beside the log. The
subclasses here report to the checkers what the replica does, without changing it.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from typing import Any, Protocol

from chaos.sim.world.context import World
from chaos.sim.world.coverage import Reached
from chaos.sim.world.disk import SimDisk
from chaos.sim.world.driver import TimerOrder, VirtualDriver
from chaos.sim.world.machine import SimMachine
from raftstore.consensus.core_start import SnapshotMeta
from raftstore.consensus.engine import LEADER
from raftstore.consensus.leader_steps import LeaderSteps
from raftstore.consensus.node import Node
from raftstore.consensus.raft_config import RaftConfig
from raftstore.driver.interface import Address
from raftstore.log.group_commit import GroupCommit
from raftstore.log.wal import Wal
from raftstore.net.sockets import host_port
from raftstore.replica.core import ReplicaCore
from raftstore.replica.snapshots.compaction import Compactor
from raftstore.replica.snapshots.receiving import Receiver
from raftstore.replica.snapshots.sending import Sender
from raftstore.requests.reads_and_writes import Requests
from raftstore.settings import StoreConfig
from raftstore.state.feed import Feed
from raftstore.state.machine import Applied
from raftstore.state.records import State
from raftstore.state.storage import Storage

# Few, so that slow watchers get `compacted`, and resumed ones sometimes do.
FEED_COMMITS = 40
# A seed that leads to every host.
DNS_NAME = "cluster.sim:5683"


class Platform(Protocol):
    """What a replica needs from its machine (host.py)."""

    id: str
    world: World
    build: Build
    driver: VirtualDriver
    disk: SimDisk
    peers: dict[str, set[str]]
    checkpoints: dict[str, tuple[int, int, int]]
    outdated: bool
    addresses: dict[str, str]
    recovering: bool

    def count(self, situation: Reached) -> None: ...
    def failed(self, error: BaseException) -> None: ...
    def role_changed(self) -> None: ...
    def readmitted(self) -> None: ...


class ObservedWal(Wal):
    """The production log, with callbacks for written entries and truncation."""

    on_add: Callable[[int, int, int, bytes], None]
    on_truncate: Callable[[], None]

    def add(self, command: bytes, idx: int, term: int) -> None:
        before = self[-1][2] if len(self) else -1
        super().add(command, idx, term)
        self.on_add(idx, term, before, command)

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        if 0 < entryFrom < len(self):
            self.on_truncate()
        super().deleteEntriesFrom(entryFrom)


class SmallChunks(Sender):
    """Small chunks, so that the small snapshots of the simulation are sent in several."""

    chunk_bytes = 500
    window_bytes = 2_000


class SmallWrites(Compactor):
    """Small writes, so that snapshots are written in several parts."""

    write_bytes = 300


class ObservedCore(ReplicaCore):
    """One process of a replica."""

    feed_commits_max = FEED_COMMITS

    def __init__(self, host: Platform, config: StoreConfig, storage: Storage) -> None:
        build = host.build
        self.node_type, self.feed_type, self.requests_type = build.node, build.feed, build.requests
        self.compactor_type, self.steps_type = build.compactor, build.steps
        self.sender_type, self.receiver_type = build.sender, build.receiver
        self.disk_type = build.disk
        self._host = host
        self._snapshot_restored = self._was_leader = False
        super().__init__(config, storage, host.driver, SimLinks(host), host.failed)

    def direct(self) -> Node:
        """The node, for a call that bypasses the replica. The next tick comes soon, and handles its effects."""
        self._ticker.hurry()
        return self.node

    def _make_node(self) -> Node:
        node = super()._make_node()
        drain = node.drain_outbox
        # The core keeps its peers in a set, so the order of its messages is random. Here, it must be deterministic.
        setattr(node, "drain_outbox", lambda: sorted(drain(), key=itemgetter(0)))  # noqa: B010
        return node

    def apply(self, index: int, term: int, command: bytes) -> Applied:
        applied = super().apply(index, term, command)
        self._host.world.observed.applied(
            self.id, index, term, applied, self.node.term, self.machine.state.digest()
        )
        return applied

    def restore(self, state: State) -> None:
        super().restore(state)
        self._snapshot_restored = True

    def _applied(self, index: int) -> None:
        if self._snapshot_restored:
            self._snapshot_restored = False
            votes = self.id in self.node.voters
            self._host.count(Reached.SNAPSHOT_INSTALLED if votes else Reached.SNAPSHOT_INSTALLED_OBSERVER)
            meta = SnapshotMeta(index, self.node.term_at(index) or 0, self.node.voters)
            self._host.world.observed.snapshot_installed(self.id, meta, self.node.term)
            self._host.world.trace(f"{self.id} has installed the snapshot at {index}")
        super()._applied(index)

    def _role_changed(self, role: str, leader: str | None, term: int) -> None:
        super()._role_changed(role, leader, term)
        self._host.world.trace(f"{self.id}: {role} of term {term}, leader {leader}")
        if self._was_leader != (role == LEADER):
            self._was_leader = role == LEADER
            self._host.role_changed()

    def _send_all(self) -> None:
        if not self.wal.hard_state_durable:
            self._host.count(Reached.MESSAGES_WAIT)
        super()._send_all()


class SimLinks:
    """raftstore.driver.interface.Links over the simulated network."""

    def __init__(self, host: Platform) -> None:
        self._host = host
        self._network = host.world.network
        # By peer: a snapshot was offered, and none of its chunks was sent yet.
        self._first_chunk_due: dict[str, bool] = {}
        host.peers = {}

    def set_peers(self, addresses: Mapping[str, Address], seeds: Sequence[Address] = ()) -> None:
        self._host.peers = {
            peer: {host_port(*dialed) for dialed in (address, *seeds)}
            for peer, address in addresses.items()
            if peer != self._host.id
        }

    def connected(self, peer: str) -> bool:
        return self._host.world.connected(self._host.id, peer)

    def backlog_bytes(self, peer: str) -> int:
        return 0

    def flush(self) -> None:
        """Does nothing: values are sent immediately."""

    def send(self, peer: str, value: object) -> bool:
        if not self.connected(peer):
            return False
        host = self._host
        if isinstance(value, tuple) and value[0] in ("checkpoint", "position"):
            self._network.send_ahead(host.id, peer, value)
            return True
        host.disk.crash_point(Reached.LOST_AT_MESSAGE)
        if isinstance(value, dict):
            if value["type"] in ("request_vote", "append_entries", "heartbeat"):
                host.world.observed.announced.add(value["term"])
            self._observe_vote(peer, value)
            self._network.send(host.id, peer, value)
        elif isinstance(value, tuple):
            self._trace(peer, value)
            self._network.send_frame(host.id, peer, value)
        return True

    def _observe_vote(self, peer: str, message: dict[str, Any]) -> None:
        """Record a vote when it is sent. A vote that is lost in a crash before that may be cast differently."""
        if message["type"] in ("request_vote", "response_vote"):
            vote = self._host.id if message["type"] == "request_vote" else peer
            self._host.world.observed.voted(self._host.id, message["term"], vote)

    def _trace(self, peer: str, frame: tuple[Any, ...]) -> None:
        """Trace readmissions and snapshot transfers, and count the latter."""
        me, trace = self._host.id, self._host.world.trace
        match frame:
            case ("readmitted", term):
                trace(f"{me} readmits {peer} in term {term}")
            case ("snapshot", index, size, _):
                self._first_chunk_due[peer] = True
                trace(f"{me} offers {peer} its snapshot at {index}, {size} bytes")
            case ("snapshot_data", _, offset, _, _):
                if offset:
                    self._host.count(Reached.RESUMED if self._first_chunk_due.get(peer) else Reached.CHUNKS)
                self._first_chunk_due[peer] = False


class SimDirectory:
    """The files beside log and snapshots. Like the disk, they survive crashes."""

    def __init__(self, host: Platform) -> None:
        self._host = host

    @property
    def recovering(self) -> bool:
        return self._host.recovering

    @property
    def outdated(self) -> bool:
        return self._host.outdated

    def mark_as_outdated(self) -> None:
        self._host.outdated = True
        self._host.count(Reached.REVERT_DETECTED)
        self._host.world.trace(f"{self._host.id} finds that its disk is outdated")

    def checkpoints(self) -> dict[str, tuple[int, int, int]]:
        return dict(self._host.checkpoints)

    def save_checkpoints(self, checkpoints: Mapping[str, tuple[int, int, int]]) -> None:
        self._host.checkpoints = dict(checkpoints)

    def recovered(self) -> None:
        self._host.readmitted()

    def addresses(self) -> dict[str, str]:
        return dict(self._host.addresses)

    def remember_addresses(self, known: Mapping[str, str]) -> None:
        self._host.addresses = dict(known)


@dataclass(frozen=True, slots=True)
class SimConfig(StoreConfig):
    """times: the intervals and timeouts of Raft."""

    times: RaftConfig = field(default_factory=RaftConfig)

    def raft(self) -> RaftConfig:
        return self.times


def address_of(host_id: str) -> str:
    return f"{host_id}.sim:5683"


@dataclass(frozen=True)
class Build:
    """The classes of which replicas consist: the production ones, or deliberately broken ones (broken_builds.py)."""

    name: str = "real"
    timer_order: TimerOrder = TimerOrder.NEVER
    core: type[ObservedCore] = ObservedCore
    node: type[Node] = Node
    wal: type[ObservedWal] = ObservedWal
    machine: type[SimMachine] = SimMachine
    feed: type[Feed] = Feed
    requests: type[Requests] = Requests
    compactor: type[Compactor] = SmallWrites
    disk: type[GroupCommit] = GroupCommit
    steps: type[LeaderSteps] = LeaderSteps
    sender: type[Sender] = SmallChunks
    receiver: type[Receiver] = Receiver


REAL = Build()
