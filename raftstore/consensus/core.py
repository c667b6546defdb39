"""One node's Raft state: the consensus engine (engine.py) with our journal, clock, batches and apply.

Safety rules are not enforced here, but by the message filter (raftstore/consensus/filters).
"""

import random
from collections.abc import Callable, Collection, Iterable, Sequence

from raftstore.consensus import entry_types
from raftstore.consensus.core_clock import Running
from raftstore.consensus.core_start import Hooks, SnapshotMeta, align, voters_at_start
from raftstore.consensus.engine import Engine, Message, PeerId, Wire
from raftstore.consensus.entry_types import Change
from raftstore.consensus.raft_config import RaftConfig
from raftstore.log.entries import Entry
from raftstore.log.wal import Wal


class Core:
    """One node's Raft state, advanced by tick() and deliver(); effects go to the hooks."""

    def __init__(
        self,
        node_id: str,
        voters: Collection[str],
        *,
        journal: Wal,
        hooks: Hooks,
        config: RaftConfig,
        clock: Callable[[], float],
        rng: random.Random,
        snapshot: SnapshotMeta | None = None,
    ) -> None:
        self.node_id = node_id
        self.config = config
        self.rng = rng
        self.observers: set[str] = set()
        self._journal = journal
        self._hooks = hooks
        self._running = Running(clock)
        self._commit_floor = 0
        align(journal, snapshot)
        self.voters = frozenset(voters_at_start(journal, snapshot, voters))
        self._wire = Wire(hooks.send)
        with self._running:
            self._engine = Engine(self, self.peers, config, journal, self._wire)
        if snapshot is not None:
            self._engine.applied_index = snapshot.index
            self._commit(max(self.commit_index, snapshot.index))

    # --- state ---------------------------------------------------------------------------

    @property
    def role(self) -> str:
        return self._engine.role

    @property
    def is_leader(self) -> bool:
        return bool(self._engine.leads)

    @property
    def leader(self) -> str | None:
        return self._engine.leader

    @property
    def term(self) -> int:
        return int(self._engine.term)

    @property
    def fingerprint(self) -> tuple[object, ...]:
        """Role, leader, term and voters as one value that can only be compared, to detect changes."""
        return (*self._engine.fingerprint, self.voters)

    @property
    def commit_index(self) -> int:
        return int(self._engine.commit_index)

    @property
    def applied_index(self) -> int:
        return int(self._engine.applied_index)

    @property
    def first_index(self) -> int:
        return self._journal.first_index

    @property
    def last_index(self) -> int:
        return self._journal.last_index

    @property
    def last_term(self) -> int:
        return self._journal.term(len(self._journal) - 1)

    @property
    def peers(self) -> frozenset[str]:
        """The other voters."""
        return self.voters - {self.node_id}

    @property
    def is_voter(self) -> bool:
        return self.node_id in self.voters

    @property
    def election_deadline(self) -> float:
        """When the election timer expires (used by followers and candidates)."""
        return self._engine.election_deadline

    @election_deadline.setter
    def election_deadline(self, at: float) -> None:
        self._engine.election_deadline = at

    def is_quorum(self, ids: Collection[str]) -> bool:
        return 2 * len(self.voters.intersection(ids)) > len(self.voters)

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index`, or None when the journal does not contain it."""
        at = index - self.first_index
        return self._journal.term(at) if 0 <= at < len(self._journal) else None

    def may_commit(self) -> bool:
        """Return whether this node leads, and a majority, counting itself, has entries that are not committed yet."""
        commit = self.commit_index
        if not self.is_leader or self.last_index == commit:
            return False
        return self.is_quorum({p for p in self.peers if self.match_index(p) > commit} | {self.node_id})

    @property
    def has_unsent(self) -> bool:
        """Whether this node leads, and has not sent its entries or its commit index to all peers."""
        return self.is_leader and self._engine.has_unsent()

    @property
    def heartbeat_at(self) -> float:
        """Leader: when the next heartbeat is due."""
        return self._engine.heartbeat_at

    def replicates(self) -> bool:
        """Return whether there is another voter or an observer."""
        return bool(self.peers or self.observers)

    def is_replicated(self) -> bool:
        """Leader: whether the whole log is committed, and every connected peer has acknowledged it."""
        last, matches = self.last_index, self._engine.match_indexes
        return self.commit_index == last and all(matches.get(peer, last) == last for peer in self._wire.up)

    def match_index(self, peer: str) -> int:
        return int(self._engine.match_indexes.get(peer, 0))

    def next_index(self, peer: str) -> int:
        return int(self._engine.next_indexes.get(peer, 0))

    def replicates_to(self, peer: str) -> bool:
        """Return whether this node, as leader, keeps a next and a match index for `peer`."""
        return peer in self._engine.match_indexes

    # --- events --------------------------------------------------------------------------

    def tick(self) -> bool:
        """Run one Raft step, and apply a batch of committed entries. Return whether more remain to be applied."""
        self.advance()
        return self.apply()

    def advance(self, announce: bool = True) -> None:
        """Handle everything that is due except applying: elections, commits, messages."""
        self._commit_floor = self.commit_index
        with self._running:
            self._engine.step(announce)

    def apply(self) -> bool:
        """Apply the next batch of committed entries. Return whether more remain."""
        with self._running:
            for payload, index, term in self._next_to_apply():
                # Before the hook, so that no error in it can cause a second application.
                self._engine.applied_index = index
                self._hooks.apply(index, term, payload)
        return self.applied_index < self.commit_index

    def deliver(self, peer: str, message: Message) -> None:
        """Handle a message of a type that pysyncobj knows, after validation and filtering."""
        with self._running:
            self._wire.deliver(peer, message)

    def peer_up(self, peer: str) -> None:
        self._wire.up.add(peer)
        if peer in self.voters or peer in self.observers:
            self._wire.connected(peer, voter=peer in self.voters)

    def peer_down(self, peer: str) -> None:
        self._wire.up.discard(peer)
        if peer in self.voters or peer in self.observers:
            self._wire.disconnected(peer, voter=peer in self.voters)

    def set_observers(self, ids: Collection[str]) -> None:
        """Set the replicas that receive the log without a vote. Voters among them count as voters."""
        before, self.observers = self.observers, set(ids) - {self.node_id}
        with self._running:
            for peer in sorted((self.observers - before - self.voters) & self._wire.up):
                self._wire.connected(peer, voter=False)
            for peer in sorted((before - self.observers - self.voters) & self._wire.up):
                self._wire.disconnected(peer, voter=False)

    def adopt_term(self, peer: str, term: int) -> None:
        """Step down to follower in a higher term, by passing pysyncobj a vote request that it cannot grant."""
        self.deliver(peer, {"type": "request_vote", "term": term, "last_log_term": -1, "last_log_index": 0})

    # --- leader ----------------------------------------------------------------------------

    def append(self, command: bytes) -> int:
        """Append a regular command to the leader's log and return its index. The next tick sends it."""
        return self._append(entry_types.REGULAR + command)

    def change(self, change: Change) -> int:
        """Append a membership change to the leader's log, in effect immediately, and return its index."""
        self.set_voters(change.after)
        return self._append(change.encode())

    def _append(self, payload: bytes) -> int:
        index = self.last_index + 1
        self._journal.add(payload, index, self.term)
        return index

    def changes_after(self, index: int) -> bool:
        """Return whether the log contains a membership change above `index`."""
        return bool(self._journal.positions(entry_types.MEMBERSHIP, index + 1 - self.first_index))

    def being_removed(self) -> set[str]:
        """Former voters whose removal is not committed. They get no entries until it is.

        A replica starts no election once its log contains its removal. If the leader then fails before others have
        that entry, they may still need the replica's vote, and it refuses them because its log is longer: nobody
        can be elected. (Thesis 4.2.2 lets such a replica campaign instead, but pysyncobj always counts its own vote.)
        """
        changes = self._journal.positions(entry_types.MEMBERSHIP, self.commit_index + 1 - self.first_index)
        return {peer for at in changes for peer in Change.decode(self._journal[at][0]).before} - self.voters

    def acknowledged(self, peer: str, message: Message, alive_at: float) -> None:
        """Handle a reply to append_entries, without letting it rewind the pipeline (pysyncobj's lines 1080-1082).

        Args:
            alive_at: The last time at which the peer was certainly alive. pysyncobj would use the arrival time (line
                1083).
        """
        key, nexts = PeerId(peer), self._engine.next_indexes
        responded = self._engine.responded_at
        sent, last = nexts[key], responded.get(key, alive_at)
        if message["reset"]:
            matches = self._engine.match_indexes
            matches[key] = min(matches[key], message["next_node_idx"] - 1)
        self.deliver(peer, message)
        responded[key] = max(last, alive_at)
        if message["reset"]:
            self._engine.send_soon()  # the peer is waiting, so do not wait for the next heartbeat
        else:
            nexts[key] = max(nexts[key], sent)

    def install(self, snapshot: SnapshotMeta) -> None:
        """Switch to a snapshot whose state the state machine has adopted already."""
        align(self._journal, snapshot)
        self._engine.applied_index = max(self.applied_index, snapshot.index)
        self._commit(max(self.commit_index, snapshot.index))
        if not self.changes_after(snapshot.index):
            self.set_voters(snapshot.voters)

    def is_behind(self, peer: str) -> bool:
        """Return whether the log no longer contains the entry that `peer` needs next."""
        return self.replicates_to(peer) and self.next_index(peer) <= self.first_index

    def send_heartbeat(self, peer: str) -> None:
        self._hooks.send(peer, {"type": "heartbeat", "term": self.term, "commit_index": self.commit_index})

    def send_nothing_new(self, peer: str) -> None:
        """Send an empty append_entries, which serves as a heartbeat and carries the commit index."""
        prev = self.next_index(peer) - 1
        message = {"type": "append_entries", "term": self.term, "commit_index": self.commit_index}
        message |= {"entries": [], "prevLogIdx": prev, "prevLogTerm": self.term_at(prev)}
        self._hooks.send(peer, message)

    # --- callbacks of the engine -----------------------------------------------------------

    def may_campaign(self) -> bool:
        return self.is_voter and self._hooks.may_campaign()

    def election_timeout_s(self) -> float:
        return self.rng.uniform(self.config.election_timeout_min_s, self.config.election_timeout_max_s)

    def sendable(self) -> tuple[int, int]:
        return self.last_index, self.commit_index

    def entries_from(self, start: int | None, count: int | None, batch: bool) -> Sequence[Entry]:
        """Return log entries from an index on; none if that index is compacted.

        Args:
            count: The most entries to return, or None for all.
            batch: Whether to return as many as fit into one message, regardless of `count`.
        """
        if start is None or start < self.first_index:
            return []
        at = start - self.first_index
        if not batch:
            return self._journal[at:] if count is None else self._journal[at : at + count]
        return self._chunk(at, len(self._journal), self.config.append_batch_bytes)

    def _chunk(self, start: int, stop: int, bytes_max: int) -> Sequence[Entry]:
        """The entries at the journal's positions from `start` on, up to `bytes_max` in total, but at least one."""
        size, at = 0, start
        while at < stop:
            size += self._journal.size(at)
            if at > start and size > bytes_max:
                break
            at += 1
        return self._journal[start:at]

    def hold_commit(self) -> None:
        """Limit a leader's commit index to what its own disk holds.

        Within a tick, only a leader's commit index rises. The role is not checked here, because the node
        may have counted acknowledgements and then stepped down for lack of a quorum, in the same tick.
        """
        commit = self.commit_index
        if commit > self._commit_floor:
            allowed = max(self._commit_floor, min(commit, self._hooks.commit_limit()))
            if allowed != commit:
                self._commit(allowed)

    def _next_to_apply(self) -> Sequence[Entry]:
        count = min(self.commit_index - self.applied_index, self.config.apply_batch)
        if count <= 0:
            return ()
        at = self.applied_index + 1 - self.first_index
        return self._chunk(at, at + count, self.config.apply_batch_bytes)

    def _commit(self, index: int) -> None:
        self._engine.commit_index = index
        self._journal.setRaftCommitIndex(index)

    def set_voters(self, ids: Iterable[str]) -> None:
        """Set the voters, as a sequence of single additions and removals in the engine."""
        before, self.voters = self.voters, frozenset(ids)
        if before == self.voters:
            return
        with self._running:
            for peer in sorted(self.voters - before - {self.node_id}):
                if peer in self.observers and peer in self._wire.up:
                    self._wire.disconnected(peer, voter=False)
                self._engine.add_voter(peer)
            for peer in sorted(before - self.voters - {self.node_id}):
                self._engine.remove_voter(peer)
                if peer in self.observers and peer in self._wire.up:
                    self._wire.connected(peer, voter=False)
