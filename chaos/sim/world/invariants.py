"""The invariants that are checked after every step, each with an exception of its own.

The first five are those of Raft (Ongaro and Ousterhout 2014, figure 3), the others are the store's
guarantees (docs/design/guarantees.md). `Observations` contains all entries, votes and commits of all replicas,
which no single replica knows. checker.py compares the cluster with them.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from chaos.sim.world.committed_log import CommittedLog
from raftstore.consensus.core_start import SnapshotMeta
from raftstore.errors import StoreError
from raftstore.state.machine import Applied


class Violation(AssertionError):
    """An invariant is violated; the class says which."""


class TwoLeaders(Violation):
    """Election safety: at most one leader per term."""


class TwoVotes(Violation):
    """A node votes at most once per term, restarts included."""


class LogMismatch(Violation):
    """Log matching: equal index and term mean equal entry and equal predecessor."""


class CommittedEntryMissing(Violation):
    """Leader completeness: a new leader has every committed entry."""


class CommitChanged(Violation):
    """State machine safety: all nodes apply the same entry at an index, and it never changes."""


class AppliedTwice(Violation):
    """A node applies each index once, in order."""


class AcknowledgedWriteLost(Violation):
    """Durable: no fault loses an acknowledged write."""


class NotExactlyOnce(Violation):
    """ExactlyOnce: each request id is applied once."""


class StaleRead(Violation):
    """Linearizable: a read sees every write that was acknowledged before it began."""


class NotFenced(Violation):
    """Fenced: a leader that cannot reach a quorum steps down within an election timeout."""


class NotConverged(Violation):
    """Convergent: after the faults have ended, all replicas are equal and the next write succeeds."""


class FeedBroken(Violation):
    """Ordered, Unique, Atomic, Reliable, Bookmarkable: a watch delivers the complete log in order."""


class TrailBroken(Violation):
    """Audited: each replica's audit trail has every applied write of a client once, with its former value."""


class NotLinearizable(Violation):
    """Linearizable: there is an order of all operations on a register that explains their results."""


class NotDurable(Violation):
    """Durable: when an entry is committed, it is on the disks of a majority."""


class IndexDecreased(Violation):
    """The commit index and the applied index of a process never decrease."""


class Disrupted(Violation):
    """One node with a faulty network does not cause elections among the others."""


class CorruptionNotFound(Violation):
    """A replica does not start with a corrupt log."""


class TornWriteRefused(Violation):
    """A torn write is removed at the next start, and not taken for corruption."""


class NodeCrashed(Violation):
    """No message, fault or schedule makes a node raise an unexpected exception."""


@contextmanager
def crashes_are_violations() -> Iterator[None]:
    """Turn an exception that a node raises into NodeCrashed. A Violation passes unchanged."""
    try:
        yield
    except (StoreError, AttributeError, LookupError, TypeError, ValueError, ArithmeticError) as error:
        raise NodeCrashed(f"{type(error).__name__}: {error}") from error


class Observations:
    """What all replicas have done since the start. Each method records one action, or raises the Violation that it is.

    current_term: the term of the node at the time of the action.
    """

    def __init__(self) -> None:
        self.leaders: dict[int, str] = {}  # by term
        self.committed_terms: dict[int, int] = {}  # index -> term
        self.committed_in_term: dict[
            int, int
        ] = {}  # index -> the term of the first replica that committed it
        self._votes: dict[tuple[str, int], str] = {}
        self._entries: dict[tuple[int, int], tuple[int, bytes]] = {}
        self._applied_index: dict[str, int] = {}
        self._effects: dict[str, int] = {}
        self._digests: dict[int, tuple[str, str]] = {}  # index -> (node, digest)
        self.announced: set[int] = set()  # terms in which a candidate or leader has sent a message
        self.term = 0  # the highest term in which a replica has voted
        self.log = CommittedLog()

    def entry_written(self, index: int, term: int, term_before: int, payload: bytes) -> None:
        known = self._entries.setdefault((index, term), (term_before, payload))
        # A log that starts at a snapshot writes a placeholder without a predecessor.
        if term_before >= 0 and known[0] >= 0 and known != (term_before, payload):
            raise LogMismatch(f"entry {index} of term {term} was written with different contents")

    def voted(self, node: str, term: int, vote: str) -> None:
        self.term = max(self.term, term)
        before = self._votes.setdefault((node, term), vote)
        if before != vote:
            raise TwoVotes(f"{node} voted for {before} and for {vote} in term {term}")

    def voted_for_leader(self, node: str, term: int, leader: str) -> None:
        """A readmitted replica records a vote for the present leader, so that it elects no other one in this term.
        It may have voted for another candidate before it lost its disk: that vote did not decide the election.
        Its votes for itself in later terms, which it did not win, were only counted by the process that has ended."""
        if self.leaders.get(term) != leader:
            raise TwoVotes(f"{node} votes for {leader} at its readmission, which does not lead term {term}")
        self._votes[node, term] = leader
        for later in range(term + 1, self.term + 1):
            if self._votes.get((node, later)) == node and self.leaders.get(later) != node:
                del self._votes[node, later]

    def term_lost(self, term: int) -> None:
        """The only voter elects itself without a message, and appends at once. If it crashes before the term is on its
        disk, and has neither sent nor committed anything in it, the term never existed and may be used again."""
        if term not in self.announced and term not in self.committed_terms.values():
            self.leaders.pop(term, None)
            self._entries = {key: entry for key, entry in self._entries.items() if key[1] != term}

    def restarted(self, node: str, applied_index: int) -> None:
        self._applied_index[node] = applied_index

    def snapshot_installed(self, node: str, meta: SnapshotMeta, current_term: int) -> None:
        self._applied_index[node] = meta.index
        self.committed(node, meta.index, meta.term, current_term)

    def committed(self, node: str, index: int, term: int, current_term: int) -> None:
        """`node` considers the entry committed."""
        self.committed_in_term.setdefault(index, current_term)
        known = self.committed_terms.setdefault(index, term)
        if known != term:
            raise CommitChanged(
                f"{node} committed entry {index} of term {term}; before, it was of term {known}"
            )

    def applied(
        self, node: str, index: int, term: int, applied: Applied, current_term: int, digest: str = ""
    ) -> None:
        """digest: of the resulting state; "": unknown."""
        if index <= self._applied_index.get(node, 0):
            raise AppliedTwice(f"{node} applied {index} after {self._applied_index[node]}")
        self._applied_index[node] = index
        self.committed(node, index, term, current_term)
        for event in applied.events:
            first = self._effects.setdefault(event.request_id, index)
            if first != index:
                raise NotExactlyOnce(f"{event.request_id} was applied at {first}, and on {node} at {index}")
        if not self.log.add(index, applied.events, applied.revisions):
            raise CommitChanged(
                f"entry {index} has other events on {node} than on the first replica that applied it"
            )
        other, known = self._digests.setdefault(index, (node, digest))
        if known != digest:
            raise NotConverged(f"{other} and {node} differ at index {index}: {known} and {digest}")
