"""Group commit: one write and one fdatasync for all waiting records, in a thread of its own (Lane.LOG). Sans-io.

While one batch is being written, the next accumulates in memory; so under higher load, more
writes share a sync. The event loop never blocks. Term and vote must be durable before a message
that contains them is sent (Raft, figure 2); so during elections the messages wait
(Node.drain_outbox), not the loop.

A full disk does not end the process: unwritten data is kept, and written again every RETRY_S. Neither
does a lack of file descriptors, or a disk that stalls: while a write does not return, nothing becomes durable, so
another replica should lead. Any other disk failure ends the process (see errors.DiskFailed).
"""

import logging
from collections import deque
from collections.abc import Callable
from functools import partial

from raftstore.driver.interface import Driver, Lane
from raftstore.errors import DiskFull, OutOfDescriptors
from raftstore.log import Batch, Wal

log = logging.getLogger(__name__)

RETRY_S = 1.0
# Longer than a short delay of a busy disk, shorter than a client's timeout (5 s).
STALLED_S = 2.0
# The disk's speed is judged by its last syncs, if there are enough recent ones.
SAMPLES_MIN = 3
SAMPLES_MAX = 9
SAMPLE_AGE_S_MAX = 900.0


class GroupCommit:
    """Writes a WAL's pending records in a background thread, with one fdatasync per batch.

    Args:
        on_durable: Is called after a batch has been synced.
        on_failed: Is called with a fatal disk error, after which the process must exit.

    Attributes:
        full: The error message while the disk is full, or "".
        under_way: The batch that is being written.
    """

    def __init__(
        self,
        wal: Wal,
        driver: Driver,
        *,
        on_durable: Callable[[], None],
        on_failed: Callable[[BaseException], None],
    ) -> None:
        self.full = ""
        self.syncs = 0
        self.under_way: Batch | None = None
        self._wal = wal
        self._driver = driver
        self._on_durable = on_durable
        self._on_failed = on_failed
        self._writing_since = 0.0
        self._closed = False
        self._samples: deque[tuple[float, float]] = deque(
            maxlen=SAMPLES_MAX
        )  # the end and duration of each sync

    @property
    def sync_s(self) -> float:
        """The median duration of the recent syncs, in seconds; 0 if there were too few."""
        oldest = self._driver.clock() - SAMPLE_AGE_S_MAX
        durations = sorted(duration_s for ended_at, duration_s in self._samples if ended_at >= oldest)
        return durations[(len(durations) - 1) // 2] if len(durations) >= SAMPLES_MIN else 0.0

    @property
    def problem(self) -> str:
        """Why this replica should not lead: its disk is full or stalls. "" if neither is the case."""
        if self.full or self.under_way is None:
            return self.full
        seconds = self._driver.clock() - self._writing_since
        return (
            f"the disk is stalled: a write has taken longer than {STALLED_S:g} s"
            if seconds > STALLED_S
            else ""
        )

    def schedule(self) -> bool:
        """Start a write if records are waiting and no write is under way. Returns whether it did."""
        if self.under_way is not None or self.full or self._closed or not self._wal.pending():
            return False
        batch = self._wal.take()
        if batch is not None:
            self._start(batch)
        return batch is not None

    def close(self) -> None:
        """Start no more writes. Waiting records are written when the log is closed, after the current batch."""
        self._closed = True

    def _start(self, batch: Batch) -> None:
        self.under_way, self._writing_since = batch, self._driver.clock()
        self._driver.run(Lane.LOG, partial(self._timed_write, batch), partial(self._written, batch))

    def _timed_write(self, batch: Batch) -> float:
        """Write a batch, and return the seconds that it took. This excludes any delay in the event loop."""
        began = self._driver.effort()
        self._wal.write(batch)
        return self._driver.effort() - began

    def _written(self, batch: Batch, result: float | BaseException) -> None:
        self.under_way = None
        if isinstance(result, DiskFull):
            self._wait_for_space(result)
            return
        if isinstance(result, BaseException):
            self._on_failed(result)
            return
        if self.full:
            log.warning("the log can be written again: writes resume")
            self.full = ""
        self.syncs += 1
        self._samples.append((self._driver.clock(), result))
        self._wal.mark_durable(batch.lsn)
        if not self._closed:
            self.schedule()
            self._on_durable()

    def _wait_for_space(self, error: DiskFull) -> None:
        if not self.full:
            cause = "out of file descriptors" if isinstance(error, OutOfDescriptors) else "disk full"
            log.error("%s: writes are rejected until that has passed: %s", cause, error)
        self.full = str(error)
        self._driver.later(RETRY_S, self._try_again)

    def _try_again(self) -> None:
        batch = self._wal.take()
        if batch is not None and not self._closed and self.under_way is None:
            self._start(batch)
