"""Runs *procedures*: coroutines that a replica's driver schedules without asyncio, so that they can be simulated.

They run without an event loop. They await promises: blocking work, a pause, a response. When a promise is
settled, the procedure continues in the driver's next iteration. A promise is settled only once, so if a timer and
a response arrive together, the first one counts and the other has no effect. A procedure that is stopped runs
its `finally` clauses immediately; they must not wait.
"""

from collections.abc import Callable, Coroutine, Generator, Iterable, Iterator
from functools import partial
from typing import Any, cast

from raftstore.driver.interface import Driver, Lane
from raftstore.errors import StoreError

type Steps[T] = Coroutine[Any, Any, T]


class Promise[T]:
    """A minimal awaitable future that works without asyncio, and is settled once with a result or an exception."""

    __slots__ = ("_result", "_then", "settled")

    def __init__(self) -> None:
        self.settled = False
        self._result: T | BaseException | None = None
        self._then: list[Callable[[], object]] = []

    def settle(self, result: T | BaseException) -> None:
        """Set the result, or the exception to raise in the waiting procedure. No effect if it is settled already."""
        if self.settled:
            return
        self.settled, self._result = True, result
        then, self._then = self._then, []
        for callback in then:
            callback()

    def then(self, callback: Callable[[], object]) -> None:
        """Call `callback` when the promise is settled, which it must not be yet."""
        self._then.append(callback)

    def __await__(self) -> Generator[Promise[T], None, T]:
        if not self.settled:
            yield self
        if isinstance(self._result, BaseException):
            raise self._result
        return cast(T, self._result)


class Signal:
    """Wakes all procedures that wait for a condition, so that they check it again."""

    def __init__(self) -> None:
        self._next: Promise[None] = Promise()

    def set(self) -> None:
        """Wake all procedures that are waiting now."""
        now, self._next = self._next, Promise()
        now.settle(None)

    def wait(self) -> Promise[None]:
        return self._next


class Procedure:
    """A running coroutine, like an asyncio task, which the driver resumes whenever its awaited promise is settled."""

    def __init__(
        self, steps: Steps[Any], driver: Driver, on_end: Callable[[Procedure, object], None]
    ) -> None:
        self._steps: Steps[Any] | None = steps
        self._driver = driver
        self._on_end = on_end
        self._within = False

    def resume(self) -> None:
        """Run until the next wait or the end."""
        steps = self._steps
        if steps is None:
            return
        self._within = True
        try:
            waited: Promise[object] = steps.send(None)
        except StopIteration as end:
            self._ended(end.value)
        except Exception as error:  # noqa: BLE001 - on_end decides what it means
            self._ended(error)
        else:
            self._within = False
            if self._steps is None:  # it stopped itself
                steps.close()
            else:
                waited.then(partial(self._driver.soon, self.resume))

    def stop(self) -> None:
        """Stop without calling on_end."""
        steps, self._steps = self._steps, None
        if steps is not None and not self._within:
            steps.close()

    def _ended(self, result: object) -> None:
        if self._steps is not None:
            self._steps = None
            self._on_end(self, result)


class Procedures:
    """Starts, tracks and cancels a replica's background coroutines.

    Args:
        on_failed: Is called with any exception other than a StoreError, and stops the replica.
    """

    def __init__(self, driver: Driver, on_failed: Callable[[BaseException], None]) -> None:
        self._driver = driver
        self._on_failed = on_failed
        self._running: dict[Procedure, Callable[[Any], object]] = {}

    def __len__(self) -> int:
        return len(self._running)

    def start[T](self, steps: Steps[T], on_done: Callable[[T | StoreError], object]) -> Procedure:
        """Run a procedure until its first wait. on_done gets its result, or the StoreError that it raised."""
        procedure = self.prepare(steps, on_done)
        procedure.resume()
        return procedure

    def prepare[T](self, steps: Steps[T], on_done: Callable[[T | StoreError], object]) -> Procedure:
        """Register a coroutine without running it, so that the caller can store its handle before calling `resume`."""
        procedure = Procedure(steps, self._driver, self._ended)
        self._running[procedure] = on_done
        return procedure

    def stop(self, procedure: Procedure | None) -> None:
        if procedure is not None:
            self._running.pop(procedure, None)
            procedure.stop()

    def close(self) -> None:
        """Stop all procedures without calling their on_done."""
        running, self._running = self._running, {}
        for procedure in running:
            procedure.stop()

    def blocking[T](self, lane: Lane, work: Callable[[], T]) -> Promise[T]:
        """Return the result of work that may block. The work is completed even if the procedure has been stopped."""
        promise: Promise[T] = Promise()
        self._driver.run(lane, work, promise.settle)
        return promise

    def sleep(self, seconds: float) -> Promise[None]:
        promise: Promise[None] = Promise()
        self._driver.later(seconds, partial(promise.settle, None))
        return promise

    def pace(self, share: float) -> Pace:
        return Pace(self._driver.effort, share)

    async def run_paced(self, pace: Pace, steps: Iterable[object]) -> None:
        """Run all steps of a long computation, with the pauses that `pace` asks for."""
        for _ in pace.timed(steps):
            if pause_s := pace.pause_s():
                await self.sleep(pause_s)

    def _ended(self, procedure: Procedure, result: object) -> None:
        on_done = self._running.pop(procedure, None)
        if isinstance(result, BaseException) and not isinstance(result, StoreError):
            self._on_failed(result)
        elif on_done is not None:
            on_done(result)


class Pace:
    """Throttles a long computation: `timed` measures its steps, and `pause_s` returns how long to wait between them.

    Args:
        effort: A clock in seconds that advances during the computation.
        share: The fraction of the time that the computation may use.
    """

    def __init__(self, effort: Callable[[], float], share: float) -> None:
        self._effort = effort
        self._share = share
        self._spent = 0.0

    def timed[T](self, steps: Iterable[T]) -> Iterator[T]:
        """Iterate over the steps, none of which should take longer than a millisecond."""
        iterator = iter(steps)
        while True:
            began = self._effort()
            try:
                step = next(iterator)
            except StopIteration:
                return
            self._spent += self._effort() - began
            yield step

    def pause_s(self) -> float:
        """Seconds to wait before the next step; 0.0 for none."""
        if self._spent <= 0.001:
            return 0.0
        spent, self._spent = self._spent, 0.0
        return spent * (1 - self._share) / self._share
