"""One replica, sans-io: its parts wired together, and the order in which they work.

    frames from peers ─┐                         ┌─> frames to peers         (Links)
    submit, reads     ─┼─> wake ─> an iteration ─┼─> write + fdatasync       (Driver.run)
    fsync done        ─┤                         ├─> answers to submitters
    tick (timers.py)  ─┘                         └─> feed

Each event only records what is to be done and *wakes* the replica: one iteration is then due in the next iteration of
the event loop, and handles everything that has arrived by then. It forwards waiting writes, proposes those of
the leader, ticks the node, sends its messages and starts the next disk write. So many small events that arrive
together cost one entry, one TLS record and one fdatasync.

asyncio drives it in production (asyncio_replica.py), the simulator on virtual time (chaos/sim).

An unexpected exception ends the replica: a process that restarts from its disk is in a
known state, one that continues after an unexpected exception is not.
"""

import logging
from collections.abc import Callable
from functools import partial
from typing import Any

from raftstore import limits
from raftstore.consensus.leader_steps import LeaderSteps
from raftstore.consensus.node import Node
from raftstore.driver.interface import Driver, Links
from raftstore.driver.procedures import Procedures
from raftstore.log.group_commit import GroupCommit
from raftstore.membership.addresses import Addresses
from raftstore.membership.controller import Membership
from raftstore.membership.positions import Checkpoint, Positions, RevertedOnlyVoter, parse
from raftstore.membership.readmission import Rejoin
from raftstore.net.frames import FrameError, Value
from raftstore.replica import garbage_collection
from raftstore.replica.administration import Admin
from raftstore.replica.full_disks import FullDisks
from raftstore.replica.quorum_log import QuorumLog
from raftstore.replica.send_queues import Outbound
from raftstore.replica.snapshots.compaction import Compactor
from raftstore.replica.snapshots.purging import Purging
from raftstore.replica.snapshots.receiving import Receiver
from raftstore.replica.snapshots.sending import Sender
from raftstore.replica.snapshots.transfer import Transfers
from raftstore.replica.status import StatusReporter
from raftstore.replica.timers import IDLE_TICK_S, Announcer, Ticker
from raftstore.requests.reads_and_writes import Requests
from raftstore.settings import StoreConfig
from raftstore.state.feed import Feed
from raftstore.state.machine import Applied
from raftstore.state.records import State
from raftstore.state.storage import Storage

log = logging.getLogger(__name__)

UPKEEP_S = 0.05  # tasks with intervals of seconds do not run in every tick
STALL_S = 0.08
FEW_TXNS = 8


class ReplicaCore:
    """A complete replica without I/O, which connects Raft, the WAL, snapshots, membership and client requests.

    A driver calls `start`, and then passes events to `peer_up`, `frame`, `batch_end` and `peer_down`.

    Args:
        on_failed: Is called once, when an unexpected exception has stopped the replica.
    """

    node_type = Node
    feed_type = Feed
    requests_type = Requests
    compactor_type = Compactor
    sender_type = Sender
    receiver_type = Receiver
    disk_type = GroupCommit
    steps_type = LeaderSteps
    addresses_type = Addresses
    positions_type = Positions
    feed_commits_max = limits.FEED_COMMITS_MAX
    idle_tick_s = IDLE_TICK_S

    def __init__(
        self,
        config: StoreConfig,
        storage: Storage,
        driver: Driver,
        links: Links,
        on_failed: Callable[[BaseException], None],
    ) -> None:
        self.config = config
        self.id = config.node_id
        self.storage = storage
        self.machine = storage.machine
        self.wal = storage.wal
        self.links = links
        self._driver = driver
        self._on_failed = on_failed
        self.on_state: Callable[[State], None] = lambda state: None  # called before readers see a new state
        self._due = self._work = self._advance_due = self.ended = False
        self._iterated_at = driver.clock()
        self._upkeep_at = 0.0
        self._stall_s = STALL_S
        self.raft = config.raft()
        self.feed = self.feed_type(storage.machine.state, commits_max=self.feed_commits_max)
        self.procedures = Procedures(driver, self.fail)
        self.disk = self.disk_type(storage.wal, driver, on_durable=self._durable, on_failed=self.fail)
        self._ticker = Ticker(driver, self._on_timer, self.idle_tick_s)
        self.node = self._make_node()
        self._announcer = Announcer(self.node, driver, self.wake)
        self.outbound = Outbound(links, self.raft.heartbeat_s / 2, driver.clock)
        self.full_disks = FullDisks(self.node, self.disk, self.machine, links.send)
        self.requests = self.requests_type(
            *(self.node, driver, links.send, self.wake),
            refusal=self._refusal,
            why_no_leader=lambda: self.status_reporter.why_no_leader(),
            full_disks=self.full_disks.explanation,
        )
        self._make_members()
        self._make_transfers()

    def _make_node(self) -> Node:
        storage, first_voters = self.storage, self.config.first_voters()
        if storage.directory.recovering:
            first_voters = [voter for voter in first_voters if voter != self.id]
        node = self.node_type(
            self.id,
            first_voters,
            journal=storage.wal,
            machine=self,
            config=self.raft,
            clock=self._driver.clock,
            rng=self._driver.rng,
            snapshot=storage.snapshot,
        )
        node.on_applied = self._applied
        node.on_role = self._role_changed
        node.on_snapshot_needed = lambda peer: self.transfers.sender.needed(peer)
        return node

    def _make_members(self) -> None:
        """Create the parts for membership and administration."""
        node, storage, driver, procedures = self.node, self.storage, self._driver, self.procedures
        self.addresses = addresses = self.addresses_type(self.config, storage.directory, self.links)
        self.steps = steps = self.steps_type(node, driver, procedures, self.wake)
        self.membership = Membership(
            node, self.machine, self.requests, addresses, self.links, driver, procedures, steps
        )
        self.positions = self.positions_type(node, storage, self.links, driver)
        self.status_reporter = StatusReporter(
            storage,
            node,
            self.disk,
            self.membership,
            addresses,
            self.positions,
            self.links,
            self._ticker.is_overloaded,
            self.full_disks.explanation,
        )
        self.quorum_log = QuorumLog(node.has_quorum, self.status_reporter.why_no_leader)
        self.compactor = self.compactor_type(
            self.config, storage, node, driver, procedures, held=lambda: self.transfers.sender.held()
        )
        self.purging = Purging(self.id, storage, self.compactor, self.requests, procedures)
        self.admin = Admin(
            *(node, addresses, self.membership, self.compactor, steps),
            *(driver, procedures, self.links.send, self.wake),
        )
        self.rejoin = Rejoin(
            *(node, storage.wal, storage.directory, self.positions, lambda: addresses.known),
            *(self.membership.role_of, self.links.send, self.wake),
        )

    def _make_transfers(self) -> None:
        common = (self.procedures, self.links.send, self.wake)
        self.transfers = Transfers(
            self.sender_type(self.storage, self.node, self._driver, *common),
            self.receiver_type(self.storage, self.node, *common, self.restore, self.compactor.installed),
        )

    # --- start and end ------------------------------------------------------------------------

    def start(self) -> None:
        """Start to take part in the cluster."""
        self.membership.follow()
        # A copy of this disk looks for its original at the cached address.
        if self.id in self.config.peers:
            self.addresses.save()
        if self.node.voters == (self.id,):
            self.node.election_deadline = 0.0  # the only voter need not wait for another candidate
        self._on_timer()

    def end(self) -> None:
        """Stop, and answer all waiting requests with an error."""
        if not self.ended:
            self.ended = True
            self.requests.end()
            self.procedures.close()

    def fail(self, error: BaseException) -> None:
        """Stop the replica after a fatal error, and report that error to `on_failed` once."""
        if not self.ended:
            self.end()
            self._on_failed(error)

    # --- the links' owner -----------------------------------------------------------------------

    def greeting(self) -> Value:
        """Return this replica's term and last committed entry for the hello frame, so peers can detect divergence."""
        return tuple(self.positions.checkpoint())

    def check_greeting(self, peer: str, address: str, greeting: Value) -> str:
        """Return why a peer that counts this replica as a member must not connect, or "".

        Args:
            address: The HOST:PORT at which the peer probably listens.
            greeting: The peer's checkpoint, as it arrived in the hello frame.
        """
        try:
            checkpoint = parse(greeting, Checkpoint)
        except ValueError as error:
            return str(error)
        divergence = self.positions.refusal(peer, checkpoint)
        committed = checkpoint.commit_index
        node = self.node
        # A replica that is being rebuilt also passes through that membership, but has another leader.
        is_alone = node.voters == (self.id,) and node.leader in (None, self.id)
        # The only voter needs no message to commit, so silence would not keep it from accepting writes.
        if is_alone and (divergence or committed > node.last_index):
            self.fail(RevertedOnlyVoter(self.id, peer))
            return f"the disk of {self.id} was reverted"
        # All members that this replica knows may have been replaced since its last entry.
        if committed > node.commit_index and peer not in self.addresses.known:
            self.addresses.former.setdefault(peer, address)
        return divergence

    def peer_up(self, peer: str) -> None:
        self.positions.peer_up(peer)
        self.full_disks.forget(peer)
        self.node.peer_up(peer)
        self.addresses.share(peer)
        self.requests.expect_leader(self._driver.clock())
        self.wake()

    def peer_down(self, peer: str) -> None:
        self.outbound.drop(peer)
        self.node.peer_down(peer)
        self.transfers.peer_down(peer)
        self.positions.peer_down(peer)
        self.full_disks.forget(peer)
        self.wake()

    def frame(self, peer: str, value: Value) -> None:
        """Handle one value from a peer: a Raft message is a map, everything else a tuple that starts with its name.

        Raises FrameError if a correct peer cannot have sent it. Any other exception is an error of this replica, and
        ends it.
        """
        try:
            self._frame(peer, value)
        except FrameError:
            raise
        except Exception as error:  # noqa: BLE001 - see the module
            self.fail(error)

    def _frame(self, peer: str, value: Value) -> None:
        if isinstance(value, dict):
            self._raft_message(peer, value)
        elif isinstance(value, tuple) and value and isinstance(value[0], str):
            try:
                # These frames need no iteration: the next tick acts on them.
                if self.positions.frame(peer, value[0], value):
                    return
                self._work = True
                known = any(part.frame(peer, value[0], value) for part in self._parts())
            except ValueError as error:
                raise FrameError(f"{value[0]:.20}: {error}") from error
            if not known:
                raise FrameError(f"unknown frame {value[0]:.20}")
        else:
            raise FrameError("neither a Raft message nor a named frame")

    def _parts(self) -> tuple[Requests, Transfers, Admin, Rejoin, FullDisks]:
        """The handlers of named frames, the most frequent first."""
        return self.requests, self.transfers, self.admin, self.rejoin, self.full_disks

    def batch_end(self) -> None:
        """Schedule the disk write, commit or iteration that the just-delivered frames require, if any.

        Most replies to a leader change nothing: what they acknowledge is committed already.
        """
        if self._work:
            self.wake()
        elif self.node.is_leader:
            if self.node.has_work():
                self._commit_soon()
        else:
            is_syncing = self.disk.schedule()  # first, because all writers wait for this sync
            # The log's thread needs the interpreter lock to start. So applying waits for the sync or the next message.
            if self.node.has_work() and (self.requests.waiting or not is_syncing):
                self._wake_lightly()
        self._work = False

    def _commit_soon(self) -> None:
        """Commit newly acknowledged entries: immediately under light load, and otherwise in the next iteration.

        With few writers, all of them wait for this commit. With many, it is batched with other events.
        """
        if self.requests.intake.undecided <= FEW_TXNS and not self._due:
            self._due = True
            self._iterate()
        else:
            self._wake_lightly()

    def _raft_message(self, peer: str, message: dict[str, Any]) -> None:
        too_much = self.disk.problem and self.wal.pending_bytes > limits.UNWRITTEN_BYTES_MAX
        if not self._takes_part(message) or (too_much and message.get("entries")):
            return
        bad = self.node.receive(peer, message)
        if bad is not None:
            raise FrameError(bad.reason)
        plain = message["type"] == "append_entries" or (
            message["type"] == "next_node_idx" and not message["reset"]
        )
        self._work = self._work or not plain

    def _takes_part(self, message: dict[str, Any]) -> bool:
        """Return whether a Raft message may pass, although this replica's disk may have been lost or reverted."""
        return self.positions.allows(message) if self.positions.is_outdated else not self.rejoin.silent

    # --- the node's machine and callbacks ---------------------------------------------------

    def apply(self, index: int, term: int, command: bytes) -> Applied:
        applied = self.machine.apply(index, term, command)
        self.on_state(self.machine.state)
        self.compactor.applied(len(command))
        garbage_collection.retained(len(applied.outcomes) + len(applied.events))
        self.feed.publish(index, applied.events, self.machine.state, self._now_ms(), applied.revisions)
        return applied

    def restore(self, state: State) -> None:
        """Switch to the state of a snapshot."""
        self.on_state(state)
        self.machine.state = state
        self.feed.jump(state.index, state, self._now_ms())

    def _applied(self, index: int) -> None:
        if self.feed.head < index:  # a no-op or a membership change, which readers must not wait for
            self.feed.publish(index, (), self.machine.state, self._now_ms())
        self.requests.applied(index)

    def _role_changed(self, role: str, leader: str | None, term: int) -> None:
        log.info("%s is %s in term %d; the leader is %s", self.id, role, term, leader or "unknown")
        self.wake()

    def _now_ms(self) -> int:
        return int(self._driver.clock() * 1000)

    # --- the iteration ----------------------------------------------------------------------

    def wake(self) -> None:
        """Schedule an iteration in which the node handles what is due."""
        self._advance_due = True
        self._ticker.hurry()
        self._wake_lightly()

    def _wake_lightly(self) -> None:
        """Schedule an iteration in which a follower only writes, sends and applies.

        Raft's timers wait for the next tick.
        """
        if not self._due and not self.ended:
            self._due = True
            self._driver.soon(self._iterate)

    def _durable(self) -> None:
        if self.ended:
            return
        try:
            self.node.durable()
            if not self.node.is_leader:
                self._send_all()  # the acknowledgement that the leader waits for
                if self.node.has_work():
                    self._wake_lightly()
            elif self.node.has_work():
                self._commit_soon()
        except Exception as error:  # noqa: BLE001 - see the module
            self.fail(error)

    def _on_timer(self) -> None:
        if self.ended:
            return
        try:
            self._tick(self._driver.clock())
            is_busy = self.requests.waiting or self.outbound.is_backed_up
            idle_s = 0.0 if is_busy else self.node.idle_s()
        except Exception as error:  # noqa: BLE001 - see the module; without its timer the replica would hang
            self.fail(error)
            return
        self.wake()
        self._ticker.schedule(idle_s)

    def _tick(self, now: float) -> None:
        self.requests.tick(now)
        if now >= self._upkeep_at:
            self._upkeep_at = now + UPKEEP_S
            self.feed.expire(int(now * 1000))
            self.positions.tick(now, self.addresses.known)
            for part in (self.compactor, self.transfers, self.rejoin, self.membership, self.quorum_log):
                part.tick(now)
            self.purging.tick(now)
            self.full_disks.tick(now, self.addresses.known)

    def _iterate(self) -> None:
        now = self._driver.clock()
        stalled, self._iterated_at = now - self._iterated_at > self._stall_s, now
        # If every iteration is slow, never skip more than one: only what may cause an election waits.
        self._stall_s = self.raft.election_timeout_min_s / 2 if stalled else STALL_S
        if stalled:
            # The event loop was blocked, and messages that arrived meanwhile are unread: checking now for silent
            # peers would cause an election. Sockets are read before the next iteration.
            self._driver.soon(self._iterate)
            return
        self._due = False
        if self.ended:
            return
        try:
            self._one_iteration(now)
        except Exception as error:  # noqa: BLE001 - see the module
            self.fail(error)

    def _one_iteration(self, now: float) -> None:
        self._find_leader(now)
        self.requests.flush(now)
        node = self.node
        if self._advance_due:
            self._advance_due = False
            node.advance()
        elif node.is_leader:
            self._announcer.commit(now)
        node.pause_writes(self.disk.problem)
        is_held_back = node.has_unsent
        if not is_held_back and self._answers_soon():
            # A writer is waiting for it. The response is sent in the next iteration, other messages in the one after.
            self._driver.soon(partial(self._driver.soon, self._send_all))
        else:
            self._send_all()  # first, so that the other replicas write and apply at the same time
        self.disk.schedule()
        more = node.apply()
        if is_held_back:
            self._send_all()  # a replica that gets answers gets the commit index with them
        self.links.flush()  # answers to other replicas
        if more or self.requests.intake.may_flush:  # applied entries have made room for the next
            self.wake()

    def _answers_soon(self) -> bool:
        """Return whether the leader should respond to its own clients before it sends the commit index to followers.

        It should if they wait for only a few writes, since applying those is faster than sending.
        """
        node, intake = self.node, self.requests.intake
        return (
            node.is_leader
            and node.applied_index < node.commit_index
            and self.requests.waiting
            and intake.undecided <= FEW_TXNS
            and not intake.may_flush
        )

    def _find_leader(self, now: float) -> None:
        leader = self.node.leader
        reached = leader is not None and (leader == self.id or self.links.connected(leader))
        self.requests.route(leader if reached and not self.membership.excluded else None, now)

    def _send_all(self) -> None:
        messages = self.node.drain_outbox()
        if self.ended:
            return
        for peer, message in messages:
            if self._takes_part(message):
                self.outbound.put(peer, message)
        if self.wal.hard_state_durable:
            self.outbound.pump()
        self.links.flush()

    def _refusal(self) -> str:
        """The reason why nothing may be written through this replica as the leader, or ""."""
        if self.disk.problem:
            return self.disk.problem
        if not self.node.is_leader:
            return "this replica is no longer the leader"
        if self.node.transferring:
            return f"leadership is being transferred to {self.node.transferring}"
        return self.full_disks.without_quorum()
