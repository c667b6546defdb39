"""One replica's consensus, sans-io: it combines core, message filter, journal and state machine.

Events are passed to receive(), tick(), durable(), peer_up() and peer_down(); requests to
propose(), read_index(), transfer_leadership(), add_member() and remove_member(). Effects
are returned by drain_outbox() and through callbacks. There is no socket, thread, file or clock
in this module, so a simulator can run it in virtual time (chaos/sim), and the driver
(an asyncio loop) stays thin:

    bytes from a peer         node.receive(peer, message), then schedule
    a timer (see idle_s)      schedule
    an fsync is done          node.durable(), then schedule
    schedule                  node.tick() until it returns False; send drain_outbox(); start a journal write

Callbacks may call the node again; they must not raise.
"""

import math
import random
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Protocol

from raftstore.consensus import entry_types
from raftstore.consensus.core import Core
from raftstore.consensus.core_start import Hooks, SnapshotMeta
from raftstore.consensus.entry_types import Change
from raftstore.consensus.filters.context import Context
from raftstore.consensus.filters.message_filter import MessageFilter
from raftstore.consensus.filters.messages import BadMessage, Message
from raftstore.consensus.filters.read_index import OnRead
from raftstore.consensus.raft_config import RaftConfig
from raftstore.limits import BATCH_BYTES_MAX
from raftstore.log.wal import Wal

# Proposals that are not applied yet. Each may be a batch of a thousand transactions.
PROPOSALS_WAITING_MAX = 10_000


class Machine(Protocol):
    """The replicated state machine, to which a Raft node applies committed commands."""

    def apply(self, index: int, term: int, command: bytes, /) -> object:
        """Apply a committed command. The proposer receives the return value. Must not raise."""
        ...


class Fate(StrEnum):
    """The outcome of a proposal."""

    APPLIED = "applied"
    LOST = "lost"  # certainly never applied: another entry was committed at its index
    UNKNOWN = "unknown"  # leadership was lost before the outcome was known; retry with the same request id
    REFUSED = "refused"  # rejected: nothing was written


@dataclass(frozen=True, slots=True)
class ProposeResult:
    """The result of proposing a Raft entry.

    Attributes:
        index: The entry's index, or 0 if the proposal was rejected.
        term: The entry's term, or 0 if the proposal was rejected.
        applied: The state machine's return value.
        reason: Why the proposal was rejected.
    """

    fate: Fate
    index: int = 0
    term: int = 0
    applied: object = None
    reason: str = ""


type OnDone = Callable[[ProposeResult], None]


@dataclass(frozen=True, slots=True)
class _Proposal:
    term: int
    on_done: OnDone


@dataclass(slots=True)
class _Transfer:
    to: str
    deadline: float
    sent: bool = False


def _ignore(*_: object) -> None:
    """Do nothing. This is the default for a node's callbacks."""


class Node:
    """A Raft node without I/O, which takes messages, ticks and proposals, and queues the messages to send.

    Args:
        voters: The initial voters. Once the log or the snapshot names voters, those take precedence.
        snapshot: The position of the state machine's initial state, or None if that is empty.

    Attributes:
        on_role: Is called with the role, leader and term when any of them changes.
        on_applied: Is called with the applied index, also for no-ops and membership changes.
        on_snapshot_needed: Is called on the leader with each heartbeat to a peer whose next entry is compacted.
    """

    filter_type = MessageFilter

    def __init__(
        self,
        node_id: str,
        voters: Sequence[str],
        *,
        journal: Wal,
        machine: Machine,
        config: RaftConfig,
        clock: Callable[[], float],
        rng: random.Random,
        snapshot: SnapshotMeta | None = None,
    ) -> None:
        """Create the Raft core and its message filter from the journal and the snapshot."""
        self.id = node_id
        self.machine = machine
        self.config = config
        self._journal = journal
        self._clock = clock
        self._outbox: list[tuple[str, Message]] = []
        self._proposals: dict[int, _Proposal] = {}
        self._transfer: _Transfer | None = None
        self._leader_until = 0.0
        self.read_only_reason = ""
        self.on_role: Callable[[str, str | None, int], None] = _ignore
        self.on_applied: Callable[[int], None] = _ignore
        self.on_snapshot_needed: Callable[[str], None] = _ignore
        self._core = Core(
            node_id,
            voters,
            journal=journal,
            hooks=Hooks(
                send=self._send_filtered,
                may_campaign=self._may_campaign,
                commit_limit=self._commit_limit,
                apply=self._apply,
            ),
            config=config,
            clock=clock,
            rng=rng,
            snapshot=snapshot,
        )
        context = Context(
            core=self._core,
            journal=journal,
            config=config,
            clock=clock,
            send=self._send,
            snapshot_needed=lambda peer: self.on_snapshot_needed(peer),
            epoch=rng.getrandbits(48),
        )
        self.message_filter = self.filter_type(context)
        self.counts = context.counts
        self._seen: tuple[str, str | None, int] = (self.role, None, self.term)
        self._fingerprint: tuple[object, ...] = ()

    # --- state ---------------------------------------------------------------------------

    @property
    def role(self) -> str:
        """This node's Raft role: "leader", "follower", "candidate", or "observer" if it has no vote."""
        return self._core.role if self._core.is_voter else "observer"

    @property
    def is_leader(self) -> bool:
        return self._core.is_leader

    @property
    def leader(self) -> str | None:
        """The leader, as far as this node knows."""
        return self._core.leader

    @property
    def term(self) -> int:
        return self._core.term

    @property
    def commit_index(self) -> int:
        return self._core.commit_index

    @property
    def applied_index(self) -> int:
        return self._core.applied_index

    @property
    def last_index(self) -> int:
        return self._core.last_index

    @property
    def voters(self) -> tuple[str, ...]:
        return tuple(sorted(self._core.voters))

    @property
    def election_deadline(self) -> float:
        """When the election timer expires, by the given clock; not used while leading. Tests may set it:
        the timer is random, so any time is valid."""
        return self._core.election_deadline

    @election_deadline.setter
    def election_deadline(self, at: float) -> None:
        self._core.election_deadline = at

    @property
    def transferring(self) -> str | None:
        """The voter to which leadership is being transferred, if any."""
        return self._transfer.to if self._transfer else None

    def match_index(self, peer: str) -> int:
        """Leader: the highest index up to which `peer`'s log is known to equal ours."""
        return self._core.match_index(peer)

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index`; None when the journal does not contain it."""
        return self._core.term_at(index)

    def voters_at(self, index: int) -> tuple[str, ...]:
        """Return the voters as of `index` (at most the applied index), for a snapshot at that index."""
        start = index + 1 - self._core.first_index
        changes = self._journal.positions(entry_types.MEMBERSHIP, start)
        return Change.decode(self._journal[changes[0]][0]).before if changes else self.voters

    def has_quorum(self, now: float) -> bool:
        """Return whether a leader has heard a majority, or another node its leader, within an election timeout.

        Args:
            now: The time on the node's clock, in seconds.
        """
        if self.is_leader:
            return self.message_filter.append.quorum_heard(self.config.election_timeout_min_s)
        silent_s = now - self.message_filter.append.heard_leader_at
        return self.leader is not None and silent_s < self.config.election_timeout_max_s

    def membership_committed(self) -> bool:
        """Leader: whether the voters are those of a committed entry, which cannot be undone."""
        core = self._core
        return core.term_at(core.commit_index) == core.term and not core.changes_after(core.commit_index)

    @property
    def has_unsent(self) -> bool:
        """Whether the next advance() sends a commit index or entries."""
        return self._core.has_unsent

    def announce_to(self, peer: str) -> None:
        """Send the commit index to one peer now, if advance() has held it back."""
        core = self._core
        if core.has_unsent and core.replicates_to(peer) and not core.is_behind(peer):
            core.send_nothing_new(peer)

    def idle_s(self) -> float:
        """Return how many seconds the node may sleep after the next advance(), unless an event arrives."""
        core, now = self._core, self._clock()
        if not core.is_leader:
            return 0.0 if self._proposals or self._outbox else core.election_deadline - now
        if self._transfer is not None or not core.is_replicated() or not self.has_quorum(now):
            return 0.0
        if not core.replicates():
            return math.inf
        return core.heartbeat_at - now if core.heartbeat_at >= now else self.config.idle_heartbeat_s

    def has_work(self) -> bool:
        """Return whether an immediate tick would commit, apply or send something."""
        core = self._core
        return bool(self._outbox) or core.applied_index < core.commit_index or core.may_commit()

    # --- events --------------------------------------------------------------------------

    def receive(self, peer: str, message: object) -> BadMessage | None:
        """Handle a message from `peer`, which the transport has authenticated. Never raises because of its content."""
        bad = self.message_filter.incoming(peer, message)
        self._after_event()
        return bad

    def tick(self) -> bool:
        """Run one Raft step, and apply a batch of committed entries. Return whether more remain to be applied."""
        self.advance()
        return self.apply()

    def advance(self, *, announce: bool = True) -> None:
        """Handle everything that depends on time: elections, heartbeats, commits and their messages.

        Call it before `apply`, so that followers get the commit index and apply in parallel.

        Args:
            announce: If False, a new commit index is not sent alone, but with the next append or the next advance().
        """
        self._core.advance(announce)
        self.message_filter.tick()
        self._transfer_if_read_only()
        self._advance_transfer()
        self._after_event()

    def apply(self) -> bool:
        """Apply the next batch of committed entries. Return whether more remain."""
        return self._core.apply()

    def durable(self) -> None:
        """Handle a completed disk sync: resume writes, and send waiting acknowledgements.

        Call tick() next, which may commit.
        """
        self.read_only_reason = ""
        self.message_filter.durable()

    def peer_up(self, peer: str) -> None:
        self._core.peer_up(peer)

    def peer_down(self, peer: str) -> None:
        self._core.peer_down(peer)
        self.message_filter.peer_down(peer)

    def drain_outbox(self) -> list[tuple[str, Message]]:
        """Remove and return the (peer, message) pairs to send, in order; none while the term or vote is not durable.

        The messages can be encoded with msgpack.
        """
        if not self._journal.hard_state_durable:
            # Messages may contain a term or a vote that is only in memory, so they wait for the disk. If the
            # disk is full or stalls, they are dropped, which is as harmless as a network that loses them.
            if self.read_only_reason:
                self._outbox.clear()
            return []
        outbox, self._outbox = self._outbox, []
        return outbox

    # --- requests ------------------------------------------------------------------------

    def propose(self, command: bytes, on_done: OnDone) -> None:
        """Leader only: append `command` (at most BATCH_BYTES_MAX). on_done is called exactly once."""
        if len(command) > BATCH_BYTES_MAX:
            refusal = f"command has {len(command)} bytes; the limit is {BATCH_BYTES_MAX}"
        else:
            refusal = self._refusal()
        if refusal:
            on_done(ProposeResult(Fate.REFUSED, reason=refusal))
            return
        self._await(self._core.append(command), on_done)

    def read_index(self, on_done: OnRead) -> None:
        """Request the index that must be applied for a read to be linearizable (ReadIndex). This works in any role.

        Args:
            on_done: Receives the index, or None if the read must be retried.
        """
        self.message_filter.read.read(on_done)

    def transfer_leadership(self, to: str) -> str:
        """Leader only: transfer leadership to `to`. Returns "" or the reason for a refusal; on_role reports success.

        New proposals are refused until it is done or has failed, at the latest after two election timeouts.
        """
        if not self.is_leader:
            return "not the leader"
        if self._transfer is not None:
            return f"a leadership transfer to {self._transfer.to} is under way"
        if to == self.id or to not in self._core.voters:
            return f"{to} is not another voter; the voters are {', '.join(self.voters)}"
        self._transfer = _Transfer(to, self._clock() + 2 * self.config.election_timeout_max_s)
        return ""

    def add_member(self, node_id: str, on_done: OnDone) -> None:
        """Leader only: make `node_id` a voter. Only one change at a time."""
        self._change("add", node_id, on_done)

    def remove_member(self, node_id: str, on_done: OnDone) -> None:
        """Leader only: remove the voter `node_id`. A leader cannot remove itself: transfer leadership first."""
        self._change("rem", node_id, on_done)

    def set_observers(self, ids: Collection[str]) -> None:
        """Set the non-voting replicas to which this node replicates whenever it leads.

        Voters among them keep their vote.
        """
        self._core.set_observers(ids)

    def install_snapshot(self, snapshot: SnapshotMeta, restore: Callable[[], None]) -> bool:
        """Switch to a snapshot that is durable on this node already; `restore` replaces the machine's state.

        Returns False and changes nothing when this node has applied more already.
        """
        if snapshot.index <= self.applied_index:
            return False
        restore()
        self._core.install(snapshot)
        self._forget_proposals([i for i in self._proposals if i <= snapshot.index])
        self.on_applied(snapshot.index)
        return True

    def pause_writes(self, reason: str) -> None:
        """Reject proposals, hand over leadership and start no elections, because the disk is full or stalled.

        Args:
            reason: The error for rejected proposals, or "" to resume.
        """
        self.read_only_reason = reason

    # --- inside --------------------------------------------------------------------------

    def _refusal(self) -> str:
        if not self.is_leader:
            return "not the leader"
        if self.read_only_reason:
            return self.read_only_reason
        if self._transfer is not None:
            return f"leadership is being transferred to {self._transfer.to}"
        if len(self._proposals) >= PROPOSALS_WAITING_MAX:
            return f"{PROPOSALS_WAITING_MAX} proposals are waiting; retry later"
        return ""

    def _change(self, op: str, node_id: str, on_done: OnDone) -> None:
        refusal = self._refusal() or self._change_refusal(op, node_id)
        if refusal:
            on_done(ProposeResult(Fate.REFUSED, reason=refusal))
            return
        self._await(self._core.change(Change.of(op, node_id, self._core.voters)), on_done)

    def _await(self, index: int, on_done: OnDone) -> None:
        self._proposals[index] = _Proposal(self.term, on_done)
        self._leader_until = self._clock()

    def _change_refusal(self, op: str, node_id: str) -> str:
        """Return why a voter cannot be added or removed now, or "" if it can.

        Single-server changes are only safe one at a time (thesis 4.1), and after an entry of the leader's own term is
        committed (Ongaro, raft-dev 2015, "bug in single-server membership changes").
        """
        core = self._core
        if op == "rem" and node_id == self.id:
            return "the leader cannot remove itself: transfer leadership first"
        if core.term_at(core.commit_index) != core.term:
            return "no entry of this term is committed yet; retry"
        if core.changes_after(core.commit_index):
            return "another membership change is under way; retry"
        try:
            Change.of(op, node_id, core.voters)
        except ValueError as error:
            return str(error)
        return ""

    def _send(self, peer: str, message: Message) -> None:
        self._outbox.append((peer, message))

    def _send_filtered(self, peer: str, message: Message) -> None:
        self.message_filter.outgoing(peer, message)

    def _may_campaign(self) -> bool:
        return not self.read_only_reason and self.message_filter.election.may_campaign()

    def _transfer_if_read_only(self) -> None:
        if self.read_only_reason and self.is_leader and self._transfer is None and self._core.peers:
            self.transfer_leadership(max(sorted(self._core.peers), key=self.match_index))

    def _commit_limit(self) -> int:
        return self._journal.durable_index

    def _apply(self, index: int, term: int, payload: bytes) -> None:
        applied: object = None
        if payload[:1] == entry_types.REGULAR:
            applied = self.machine.apply(index, term, payload[1:])
        proposal = self._proposals.pop(index, None)
        self.on_applied(index)
        if proposal is not None:
            fate = Fate.APPLIED if proposal.term == term else Fate.LOST
            proposal.on_done(
                ProposeResult(fate, index, proposal.term, applied if fate is Fate.APPLIED else None)
            )

    def _advance_transfer(self) -> None:
        transfer = self._transfer
        if transfer is None:
            return
        if not self.is_leader or self._clock() > transfer.deadline or transfer.to not in self._core.voters:
            self._transfer = None
        elif not transfer.sent and self.match_index(transfer.to) == self.last_index:
            transfer.sent = True
            self._send(transfer.to, {"type": "timeout_now", "term": self.term})

    def _after_event(self) -> None:
        """Report changes of role and leader, and the unknown outcome of a former leader's proposals."""
        fingerprint = self._core.fingerprint
        if fingerprint != self._fingerprint:
            self._fingerprint = fingerprint
            self._notice_role()
        if not self._proposals:
            return
        if self.is_leader:
            self._leader_until = self._clock()
        elif self._clock() - self._leader_until > self.config.election_timeout_max_s:
            self._forget_proposals(list(self._proposals))

    def _notice_role(self) -> None:
        now_seen = (self.role, self.leader, self.term)
        if now_seen == self._seen:
            return
        became_leader = self.is_leader and self._seen[::2] != now_seen[::2]
        if became_leader:
            self.message_filter.append.became_leader()
            # From an earlier leadership, and removed from this log since: other logs may still contain them.
            cut = [i for i, p in self._proposals.items() if self._core.term_at(i) != p.term]
            self._forget_proposals(cut)
        self._seen = now_seen
        self.on_role(*now_seen)

    def _forget_proposals(self, indexes: Iterable[int]) -> None:
        for index in indexes:
            proposal = self._proposals.pop(index)
            proposal.on_done(ProposeResult(Fate.UNKNOWN, index, proposal.term))
