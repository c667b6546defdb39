"""The traffic of one worker: answers queries, asks all other workers, and keeps the calls across restarts.

Each worker saves the calls that it knows in DATA_DIR/traffic/, and reads all files there when it starts. The first
worker of each replica also copies the calls of all others, so they outlive the loss of a replica.

A large worker computes its responses in a thread, one at a time, and says "pending" until they are ready; the asker
then asks again. So they neither block the event loop, nor have to fit into the time that the store allows a query.
The diagnosis, and readers of one service, first ask which destinations are degraded, and then only for their rates.
"""

import asyncio
import contextlib
import dataclasses
import logging
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import chain
from pathlib import Path

from msgspec.structs import replace

from cp.runtime import queries
from cp.runtime.background_tasks import BackgroundTasks
from cp.runtime.settings.schema import Config
from mesh.view import View
from observe.traffic import limits
from observe.traffic.counting.collector import Collector
from observe.traffic.edges import Query, decode_part, encode_part
from observe.traffic.history.keeper import HistoryKeeper
from observe.traffic.past import answerable
from observe.traffic.summary import Summary, Survey, summarise, survey_of
from raftmesh_base.private_files import remove_unfinished, write_private
from raftstore.errors import StoreError
from raftstore.port import Workers

log = logging.getLogger(__name__)

# The response is an encoded Part, or _PENDING.
WORKER_TRAFFIC = queries.Query("traffic", Query, bytes)
DISABLED = "proxies report no traffic, because traffic.enabled is false"
# Each query holds the responses of all workers in memory; further ones wait.
_QUERIES_AT_ONCE = 4
_PENDING = b"pending"
_ASK_AGAIN_S, _STORE_ERRORS_MAX = 0.2, 3
# While a thread computes, the event loop waits this long for the GIL after each system call. With Python's 5 ms, the
# reports of a large zone alone would take all its time.
_SWITCH_INTERVAL_S = 0.0005

type _Responses = Mapping[str, Sequence[bytes]]


@dataclasses.dataclass
class _Shared:
    """The cached summary for one query.

    Attributes:
        until: Its expiry on the monotonic clock.
    """

    lock: asyncio.Lock = dataclasses.field(default_factory=asyncio.Lock)
    summary: Summary | None = None
    until: float = 0.0


class Traffic:
    """One worker's traffic statistics service, which queries all workers and persists the observed calls.

    Args:
        workers: Reaches the other workers; None if this is the only one.
        saves: Whether to keep the calls in files.

    Attributes:
        unavailable: Why no traffic is collected, or "".
        of_zones: On Global, which has no proxies, this is queried instead of the workers.
    """

    def __init__(
        self,
        config: Config,
        view: Callable[[], View],
        workers: Workers | None = None,
        number: int = 0,
        clock: Callable[[], float] = time.time,
        *,
        saves: bool = True,
    ) -> None:
        self.collector = Collector(config, view, clock)
        self.unavailable = "" if config.traffic.enabled else DISABLED
        self.of_zones: Callable[[Query, float | None], Awaitable[Summary]] | None = None
        self.clock = clock
        self._config = config
        self._workers = workers
        self._number = number
        self._saves = saves
        self._has_restarted = False
        self._file = Path(config.raft.data_dir) / "traffic" / f"worker-{number}.calls"
        self.histories = HistoryKeeper(self.collector.table, self._file.with_suffix(".history"), workers)
        self._writing = threading.Lock()
        self._asking = asyncio.Semaphore(_QUERIES_AT_ONCE)
        self._shared: dict[tuple[Query, float | None], _Shared] = {}
        self._thread = ThreadPoolExecutor(1, "traffic")
        self._responses: dict[Query, tuple[float, Future[bytes]]] = {}  # each with the time of its query

    def start(self, background: BackgroundTasks) -> None:
        """Read the saved calls, and begin to save."""
        if self._saves:
            self.histories.read()
            self._read_calls()
        background.keep("saving calls", self._maintain)

    def _read_calls(self) -> None:
        for path in sorted(self._file.parent.glob("*.calls")):
            try:
                self.collector.merge(decode_part(path.read_bytes()))
                self._has_restarted |= path == self._file
            except (OSError, ValueError) as error:
                log.warning(
                    "traffic: %s cannot be read, and its calls count as not observed: %s", path, error
                )

    async def summary(self, query: Query, within_s: float | None = None) -> Summary:
        """Return the summed traffic of all workers of all replicas. Its warnings name those that did not respond.

        With `query.finds_degraded`, edges without a failure, a retry or a slow response may be missing. In a large
        zone, callers share the current rates for SHARED_S, so they must not change the edges' values. With `query.at`,
        the window is that of `answerable`.

        Args:
            within_s: The timeout, after which only this worker's counts are returned.
        """
        if self.unavailable:
            return Summary(query.seen_after, self.clock(), warnings=[self.unavailable])
        if query.at is not None:
            summary = await self._summarise(query, within_s)
            coarser = answerable(query, summary)
            return summary if coarser == query else await self._summarise(coarser, within_s)
        if query.series or query.degraded is not None or not self.collector.is_large():
            return await self._summarise(query, within_s)
        self._expire()
        key = replace(query, seen_after=round((self.clock() - query.seen_after) / limits.SHARED_S)), within_s
        shared = self._shared.get(key) or _Shared()
        if len(self._shared) < limits.SUMMARIES_SHARED_MAX:
            self._shared[key] = shared
        async with shared.lock:
            if shared.summary is None or time.monotonic() >= shared.until:
                shared.summary = await self._summarise(query, within_s)
                shared.until = time.monotonic() + limits.SHARED_S
            return dataclasses.replace(shared.summary, warnings=[*shared.summary.warnings])

    async def _summarise(self, query: Query, within_s: float | None) -> Summary:
        is_narrow = query.window_s is not None and (query.finds_degraded or query.service)
        query = replace(query, finds_degraded=False)
        async with self._asking:
            if self.of_zones is not None:
                return await self.of_zones(query, within_s)
            if is_narrow and within_s is None and self.collector.is_large():
                survey = await self.survey(query)
                query = replace(query, degraded=frozenset(survey.revisions) if survey.is_complete else None)
            began, warnings = self.clock(), []
            try:
                async with asyncio.timeout(within_s):
                    responses = await self._ask(query, self._ask_all)
            except TimeoutError:
                warnings = ["not all replicas responded in time"]
            except StoreError as error:
                warnings = [f"other replicas were not asked: {error}"]
            if warnings:
                responses = await self._ask(query, self._ask_own)
            # Large workers respond with the moment at which they were asked, however long that takes.
            now = began if self.collector.is_large() else self.clock()
            summary = await asyncio.to_thread(summarise, query, responses, now)
        summary.warnings += warnings
        return summary

    async def survey(self, query: Query) -> Survey:
        """Return the degraded destinations of all workers that respond, which costs little."""
        query = replace(query, finds_degraded=True)
        try:
            return survey_of(await self._ask_all(query))
        except StoreError:
            return survey_of(await self._ask_own(query))._replace(is_complete=False)

    def respond(self, query: Query) -> bytes:
        """Answer a WORKER_TRAFFIC query with this worker's encoded counts, or _PENDING until they are ready."""
        self.collector.follow_name()
        key = replace(query, seen_after=query.seen_after // limits.SHARED_S)
        if key not in self._responses:
            if not (query.slot and self.collector.is_large()):
                return self._part(self.collector, query)
            self._expire()
            if (
                sum(not future.done() for _, future in self._responses.values())
                >= limits.RESPONSES_PENDING_MAX
            ):
                return _PENDING
            snapshot = self.collector.snapshot()
            self._responses[key] = time.monotonic(), self._thread.submit(self._part, snapshot, query)
        _, response = self._responses[key]
        return response.result() if response.done() else _PENDING

    def _part(self, collector: Collector, query: Query) -> bytes:
        part = collector.respond(query)
        part.workers, part.has_restarted = self._config.workers, self._has_restarted
        return encode_part(part)

    def _expire(self) -> None:
        """Forget the summaries and responses for which nobody waits any more."""
        now = time.monotonic()
        self._shared = {
            key: shared for key, shared in self._shared.items() if shared.lock.locked() or now < shared.until
        }
        for newer, (key, (asked, response)) in enumerate(reversed([*self._responses.items()])):
            is_old = now - asked > limits.SHARED_S + limits.RESPONSE_S or newer >= limits.RESPONSES_MAX
            if is_old and (response.done() or response.cancel()):
                del self._responses[key]

    async def save(self, *, with_histories: bool = True) -> None:
        """Write the calls to this worker's file. A failure is logged, and the former file stays."""
        if self._saves:
            try:
                await asyncio.to_thread(self._write, self.collector.snapshot(), with_histories)
            except OSError as error:
                log.warning(
                    "traffic: cannot write %s; recent calls will be lost on restart: %s", self._file, error
                )

    async def copy_calls(self) -> None:
        """Learn the calls that the other workers know, as far as they answer."""
        with contextlib.suppress(StoreError):
            responses = await self._ask(Query(self.clock() - limits.CALLS_KEPT_S), self._ask_all)
            for data in chain(*responses.values()):
                with contextlib.suppress(ValueError):
                    self.collector.merge(decode_part(data))
                await asyncio.sleep(0)

    async def _ask(self, query: Query, ask: Callable[[Query], Awaitable[_Responses]]) -> _Responses:
        """Repeat a query until no replica's response is pending, for at most RESPONSE_S. Raises StoreError."""
        query = replace(query, slot=int(self.clock() // limits.SHARED_S))
        deadline = time.monotonic() + limits.RESPONSE_S
        complete: dict[str, Sequence[bytes]] = {}
        # A large worker can be too busy even to say that it is pending. Its own replica is known to be alive.
        pending = {self._config.raft.node_id} if self.collector.is_large() else set()
        errors = 0
        while True:
            try:
                responses = await ask(query)
            except StoreError:  # also when this worker was too busy to read the store's response in time
                errors += 1
                if not pending or errors >= _STORE_ERRORS_MAX:
                    raise
                continue
            for replica, parts in responses.items():
                if _PENDING in parts:
                    pending.add(replica)
                elif len(parts) > len(complete.get(replica, ())):
                    complete[replica] = parts
            if pending <= complete.keys() or time.monotonic() >= deadline:
                return {**responses, **complete}
            await asyncio.sleep(_ASK_AGAIN_S)

    async def _ask_all(self, query: Query) -> _Responses:
        if self._workers is None:
            return await self._ask_own(query)
        return (await queries.ask_all(self._workers, WORKER_TRAFFIC, query)).by_replica

    async def _ask_own(self, query: Query) -> _Responses:
        return {self._config.raft.node_id: [self.respond(query)]}

    async def _maintain(self) -> None:
        table, loop = self.collector.table, asyncio.get_running_loop()
        due, saved = loop.time(), table.added + table.plaintext.added
        while True:
            await asyncio.sleep(limits.SAVE_NEW_S)
            if self.collector.is_large():
                sys.setswitchinterval(_SWITCH_INTERVAL_S)
            self.collector.expire()
            self._expire()
            # The histories of a large table take too long to be saved this often.
            has_episodes = await self.histories.share() and not self.collector.is_large()
            if is_due := loop.time() >= due:
                due = loop.time() + limits.SAVE_S
                if self._number == 0 and self._workers is not None:
                    await self.copy_calls()
                table.expire_calls(self.clock())
            elif table.added + table.plaintext.added == saved and not has_episodes:
                continue
            saved = table.added + table.plaintext.added
            await self.save(with_histories=is_due or not self.collector.is_large())

    def _write(self, snapshot: Collector, with_histories: bool) -> None:
        with self._writing:
            if not (part := snapshot.respond(Query())).observed:
                return
            self._file.parent.mkdir(mode=0o700, exist_ok=True)
            remove_unfinished(self._file)
            write_private(self._file, encode_part(part))
            if with_histories:
                self.histories.write(snapshot.table, snapshot.clock())
