"""One simulated machine: its disk survives crashes, its process does not."""

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

from chaos.sim.world.context import World
from chaos.sim.world.coverage import Reached
from chaos.sim.world.disk import PowerLost, SimDisk
from chaos.sim.world.driver import VirtualDriver
from chaos.sim.world.invariants import NodeCrashed, Violation
from chaos.sim.world.machine import CLUSTER_ID, SimMachine
from chaos.sim.world.replica import (
    DNS_NAME,
    Build,
    ObservedCore,
    ObservedWal,
    SimConfig,
    SimDirectory,
    address_of,
)
from raftstore.consensus.core_start import SnapshotMeta
from raftstore.consensus.node import Node
from raftstore.driver.interface import Lane
from raftstore.driver.procedures import Steps
from raftstore.errors import DiskFull, StoreError
from raftstore.log.format import SECTOR_BYTES
from raftstore.log.recovery import segment_names
from raftstore.net.frames import FrameError
from raftstore.state.membership_record import Refused
from raftstore.state.snapshot import load, load_latest, snapshot_name, snapshot_names
from raftstore.state.storage import Storage

# Small, so that a schedule of a few seconds fills several segments and releases some.
SEGMENT_BYTES = 5_000


@dataclass
class DiskSpeed:
    """The duration of a sync, in seconds."""

    min_s: float = 0.0005
    max_s: float = 0.004


@dataclass(frozen=True)
class DiskCopy:
    """The earlier state of a host's log, and of the files beside it."""

    disk: SimDisk
    last_index: int
    addresses: dict[str, str]
    checkpoints: dict[str, tuple[int, int, int]]


@dataclass
class Host:
    """start(), kill() and power_cut() can be called repeatedly; `disk`, `recovering` and `addresses` are kept.

    voters: the initial voters. addresses: the addresses of other replicas that it knows. rng, disk_rng: random
    values of the process and of the disk. on_role: called when it becomes leader or steps down. on_power_lost:
    called after a power cut during an operation. recovering: its log was set aside, and it does not take part in
    Raft until the others have readmitted it (raftstore/membership/readmission.py).
    """

    id: str
    world: World
    voters: tuple[str, ...]
    addresses: dict[str, str]
    build: Build
    rng: random.Random
    disk_rng: random.Random
    on_role: Callable[[Host], object]
    on_power_lost: Callable[[Host], object]
    speed: DiskSpeed = field(default_factory=DiskSpeed)
    up: bool = False
    recovering: bool = False
    # A bit on its disk was flipped; the next start must detect that.
    corrupt: bool = False
    # The last log entry that was on disk when the process ended.
    durable_index_at_stop: int = 0
    # The voters that it knew when the process ended.
    voters_at_stop: tuple[str, ...] = ()
    # Its term when the process ended, which may not have been on disk.
    term_at_stop: int = 0
    # Commands of operators to change the members that this process has not answered yet.
    changes_asked: int = 0
    # The highest term of the cluster when its log was set aside.
    set_aside_term: int = 0
    # The hosts to which it wants to be connected, with the addresses that it dials for each.
    peers: dict[str, set[str]] = field(default_factory=dict)
    seeds: list[str] = field(default_factory=list)
    checkpoints: dict[str, tuple[int, int, int]] = field(default_factory=dict)
    copy: DiskCopy | None = None
    # Its disk was reverted, and it has not been readmitted since. Once it knows that, it is `outdated`.
    reverted: bool = False
    outdated: bool = False
    _failure: BaseException | None = None

    def __post_init__(self) -> None:
        self.disk = SimDisk(self.world.reached)
        self.address = address_of(self.id)

    def start(self) -> None:
        """Raises Corrupt; PowerLost if a crash is due while it starts (see may_lose_power)."""
        opened = self.build.wal.open(
            self.disk, cluster_id=CLUSTER_ID, node_id=self.id, segment_bytes=SEGMENT_BYTES
        )
        assert isinstance(opened, ObservedWal)
        self.wal = opened
        self.wal.on_add = self.world.observed.entry_written
        self.wal.on_truncate = lambda: self.count(Reached.TAIL_TRUNCATED)
        if self.voters_at_stop == (self.id,):
            for term in range(self.wal.getCurrentTerm() + 1, self.term_at_stop + 1):
                self.world.observed.term_lost(term)
        if self.wal.torn:
            self.count(Reached.TORN_TAIL)
        found, meta = load_latest(self.disk, cluster_id=CLUSTER_ID), None
        self.machine: SimMachine = self.build.machine(*([found.state] if found else []))
        if found is not None:
            meta = SnapshotMeta(found.header.index, found.header.term, found.header.voters)
        self._failure = None
        self.driver = VirtualDriver(
            lambda: self.world.now, self.rng, self._work_duration_s, lambda: self.world.timer_order
        )
        storage = Storage(CLUSTER_ID, SimDirectory(self), self.disk, self.wal, self.machine, meta)
        self.core: ObservedCore = self.build.core(self, self._settings(), storage)
        self.up, self.corrupt = True, False
        self.core.start()

    def _settings(self) -> SimConfig:
        return SimConfig(
            node_id=self.id,
            data_dir="a simulated disk",
            tls_dir="simulated",
            peers={voter: address_of(voter) for voter in self.voters} | {self.id: self.address},
            seeds=self.seeds,
            join=self.id not in self.voters,
            times=self.world.config,
        )

    @property
    def node(self) -> Node:
        return self.core.node

    @property
    def has_forgotten(self) -> bool:
        """Whether its disk may lack votes or acknowledgements that it has given."""
        return self.recovering or self.reverted or self.outdated

    def dials(self, other: Host) -> bool:
        """Return whether it tries an address at which the other host is now."""
        return not self.peers.get(other.id, set()).isdisjoint((other.address, DNS_NAME))

    def role_changed(self) -> None:
        self.on_role(self)

    def replicates_to(self) -> list[str]:
        """The voters and observers, without spare hosts and removed replicas."""
        return sorted({*self.node.voters, *self.core.addresses.known})

    def count(self, situation: Reached) -> None:
        self.world.reached[situation] += 1

    def has_durable_entry(self, index: int, term: int | None) -> bool:
        """Whether the entry at `index`, or a snapshot that contains it, would survive a power cut."""
        names = snapshot_names(self.disk)
        if names and int(names[-1].split(".")[0]) >= index:
            return True
        if not self.up:
            return self.durable_index_at_stop >= index
        return self.wal.durable_index >= index and self.node.term_at(index) in (None, term)

    # --- running -------------------------------------------------------------------------

    @contextmanager
    def may_lose_power(self) -> Iterator[None]:
        """The context of all code of this machine, in which its power can be cut at each operation (disk.py)."""
        try:
            yield
        except PowerLost:
            self.world.reached[Reached.LOST_AT_START] += not self.up
            self.power_cut(torn=True)
            self.on_power_lost(self)

    def event(self, handle: Callable[[], object]) -> None:
        """Handle the request of a client or operator. Raises what `handle` raises."""
        with self.may_lose_power():
            self.driver.event(handle)

    def receive(self, peer: str, value: dict[str, Any] | tuple[Any, ...]) -> str:
        """Handle a message or frame. Returns why the connection must be closed, or ""."""
        try:
            self.driver.event(lambda: self.core.frame(peer, value))
        except FrameError as error:
            return str(error)
        finally:
            self.raise_failure()
        return ""

    def tick(self) -> None:
        """Run all callbacks that are due."""
        self.driver.step()
        self.raise_failure()

    def failed(self, error: BaseException) -> None:
        """Called when the replica stops because of an unexpected error. Keeps the first one."""
        self._failure = self._failure or error

    def raise_failure(self) -> None:
        """Raise a Violation if the replica has stopped with an error, or if a checker has reported one."""
        if isinstance(self._failure, Violation):
            raise self._failure
        if self._failure is not None:
            raise NodeCrashed(f"{type(self._failure).__name__}: {self._failure}") from self._failure

    def run_operator_command(self, op: str, host_id: str, steps: Steps[Any]) -> None:
        """Run an operator's command `op` that concerns `host_id`. A membership change continues after the answer."""

        self.changes_asked += op != "transfer"

        def done(result: object) -> None:
            self.changes_asked -= op != "transfer"
            self.world.trace(f"{op} {host_id} through {self.id}: {result or 'done'}")
            if isinstance(result, Refused):
                self.count(Reached.CHANGE_REFUSED)
            elif op in ("join", "transfer") and not isinstance(result, StoreError):
                self.count(Reached.JOINED if op == "join" else Reached.OPERATOR_TRANSFERRED)

        self.event(lambda: self.core.procedures.start(steps, done))

    def _work_duration_s(self, lane: Lane) -> float:
        if lane is Lane.CHECKPOINTS:
            return self.speed.max_s
        return self.disk_rng.uniform(self.speed.min_s, self.speed.max_s)

    @property
    def pending_write(self) -> bytes:
        """The bytes that are being written to the log, and are not synced yet."""
        batch = self.core.disk.under_way
        return b"" if batch is None else batch.data

    def fill_disk(self, free_bytes: int) -> None:
        self.world.trace(f"{self.id} has {free_bytes} bytes of disk left")
        self.disk.capacity = self.disk.used() + free_bytes

    def free_disk(self) -> None:
        if self.disk.capacity is not None:
            self.world.trace(f"{self.id} has disk space again")
        self.disk.capacity = None

    def readmitted(self) -> None:
        """Called when it has recorded its vote for the present leader, and takes part in Raft again."""
        self.disk.crash_point(Reached.LOST_AT_DIRECTORY)  # the file with this state is replaced
        term, leader = self.wal.getCurrentTerm(), self.wal.getVotedForNodeId() or ""
        # A reverted disk may have its vote for a candidate that lost.
        if self.outdated:
            leader = self.world.observed.leaders.get(term, leader)
        self.recovering = self.reverted = self.outdated = False
        self.world.observed.voted_for_leader(self.id, term, leader)
        self.count(Reached.READMITTED_LATER if term > self.set_aside_term else Reached.READMITTED)
        self.world.trace(f"{self.id} is readmitted by {leader} in term {term}")

    # --- crashes -------------------------------------------------------------------------

    def kill(self) -> None:
        """As kill -9: data in the page cache is kept; a write in progress may be torn."""
        self._tear()
        self._end()

    def power_cut(self, *, torn: bool = True) -> None:
        """Unsynced data is lost. torn: a part of it, up to any byte, may be on the disk."""
        if torn:
            self._tear()
        self.disk.power_cut(self.disk_rng if torn else None)
        self._end()

    def _end(self) -> None:
        if self.up:
            self.durable_index_at_stop, self.voters_at_stop = self.wal.durable_index, self.node.voters
            self.term_at_stop, self.changes_asked = self.node.term, 0
            if not self.wal.hard_state_durable and self.wal.getVotedForNodeId() is not None:
                self.count(Reached.VOTE_LOST)
            self.core.procedures.close()
        self.disk.cancel_crash()
        self.up = False

    def _tear(self) -> None:
        """Apply a random part of the write in progress. A file can grow by any number of bytes, but a reused segment
        changes by whole sectors, as with real disks and page caches: recovery relies on that, because zeros within
        a sector could be a client's data."""
        sync = self.core.disk.under_way
        if sync is None or self.disk_rng.random() < 0.5 or sync.segment not in self.disk.list():
            return
        self.disk.cancel_crash()
        count, size = self.disk_rng.randint(0, 400), self.disk.size(sync.segment)
        with suppress(OSError):  # a full disk stores what fits
            if size == sync.offset:
                self.disk.append(sync.segment, sync.data[:count])
                return
            count += -(sync.offset + count) % SECTOR_BYTES
            if size >= sync.offset + count:
                self.disk.write_at(sync.segment, sync.offset, sync.data[:count])

    # --- corruption ----------------------------------------------------------------------

    def flip_bit(self, bit: int) -> str:
        """Flip one bit of the data that the next start reads. Returns its position."""
        names = segment_names(self.disk) + snapshot_names(self.disk)[-1:]
        sizes = {name: len(self.disk.read(name)) for name in names}
        at = bit % (8 * sum(sizes.values()))
        for name, size in sizes.items():
            if at < 8 * size:
                self.disk.flip(name, at // 8, at % 8)
                self.corrupt = True
                return f"bit {at} of {name}"
            at -= 8 * size
        raise AssertionError("the bit lies within the files")

    def set_aside(self) -> None:
        """Continue with an empty disk, as with --recover-from-peers."""
        capacity, self.disk = self.disk.capacity, SimDisk(self.world.reached)
        self.disk.capacity = capacity
        self.corrupt, self.recovering = False, True
        self.reverted = self.outdated = False
        self.set_aside_term = self.world.observed.term
        self.count(Reached.SET_ASIDE)

    def copy_disk(self) -> None:
        """Keep a copy of the disk of a running, intact replica."""
        if self.up and not self.has_forgotten:
            image = self.disk.image()
            self.copy = DiskCopy(image, self.wal.last_index, dict(self.addresses), dict(self.checkpoints))

    def revert_disk(self) -> None:
        """Replace the disk of a stopped host by its copy."""
        assert self.copy is not None
        self.disk = self.copy.disk.image()
        self.addresses = dict(self.copy.addresses)
        self.checkpoints = dict(self.copy.checkpoints)
        self.reverted = self.copy.last_index < self.durable_index_at_stop or self.reverted
        self.outdated = False

    # --- snapshots -----------------------------------------------------------------------

    def begin_snapshot(self, keep_entries: int) -> None:
        """Start a snapshot in the background, then compact the log except for `keep_entries`. Verifies the file."""
        self.core.compactor.keep_entries = keep_entries
        before = self.core.compactor.index

        def made(result: int | StoreError) -> None:
            if isinstance(result, DiskFull):
                self.count(Reached.SNAPSHOT_FULL)
                self.world.trace(f"{self.id} aborts a snapshot: {result}")
            elif isinstance(result, StoreError):
                self.failed(result)
            elif result > before:
                superseded = self.core.compactor.index > result
                self.count(Reached.SNAPSHOT_SUPERSEDED if superseded else Reached.SNAPSHOT_MADE)
                if snapshot_name(result) in self.disk.list():
                    load(self.disk, snapshot_name(result))

        self.event(lambda: self.core.procedures.start(self.core.compactor.take(), made))


class Hosts(dict[str, Host]):
    """The hosts of a cluster, by id."""

    def running(self) -> list[Host]:
        return [host for host in self.values() if host.up]

    def leaders(self) -> list[str]:
        return [host.id for host in self.values() if host.up and host.node.is_leader]

    def reaches(self, one: str, other: str) -> bool:
        """Whether two running hosts can exchange messages in both directions now."""
        cut = self[one].world.network.cut
        return self[other].up and (one, other) not in cut and (other, one) not in cut
