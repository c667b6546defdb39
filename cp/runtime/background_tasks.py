"""The background tasks of a process, with logged failures and restarts.

asyncio does not report a task that raises: its work would stop without a notice. So everything that a process runs
besides its requests belongs to its BackgroundTasks. A failure is logged with the name of the task and counted, and a
task that should run as long as the process is restarted with back-off.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from cp.limits import HEALTHY_AFTER_S, RESTART_BACKOFF_S_MAX, RESTART_BACKOFF_S_MIN, STOP_TIMEOUT_S
from mesh.tasks.backoff import Backoff

log = logging.getLogger(__name__)


class Ended(Exception):
    """Raised by work that ended early for a known reason: the message is logged without a traceback."""


def _count_nothing(name: str) -> None:
    """Ignore a task failure. This is the default counter in a process without metrics."""


class BackgroundTasks:
    """Starts tasks, restarts them, and stops them together.

    Args:
        count_failure: Called with the name of each task that failed.
    """

    def __init__(self, count_failure: Callable[[str], object] = _count_nothing) -> None:
        self._count_failure = count_failure
        self._tasks: set[asyncio.Task[None]] = set()

    def __len__(self) -> int:
        """The number of running tasks."""
        return len(self._tasks)

    def keep(self, name: str, work: Callable[[], Awaitable[object]]) -> asyncio.Task[None]:
        """Run `work()` until `stop`, and return its task. If it raises or returns, it has failed, and is restarted."""
        return self._start(name, self._kept(name, work))

    def start(self, name: str, work: Awaitable[object]) -> asyncio.Task[None]:
        """Run work that ends by itself, once, and return its task. A failure is logged and counted, but not retried."""
        task = self._start(name, self._once(name, work))
        if isinstance(work, Coroutine):  # a task that is cancelled before its first step never awaits it
            task.add_done_callback(lambda _: work.close())
        return task

    async def stop(self, timeout_s: float = STOP_TIMEOUT_S) -> None:
        """Cancel all tasks and wait until they have ended, at most `timeout_s`. Those still running are logged."""
        tasks = set(self._tasks)
        for task in tasks:
            task.cancel()
        if not tasks:
            return
        _, running = await asyncio.wait(tasks, timeout=timeout_s)
        for task in running:
            log.error("background task %s: did not stop within %g s", task.get_name(), timeout_s)

    def _start(self, name: str, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _kept(self, name: str, work: Callable[[], Awaitable[object]]) -> None:
        loop = asyncio.get_running_loop()
        backoff = Backoff(RESTART_BACKOFF_S_MIN, RESTART_BACKOFF_S_MAX)
        while True:
            began = loop.time()
            failure = await failure_of(work) or Ended("returned, but should run until the process stops")
            if loop.time() - began >= HEALTHY_AFTER_S:
                backoff.succeeded()
            pause_s = backoff.failed()
            self._note(name, failure, f"; restarting it in {pause_s:.1f} s")
            await asyncio.sleep(pause_s)

    async def _once(self, name: str, work: Awaitable[object]) -> None:
        failure = await failure_of(lambda: work)
        if failure is not None:
            self._note(name, failure, "")

    def _note(self, name: str, failure: BaseException, next_step: str) -> None:
        self._count_failure(name)
        if isinstance(failure, Ended):
            log.error("background task %s: ended: %s%s", name, failure, next_step)
        else:
            log.error("background task %s: failed: %r%s", name, failure, next_step, exc_info=failure)


async def failure_of(work: Callable[[], Awaitable[object]]) -> BaseException | None:
    """The reason why the work ended early; None if it returned. Raises CancelledError if this task was cancelled."""
    task = asyncio.current_task()
    assert task is not None
    failure: BaseException | None = None
    try:
        await work()
    except asyncio.CancelledError as error:
        failure = error  # if this task was not cancelled, something that it awaited was
    except Exception as error:  # noqa: BLE001 - no exception may end the task unnoticed
        failure = error
    if task.cancelling():
        raise asyncio.CancelledError  # also if the work suppressed it and continued
    return failure
