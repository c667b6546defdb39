"""Requests that wait for an applied index or for a response, until their deadline."""

import heapq
from collections.abc import Callable
from itertools import count

type OnApplied = Callable[[bool], None]


class AppliedWaits:
    """Holds callbacks until a log index is applied or their deadline passes. No I/O."""

    def __init__(self) -> None:
        self._answers: Answers[bool] = Answers()
        self._by_index: list[tuple[int, int]] = []
        self._applied = 0

    def __len__(self) -> int:
        return len(self._answers)

    def add(self, index: int, deadline: float, on_done: OnApplied) -> None:
        """Call on_done(True) once `index` is applied (immediately if it is), or on_done(False) at the deadline."""
        if index <= self._applied:
            on_done(True)
            return
        number = self._answers.add(deadline, on_done)
        heapq.heappush(self._by_index, (index, number))

    def applied(self, index: int) -> None:
        self._applied = max(self._applied, index)
        while self._by_index and self._by_index[0][0] <= index:
            self._answers.answer(heapq.heappop(self._by_index)[1], True)

    def tick(self, now: float) -> None:
        self._answers.tick(now, lambda: False)


class Answers[T]:
    """Callbacks that are called once: with the answer, or at their deadline. Sans-io."""

    def __init__(self) -> None:
        self._callbacks: dict[int, Callable[[T], None]] = {}
        self._by_deadline: list[tuple[float, int]] = []
        self._numbers = count()

    def __len__(self) -> int:
        return len(self._callbacks)

    def __contains__(self, number: int) -> bool:
        """Whether the request has no response yet."""
        return number in self._callbacks

    def add(self, deadline: float, on_done: Callable[[T], None]) -> int:
        """Register a callback. Returns the number with which to answer it."""
        number = next(self._numbers)
        self._callbacks[number] = on_done
        heapq.heappush(self._by_deadline, (deadline, number))
        return number

    def answer(self, number: int, result: T) -> None:
        """Respond to a request. No effect if it has a response already."""
        on_done = self._callbacks.pop(number, None)
        if on_done is not None:
            on_done(result)

    def tick(self, now: float, late: Callable[[], T]) -> None:
        """Answer all requests whose deadline has passed with `late()`."""
        while self._by_deadline and self._by_deadline[0][0] <= now:
            number = heapq.heappop(self._by_deadline)[1]
            if number in self._callbacks:
                self.answer(number, late())
