"""Maintain the live view: a worker's in-memory copy of all resources, updated from the store's feed of commits.

A commit becomes visible in one step, between two iterations of the event loop: the view is replaced, its index
advances, and the subscribers are notified of the changes. No reader ever sees half a transaction.

At startup, a worker requests the oldest state that the store keeps, and replays the later commits into its history, so
that reads of past states and the audit log survive a restart. Readers do not see these old states as current: the view
appears when it has caught up.

The feed may break, for example when the store process restarts. It then resumes after the last index. If that index is
compacted, a snapshot comes instead. Its difference from the previous view is reported to the subscribers as one change,
so that none has to start again.

A state with records that this build cannot decode becomes visible only after `before_skipping` has allowed it.
"""

import asyncio
import contextlib
import heapq
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable
from contextlib import aclosing
from typing import cast

from cp.limits import CATCH_UP_RETRY_S, FEED_RETRY_S_MAX, FEED_RETRY_S_MIN, FOLD_S_MAX, INDEX_WAIT_S
from cp.runtime.metrics import Metrics
from cp.runtime.view.clock import Clock
from cp.runtime.view.history import History
from mesh.documents.codec import decode_value
from mesh.errors import BadRequest
from mesh.quarantine.unreadable import strictest_reading
from mesh.resource import ResourceKey
from mesh.tasks.backoff import Backoff
from mesh.view import Change, Changes, Unreadable, View
from raftstore.errors import Compacted, StoreError, Unavailable
from raftstore.port import Store
from raftstore.types import (
    OLDEST,
    Bookmark,
    Commit,
    FeedItem,
    Op,
    Record,
    SnapshotChunk,
    SnapshotEnd,
    SnapshotStart,
)

log = logging.getLogger(__name__)

UNCONFIRMED = "no quorum has confirmed this replica's keys and roles; use another replica, or retry"
UNREADABLE_LOGGED_MAX = 20

# Called on the event loop after each step. The commit is None for a snapshot.
type Subscriber = Callable[[View, Changes, Commit | None], None]


class _Undecided(Exception):
    """Raised when a feed item would skip an unreadable record. The item is applied again after `before_skipping`."""


class LiveView:
    """A worker's newest view of all resources, with its recent history. `run` keeps it up to date.

    Attributes:
        view: The resources at the newest log index that this worker has applied.
        ready: Whether the view has been loaded. It is False at startup, and while a snapshot is awaited because the
            feed's position was compacted.
        has_synced_view: Whether `catch_up` has returned, so that an empty view means an empty cluster.
        was_current: Whether a quorum has confirmed the view at some time since this worker started.
        stale_reason: The reason why other replicas may have newer state; otherwise "" (cp/runtime/view/catch_up.py).
        is_unconfirmed: Whether the last attempt to have a quorum confirm the view has failed. This precedes `cut_off`.
        cut_off: The reason why no quorum has confirmed the view for some time; "" if one has.
        unreadable: The records that this build cannot decode. The view has their previous version, or none.
        before_skipping: Awaited before a view without newly unreadable records becomes visible. It raises to prevent
            that (cp/runtime/view/unreadable.py).
        history: The most recent commits and their views.
        clock: The wall-clock time on which the replicas agree.
    """

    def __init__(self, store: Store, metrics: Metrics | None = None) -> None:
        self._store = store
        self.metrics = metrics or Metrics()
        self._subscribers: dict[Subscriber, Changes] = {}  # with the changes that each failed to process
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []
        self._waits = 0
        self._moved = asyncio.Event()
        self._snapshot: list[Record] | None = None
        self._closed = False
        self._following: asyncio.Timeout | None = None  # expires when the feed must restart
        self._repaired: asyncio.Future[None] | None = None  # set while a repair awaits its snapshot
        self._distrusted: frozenset[ResourceKey] = frozenset()  # resources to replace, whatever their version
        self._replayed: View | None = None  # the state so far, while the history is replayed at startup
        self._is_undecided = False  # `unreadable` has grown since `before_skipping` returned
        self.unreadable: dict[ResourceKey, Unreadable] = {}
        self.before_skipping: Callable[[], Awaitable[None]] | None = None
        self.view = View.empty()
        self.ready = False
        self.has_synced_view = False
        self.stale_reason = ""
        self.was_current = False
        self.is_unconfirmed = False
        self.cut_off = ""
        self.history = History(self.view)
        self.clock = Clock()

    @property
    def index(self) -> int:
        """The log index of the view."""
        return self.view.index

    # --- reading --------------------------------------------------------------------------

    async def wait_for(self, index: int, timeout_s: float) -> bool:
        """Wait until the view reflects everything up to `index`; returns False after the timeout."""
        if self.index >= index and self.ready:
            return True
        reached = asyncio.get_running_loop().create_future()
        self._waits += 1
        heapq.heappush(self._waiting, (index, self._waits, reached))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await reached
        return reached.done() and not reached.cancelled()

    async def confirmed(self) -> View:
        """Return a view with everything that was committed before this call (Raft's ReadIndex).

        Raises:
            StoreError: No quorum responds, or the view does not catch up in time.
        """
        await self.reach(await self._store.read_index(timeout_s=INDEX_WAIT_S))
        return self.view

    async def reach(self, index: int) -> None:
        """Wait until the view includes a committed index. Raises Unavailable after INDEX_WAIT_S."""
        if not await self.wait_for(index, INDEX_WAIT_S):
            raise Unavailable("this replica is behind its cluster; use another replica, or retry")

    async def recheck_if_rejected[T](self, check: Callable[[], T], *rejections: type[Exception]) -> T:
        """Return the result of a credential check. If it raises a rejection, repeat it on a confirmed view.

        A stale view may be missing a signing key or a role, and clients take a rejection as final.

        Raises:
            Unavailable: The view cannot be confirmed. The message is fit for an unauthenticated client.
        """
        with contextlib.suppress(*rejections):
            return check()
        try:
            await self.confirmed()
        except StoreError as error:
            raise Unavailable(UNCONFIRMED) from error
        return check()

    async def catch_up(self) -> None:
        """If the view is empty, wait until it has commits, or until a quorum confirms that there are none.

        A replica that joins, or whose log was lost, starts empty, and so does a new cluster. Only the leader can tell
        these apart. A proxy that received an empty configuration would drop its own.
        """
        if self.index == 0:
            await self.become_current(lambda: self.index > 0)
        self.has_synced_view = True

    async def become_current(self, suffices: Callable[[], bool] = lambda: False) -> None:
        """Wait until the view includes all that was committed before this call. This needs a quorum.

        Args:
            suffices: Called after each failed attempt. If it returns True, the wait ends early.
        """
        reported = ""
        while True:
            try:
                committed = await self._store.read_index(timeout_s=INDEX_WAIT_S)
            except StoreError as error:
                if str(error) != reported:
                    reported = str(error)
                    log.info("waiting for the cluster's log: %s", reported)
                await asyncio.sleep(CATCH_UP_RETRY_S)
            else:
                if await self.wait_for(committed, INDEX_WAIT_S):
                    return
            if suffices():
                return

    def at(self, index: int) -> tuple[int, View]:
        """Return an index and the view at it. For an index in the future, return the newest index and view.

        Raises:
            Compacted: The index is before the retained history.
        """
        if index >= self.index:
            return self.index, self.view
        return index, self.history.at(index)

    async def commits(self, after: int) -> AsyncIterator[Commit | Bookmark]:
        """Yield every commit after the index `after` until `close`, and a Bookmark whenever the reader has caught up.

        Raises:
            Compacted: The reader's position is before the retained history, at the start or later.
        """
        while not self._closed:
            # Read the index first: commits that arrive while the reader processes these are for the next iteration.
            moved, index = self._moved, self.index
            for commit in self.history.after(after):
                yield commit
            after = max(after, index)
            yield Bookmark(after)
            await moved.wait()

    def subscribe(self, subscriber: Subscriber) -> Callable[[], None]:
        """Call `subscriber` on the event loop after each change. Return a function that unsubscribes it.

        If the subscriber raises, the same changes are reported again with the next change, or a few seconds later.
        """
        self._subscribers[subscriber] = Changes.none()

        def unsubscribe() -> None:
            del self._subscribers[subscriber]

        return unsubscribe

    @property
    def is_closed(self) -> bool:
        """Whether `close` was called, because the worker is stopping."""
        return self._closed

    def close(self) -> None:
        """End all iterators of `commits`, because the worker is stopping."""
        self._closed = True
        self._moved.set()

    # --- following the feed ---------------------------------------------------------------

    async def repair(self, keys: Iterable[ResourceKey] = ()) -> None:
        """Replace an incorrect view with a snapshot of the store, and restart the feed from there.

        The view is served as it is until the snapshot has arrived, which is when this returns.

        Args:
            keys: The resources to replace even if their version matches the store's.
        """
        loop = asyncio.get_running_loop()
        repaired = self._repaired = self._repaired or loop.create_future()
        self._distrusted |= frozenset(keys)
        if self._following is not None:
            self._following.reschedule(loop.time())
        await asyncio.shield(repaired)

    async def run(self) -> None:
        """Follow the feed until cancelled, and resume it after each break."""
        backoff = Backoff(FEED_RETRY_S_MIN, FEED_RETRY_S_MAX)
        while True:
            before = self.index
            try:
                await self._follow()
            except Compacted as error:
                log.warning(
                    "the log was compacted past this worker's position: %s; loading a snapshot", error
                )
                self.ready = False
                continue
            except (StoreError, OSError, EOFError) as error:
                log.warning(
                    "the store's event feed was interrupted at index %d: %s; resuming", self.index, error
                )
            self.metrics.feed_reconnects.inc()
            if self.index > before:
                backoff.succeeded()
            await asyncio.sleep(backoff.failed())

    async def _follow(self) -> None:
        """Apply the feed's items until it ends, or until `repair` interrupts it."""
        yielded_at = 0.0
        try:
            async with (
                asyncio.timeout(None) as self._following,
                aclosing(cast("AsyncGenerator[FeedItem]", self._store.feed(self._wanted()))) as items,
            ):
                async for item in items:
                    try:
                        self.fold(item)
                    except _Undecided:
                        await self._decide_and_fold(item)
                    yielded_at = await self._yield_to_others(yielded_at)
        except TimeoutError:
            if self._repaired is None:
                raise
        finally:
            self._following = None

    async def _decide_and_fold(self, item: FeedItem) -> None:
        """Await `before_skipping`, and then apply the item without its unreadable records."""
        decide = self.before_skipping
        assert decide is not None
        await decide()
        self.before_skipping = None
        try:
            self.fold(item)
        finally:
            self.before_skipping = decide

    async def _yield_to_others(self, yielded_at: float) -> float:
        """Let other tasks run if FOLD_S_MAX has passed since `yielded_at`. Return when they last ran, in loop time.

        A feed with a backlog never waits by itself, and requests must be answered meanwhile.
        """
        loop = asyncio.get_running_loop()
        if loop.time() - yielded_at < FOLD_S_MAX:
            return yielded_at
        await asyncio.sleep(0)
        return loop.time()

    def _wanted(self) -> int | None:
        """Return where the feed must begin: after an index, at OLDEST to replay the history, or None for a snapshot.

        The history is requested only once, because a later replay would move the view backwards.
        """
        if self._repaired is not None:
            return None
        if self.ready:
            return self.index
        is_first = self.index == 0 and self._replayed is None
        self._replayed = self.view if is_first else None
        return OLDEST if is_first else None

    def fold(self, item: FeedItem) -> None:
        """Apply one item of the feed. This never awaits, so each step is visible as a whole or not at all."""
        match item:
            case SnapshotStart():
                self._snapshot = []
            case SnapshotChunk(records):
                if self._snapshot is not None:
                    self._snapshot += records
            case SnapshotEnd(index):
                self._finish_snapshot(index)
                self._snapshot = None
            case Commit(index):
                if index > self.index:
                    self._commit(item)
            case Bookmark(index):
                if self._replayed is not None:
                    self._finish_replay(index)
                elif self.ready:
                    if index > self.index:
                        self._move(self.view.with_changes(index, ())[0])
                    self._notify(Changes.none(), None)

    def _finish_snapshot(self, index: int) -> None:
        """Replace the view with the received snapshot, and report the difference. A replay only starts from it."""
        records = self._snapshot or []
        if self.unreadable:
            kept = {(ResourceKey(*record.key), record.version) for record in records}
            self.unreadable = {
                key: unreadable
                for key, unreadable in self.unreadable.items()
                if (key, unreadable.version) in kept
            }
        if self._replayed is not None:
            changed = [change for record in records for change in self._put(record)]
            self._replayed, _ = View.empty().with_changes(index, changed)
            self.history = History(self._replayed)
            return
        changed = []
        present = set()
        for record in records:
            present.add(ResourceKey(*record.key))
            known = self.view.get(*record.key)
            if known is None or known.version != record.version or known.key in self._distrusted:
                changed += self._put(record)
        changed += [(resource.key, None) for resource in self.view if resource.key not in present]
        self._check_decided()
        view, changes = self.view.with_changes(index, changed)
        view = view.with_unreadable(self.unreadable)
        self.history = History(view)
        self.ready = True
        self._move(view)
        self._notify(changes, None)
        if self._repaired is not None:
            self._repaired.set_result(None)
            self._repaired, self._distrusted = None, frozenset()

    def _finish_replay(self, index: int) -> None:
        """Make the replayed state the view, and report all its resources to the subscribers as one change."""
        assert self._replayed is not None
        self._check_decided()
        view, _ = self._replayed.with_changes(index, ())
        self._replayed = None
        self.ready = True
        self._move(view)
        self._notify(view.everything(), None)

    def _commit(self, commit: Commit) -> None:
        changed: list[Change] = []
        for event in commit.events:
            if event.op is Op.DELETE or event.value is None:
                changed.append((ResourceKey(*event.key), None))
                self.unreadable.pop(ResourceKey(*event.key), None)
            else:
                changed += self._put(
                    Record(event.key, event.value, event.index, event.created_ms, event.time_ms)
                )
        if self._replayed is not None:
            self._replayed = self._replayed.with_changes(commit.index, changed)[0].with_unreadable(
                self.unreadable
            )
            self.history.append(commit, self._replayed)
            return
        self._check_decided()
        view, changes = self.view.with_changes(commit.index, changed)
        view = view.with_unreadable(self.unreadable)
        self.history.append(commit, view)
        self._move(view)
        self._notify(changes, commit)

    def _put(self, record: Record) -> list[Change]:
        """Decode a record into a list with its change to the view. If it is unreadable, note that and return no change.

        Keeping the previous state is better than a deletion that nobody requested.
        """
        key = ResourceKey(*record.key)
        try:
            resource = decode_value(key, record.value, record.version, record.created_ms, record.modified_ms)
        except BadRequest as error:
            if key not in self.unreadable or self.unreadable[key].version != record.version:
                level = logging.ERROR if len(self.unreadable) < UNREADABLE_LOGGED_MAX else logging.DEBUG
                log.log(level, "this release cannot read the record at index %d: %s", record.version, error)
                substitute = strictest_reading(key, record.value)
                self.unreadable[key] = Unreadable(record.version, str(error), substitute)
                self._is_undecided = True
            return []
        if self.unreadable:
            self.unreadable.pop(key, None)
        return [(key, resource)]

    def _check_decided(self) -> None:
        """Raise _Undecided if the next view would skip an unreadable record that `before_skipping` has not allowed."""
        if self._is_undecided and self.unreadable and self.before_skipping is not None:
            raise _Undecided
        self._is_undecided = False

    def _move(self, view: View) -> None:
        """Replace the view, and wake the tasks that wait for its index."""
        self.view = view.with_unreadable(self.unreadable)
        while self._waiting and self._waiting[0][0] <= view.index and self.ready:
            reached = heapq.heappop(self._waiting)[2]
            if not reached.done():
                reached.set_result(None)
        self.wake_readers()

    def wake_readers(self) -> None:
        """Make each reader of `commits` get its next item, at least a Bookmark."""
        moved, self._moved = self._moved, asyncio.Event()
        moved.set()

    def _notify(self, changes: Changes, commit: Commit | None) -> None:
        """Pass the changes to each subscriber, together with any that it failed to process earlier."""
        for subscriber, owed in tuple(self._subscribers.items()):
            unreported = owed.union(changes) if owed else changes
            if not unreported and commit is None:
                continue
            try:
                subscriber(self.view, unreported, commit)
            except Exception:  # one broken subscriber must not stop the feed
                log.exception(
                    "a subscriber of the view failed at index %d; the changes will be reported again",
                    self.index,
                )
                owed = unreported
            else:
                owed = Changes.none()
            if subscriber in self._subscribers:  # it may have unsubscribed itself
                self._subscribers[subscriber] = owed
