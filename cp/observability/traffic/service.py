"""The traffic of one worker: answers queries, asks all other workers, and keeps the calls across restarts.

Each worker saves the calls that it knows in DATA_DIR/traffic/, and reads all files there when it starts. The first
worker of each replica also copies the calls of all others, so they outlive the loss of a replica.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import threading
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from itertools import chain
from pathlib import Path

import msgspec

from cp.observability.traffic import limits
from cp.observability.traffic.counting.collector import Collector
from cp.observability.traffic.edges import Query, decode_part, encode_part
from cp.observability.traffic.summary import Summary, summarise
from cp.runtime.background_tasks import BackgroundTasks
from cp.runtime.settings.schema import Config
from mesh.view import View
from raftstore.errors import StoreError
from raftstore.port import Workers
from raftstore.private_files import remove_unfinished, write_private

log = logging.getLogger(__name__)

DISABLED = "proxies report no traffic, because traffic.enabled is false"
# Each query holds the responses of all workers in memory; further ones wait.
_QUERIES_AT_ONCE = 4


class Traffic:
    """workers: None if this is the only one. saves: to files. unavailable: why no traffic is collected, or "".
    of_zones: at Global, which has no proxies, it is asked instead of the workers."""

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
        self._writing = threading.Lock()
        self._asking = asyncio.Semaphore(_QUERIES_AT_ONCE)

    def start(self, background: BackgroundTasks) -> None:
        """Read the saved calls, and begin to save."""
        for path in (
            sorted(self._file.parent.glob("*.calls"))
            if self._saves and os.access(self._file.parent, os.R_OK)
            else ()
        ):
            try:
                self.collector.table.merge(decode_part(path.read_bytes()))
                self._has_restarted |= path == self._file
            except (OSError, ValueError) as error:
                log.warning(
                    "traffic: %s cannot be read, and its calls count as not observed: %s", path, error
                )
        background.keep("saving calls", self._maintain)

    async def summary(self, query: Query, within_s: float | None = None) -> Summary:
        """Return the response for all workers of all replicas; those that do not answer are named in its warnings.

        within_s: unless all have answered by then, return only what this worker knows.
        """
        if self.unavailable:
            return Summary(query.seen_after, self.clock(), warnings=[self.unavailable])
        async with self._asking:
            if self.of_zones is not None:
                return await self.of_zones(query, within_s)
            try:
                async with asyncio.timeout(within_s):
                    responses, warnings = await self._ask(query), []
            except TimeoutError:
                responses, warnings = self._own(query), ["not all replicas responded in time"]
            except StoreError as error:
                responses, warnings = self._own(query), [f"other replicas were not asked: {error}"]
            summary = await asyncio.to_thread(summarise, query, responses, self.clock())
        summary.warnings += warnings
        return summary

    def respond(self, query: bytes) -> bytes:
        """This worker's encoded Part for an encoded Query. Raises msgspec.DecodeError."""
        part = self.collector.respond(msgspec.msgpack.decode(query, type=Query))
        part.workers, part.has_restarted = self._config.workers, self._has_restarted
        return encode_part(part)

    async def save(self) -> None:
        """Write the calls to this worker's file. A failure is logged, and the former file stays."""
        part = self.collector.respond(Query())
        if self._saves and part.observed:
            try:
                await asyncio.to_thread(self._write, encode_part(part))
            except OSError as error:
                log.warning(
                    "traffic: cannot write %s; recent calls will be lost on restart: %s", self._file, error
                )

    async def copy_calls(self) -> None:
        """Learn the calls that the other workers know, as far as they answer."""
        with contextlib.suppress(StoreError):
            responses = await self._ask(Query(self.clock() - limits.CALLS_KEPT_S))
            for data in chain(*responses.values()):
                with contextlib.suppress(ValueError):
                    self.collector.table.merge(decode_part(data))
                await asyncio.sleep(0)

    async def _ask(self, query: Query) -> Mapping[str, Sequence[bytes]]:
        if self._workers is None:
            return self._own(query)
        return await self._workers.query_workers(msgspec.msgpack.encode(query))

    def _own(self, query: Query) -> Mapping[str, Sequence[bytes]]:
        return {self._config.raft.node_id: [self.respond(msgspec.msgpack.encode(query))]}

    async def _maintain(self) -> None:
        table, loop = self.collector.table, asyncio.get_running_loop()
        due, saved = loop.time(), table.added
        while True:
            await asyncio.sleep(limits.SAVE_NEW_S)
            self.collector.expire()
            if loop.time() >= due:
                due = loop.time() + limits.SAVE_S
                if self._number == 0 and self._workers is not None:
                    await self.copy_calls()
                table.expire_calls(self.clock())
            elif table.added == saved:
                continue
            saved = table.added
            await self.save()

    def _write(self, data: bytes) -> None:
        with self._writing:
            self._file.parent.mkdir(mode=0o700, exist_ok=True)
            remove_unfinished(self._file)
            write_private(self._file, data)
