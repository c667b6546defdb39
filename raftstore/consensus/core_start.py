"""Defines the Raft core's callbacks, and reconciles the log, the snapshot and the configured voters at startup.

These three are written at different times, so a crash can leave any combination: a snapshot newer than the log, a log
that starts before it, or an old log that a snapshot was to replace.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Any

from raftstore.consensus import entry_types
from raftstore.consensus.entry_types import Change
from raftstore.errors import Corrupt
from raftstore.log.wal import Wal


@dataclass(frozen=True, slots=True)
class Hooks:
    """The callbacks through which the Raft core acts on its environment.

    Attributes:
        send: Sends a message to a peer. It is called inside tick() and deliver().
        may_campaign: Returns whether to start an election, once the election timer has expired.
        commit_limit: Returns the last index that is durable on this node.
        apply: Takes a committed entry's index, term and payload (entry_types.py). It is called once per index, in
            order, and must not raise.
    """

    send: Callable[[str, dict[str, Any]], None]
    may_campaign: Callable[[], bool]
    commit_limit: Callable[[], int]
    apply: Callable[[int, int, bytes], None]


@dataclass(frozen=True, slots=True)
class SnapshotMeta:
    """A snapshot's last included log index and term, and the voters at that index."""

    index: int
    term: int
    voters: tuple[str, ...]


def align(journal: Wal, snapshot: SnapshotMeta | None) -> None:
    """Make the journal consistent with the snapshot: it either continues the snapshot, or is reset to start there.

    Raises Corrupt for a gap between the two. No crash causes one, because a snapshot is durable before the
    log below it is removed. So a file is missing, and the log above the gap may contain acknowledged entries.
    """
    covered = snapshot.index if snapshot is not None else 0
    if len(journal) and journal.first_index > covered + 1:
        what = (
            f"the newest snapshot ends at {covered}"
            if covered
            else "there is no snapshot of the earlier entries"
        )
        raise Corrupt(
            f"the log starts at index {journal.first_index} but {what}: restore the snapshot file, "
            "or rebuild this replica with --recover-from-peers"
        )
    if snapshot is None:
        return
    if len(journal):
        first, last = journal.first_index, journal.last_index
        if first == snapshot.index + 1:
            return
        if first <= snapshot.index <= last and journal.term(snapshot.index - first) == snapshot.term:
            return
    journal.clear()
    journal.add(entry_types.NO_OP, snapshot.index, snapshot.term)


def voters_at_start(
    journal: Wal, snapshot: SnapshotMeta | None, configured: Collection[str]
) -> Collection[str]:
    """Return the current voters: from the last change in the log, else from the snapshot, else as configured."""
    base = snapshot.index if snapshot else 0
    changes = journal.positions(entry_types.MEMBERSHIP, base + 1 - journal.first_index)
    if changes:
        return Change.decode(journal[changes[-1]][0]).after
    return snapshot.voters if snapshot else configured
