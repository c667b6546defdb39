"""When a replica wakes up without an event (ADR 57). Sans-io.

Waking up costs more than most of what a replica does then, because its code and data have left the processor's caches.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from raftstore.driver.interface import Driver

TICK_S = 0.01
IDLE_TICK_S = 0.125
# Deadlines have to be in the past when the tick comes, and the event loop's clock counts milliseconds.
_SLACK_S = 0.002


class Ticker:
    """Calls `tick` once after each `schedule`."""

    def __init__(self, driver: Driver, tick: Callable[[], None], idle_tick_s: float) -> None:
        self._driver = driver
        self._tick = tick
        self._idle_tick_s = idle_tick_s
        self._timer = 0  # the number of the timer that counts: a driver cannot cancel one
        self._is_idle = False

    def schedule(self, idle_s: float) -> None:
        """Tick after TICK_S, or later if nothing is due for `idle_s` seconds."""
        delay_s = max(TICK_S, min(idle_s + _SLACK_S, self._idle_tick_s))
        self._is_idle = delay_s > TICK_S
        self._timer += 1
        self._driver.later(delay_s, partial(self._fire, self._timer))

    def hurry(self) -> None:
        """Tick within TICK_S, because an event may have brought a deadline forward."""
        if self._is_idle:
            self.schedule(0.0)

    def _fire(self, timer: int) -> None:
        if timer == self._timer:
            self._is_idle = False
            self._tick()
