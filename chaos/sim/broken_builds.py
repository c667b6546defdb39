"""Deliberately broken builds: each lacks one rule, and the tests must detect each of them.

Otherwise, tests that pass would prove little.
"""

from collections.abc import Collection
from dataclasses import replace
from typing import Any

from chaos.sim.broken_shell import SHELLS
from chaos.sim.world.machine import ForgetsRequests
from chaos.sim.world.replica import Build, ObservedWal, SmallWrites
from raftstore.consensus.filters.append import AppendFilter
from raftstore.consensus.filters.context import Context
from raftstore.consensus.filters.election import ElectionFilter
from raftstore.consensus.filters.message_filter import MessageFilter
from raftstore.consensus.filters.messages import BadMessage, Message
from raftstore.consensus.filters.read_index import OnRead, ReadFilter
from raftstore.consensus.node import Node
from raftstore.errors import StoreError
from raftstore.limits import FEED_BOOKMARK_S
from raftstore.log.disk import Disk
from raftstore.state.feed import Feed, Reader
from raftstore.state.records import Requests, State
from raftstore.state.snapshot import prune
from raftstore.state.trail import LISTED
from raftstore.types import FeedItem

# pysyncobj's default for leaderFallbackTimeout, in seconds.
STOCK_FALLBACK_S = 30.0


# --- without the message filter: pysyncobj's own message handling -----------------------------------


class _StockElection(ElectionFilter):
    def may_campaign(self) -> bool:
        return True


class _StockRead(ReadFilter):
    """pysyncobj has no linearizable read; its users read the leader's state."""

    def read(self, on_done: OnRead) -> None:
        on_done(self.core.commit_index if self.core.is_leader else None)


class _NoFilter(MessageFilter):
    election_type = _StockElection
    read_type = _StockRead

    def outgoing(self, peer: str, message: Message) -> None:
        if message["type"] == "heartbeat":
            self.context.snapshot_needed(peer)
            message = {**message, "type": "append_entries", "serialized": None}
        # The send queues need the term of a reply (raftstore/replica/send_queues.py); the receiving core ignores it.
        self.context.send(peer, {"term": self.context.core.term, **message})

    def incoming(self, peer: str, message: object) -> BadMessage | None:
        assert isinstance(message, dict)
        if "entries" in message:
            message["entries"] = [tuple(entry) for entry in message["entries"]]
        if message["type"] != "next_node_idx" or self.core_replicates_to(peer):
            self.context.core.deliver(peer, message)
        return None

    def core_replicates_to(self, peer: str) -> bool:
        return self.context.core.replicates_to(peer)


class StockNode(Node):
    """pysyncobj without our message filter: no durability, and its default leaderFallbackTimeout."""

    filter_type = _NoFilter

    def __init__(self, *args: object, **kwargs: object) -> None:
        super().__init__(*args, **kwargs)  # type: ignore[arg-type]
        self._core._engine.conf.leaderFallbackTimeout = STOCK_FALLBACK_S

    def _commit_limit(self) -> int:
        return self._core.last_index

    def _change_refusal(self, op: str, node_id: str) -> str:
        return ""


# --- one missing rule --------------------------------------------------------------------


class _AcksBeforeSync(AppendFilter):
    def is_durable(self, index: int) -> bool:
        return True


class _NoConflictTest(AppendFilter):
    def only_what_is_new(self, message: Message) -> tuple[Message, int | None]:
        return message, None


class _NoTermInAcks(AppendFilter):
    def receive_reply(self, peer: str, message: Message) -> BadMessage | None:
        return super().receive_reply(peer, {**message, "term": self.core.term})


class _DelayedRepliesCount(AppendFilter):
    """A reply counts for check-quorum from its arrival, regardless of its delay."""

    def _evidence(self, peer: str, q: int) -> float:
        return self.context.clock()


class _NoPreVote(ElectionFilter):
    def may_campaign(self) -> bool:
        return True

    def _is_sticky(self) -> bool:
        return False


class _NoReadQuorum(ReadFilter):
    def read(self, on_done: OnRead) -> None:
        if self.core.is_leader:
            on_done(self.core.commit_index)
        else:
            super().read(on_done)


class _ReadIdsRepeat(ReadFilter):
    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._number = 0


def _with(
    append: type[AppendFilter] = AppendFilter,
    election: type[ElectionFilter] = ElectionFilter,
    read: type[ReadFilter] = ReadFilter,
) -> type[Node]:
    class BrokenFilter(MessageFilter):
        append_type = append
        election_type = election
        read_type = read

    class BrokenNode(Node):
        filter_type = BrokenFilter

    return BrokenNode


class _LeaderCountsUnsynced(Node):
    def _commit_limit(self) -> int:
        return self._core.last_index


class _CommitsWhileSteppingDown(Node):
    """Only a leader that is still leader at the end of a tick is restricted to entries on its disk."""

    def _commit_limit(self) -> int:
        return super()._commit_limit() if self.is_leader else self.last_index


class _TwoChangesAtOnce(Node):
    def _change_refusal(self, op: str, node_id: str) -> str:
        return ""


class _NoCheckQuorum(Node):
    def __init__(self, *args: object, **kwargs: object) -> None:
        super().__init__(*args, **kwargs)  # type: ignore[arg-type]
        self._core._engine.conf.leaderFallbackTimeout = STOCK_FALLBACK_S


class _VoteNotDurable(ObservedWal):
    """Messages that contain a term or vote do not wait for the disk."""

    @property
    def hard_state_durable(self) -> bool:
        return True


class _ResumesAtHead(Feed):
    """A resumed watch continues with the next commit, regardless of its last index."""

    def reader(self, after: int | None = None, *, bookmark_s: float = FEED_BOOKMARK_S) -> Reader:
        if after is None:
            return super().reader(bookmark_s=bookmark_s)
        return Reader(self, self._nodes[-1], after, bookmark_s=bookmark_s)


class _TimerFirst(Reader):
    """A bookmark that is due is delivered before waiting commits."""

    def next(self, now: float) -> FeedItem | None:
        if self._snapshot is None and now >= self.bookmark_at > 0:
            self.bookmark_at = now + self._bookmark_s
            return self._bookmark()
        return super().next(now)


class _BookmarksOvertakeCommits(Feed):
    reader_type = _TimerFirst


class _SkipsOnOverload(Feed):
    """A reader that is too slow continues at the oldest retained commit, as with a bounded queue."""

    def _drop(self, count: int, onward: Any = None) -> None:
        super()._drop(
            count, onward or self._nodes[min(self._first + max(0, count) + 1, len(self._nodes) - 1)]
        )


class _DeletesSnapshotBeingWritten(SmallWrites):
    """Deletes old snapshots, including the file that is being written."""

    @staticmethod
    def prune(disk: Disk, spare: Collection[str] = ()) -> list[str]:
        return prune(disk)


class _SnapshotsForgetRequests(SmallWrites):
    """Snapshots do not contain the request ids."""

    def _state(self) -> State:
        return replace(super()._state(), requests=Requests())


class _SnapshotsOmitTheTrail(SmallWrites):
    """Snapshots contain only what the feed does, so the audit trail ends at each restart."""

    def _state(self) -> State:
        state = super()._state()
        for record in list(state.scan(LISTED)):
            state = replace(state, records=state.records.delete(record.key))
        return state


STOCK = Build("message-filter-off", node=StockNode)
BROKEN: tuple[Build, ...] = (
    STOCK,
    Build("acknowledge-before-fsync", node=_with(append=_AcksBeforeSync)),
    Build("leader-counts-what-is-not-on-disk", node=_LeaderCountsUnsynced),
    Build("vote-not-durable", wal=_VoteNotDurable),
    Build("no-term-in-acknowledgements", node=_with(append=_NoTermInAcks)),
    Build("request-id-table-dropped", machine=ForgetsRequests),
    Build("resume-by-head-only", feed=_ResumesAtHead),
    Build("watch-skips-on-overload", feed=_SkipsOnOverload),
    Build("bookmarks-overtake-commits", feed=_BookmarksOvertakeCommits),
    Build("stale-read-served-as-linearizable", node=_with(read=_NoReadQuorum)),
    Build("no-conflict-test", node=_with(append=_NoConflictTest)),
    Build("snapshots-forget-requests", compactor=_SnapshotsForgetRequests),
    Build("snapshots-omit-the-trail", compactor=_SnapshotsOmitTheTrail),
    Build("read-ids-repeat", node=_with(read=_ReadIdsRepeat)),
    Build("two-changes-at-once", node=_TwoChangesAtOnce),
    Build("no-pre-vote", node=_with(election=_NoPreVote)),
    Build("no-check-quorum", node=_NoCheckQuorum),
    Build("delayed-replies-count-for-a-quorum", node=_with(append=_DelayedRepliesCount)),
    Build("commits-while-stepping-down", node=_CommitsWhileSteppingDown),
    Build("deletes-a-snapshot-that-is-being-written", compactor=_DeletesSnapshotBeingWritten),
    *SHELLS,
)


def by_name(name: str) -> Build:
    """Raises StoreError for an unknown name, with the known ones."""
    for build in BROKEN:
        if build.name == name:
            return build
    raise StoreError(f"unknown broken build {name!r}; use one of {', '.join(b.name for b in BROKEN)}")
