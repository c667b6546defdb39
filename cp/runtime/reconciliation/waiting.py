"""What the drivers of controllers share: waiting for a change or a time, whichever comes first.

A driver steps its core after every wait, whatever ended it. The core has seen the new view by then, so neither a change
nor a deadline is lost when both come in one event-loop iteration.
"""

from __future__ import annotations

import asyncio
import contextlib

# The system's clock may be set, and goes on while the machine is suspended, when timers stop: a task that waits for a
# time of day reads the clock at least this often.
WALL_CLOCK_LOOK_S = 30.0


class Wakeup:
    """Ends a driver's wait. Used on one event loop."""

    def __init__(self) -> None:
        self._notified = asyncio.Event()

    def notify(self) -> None:
        """Make the driver step its core again."""
        self._notified.set()

    async def wait(self, *times_s: float | None) -> None:
        """Wait until `notify`, or the earliest of these times of the event loop; None never comes."""
        until_s = min((each for each in times_s if each is not None), default=None)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(until_s):
                await self._notified.wait()
        self._notified.clear()


def timer_s(at_s: float | None, now_s: float) -> float | None:
    """The event-loop time at which to check whether it is `at_s`; both are Unix seconds. None stays None."""
    if at_s is None:
        return None
    return asyncio.get_running_loop().time() + min(max(at_s - now_s, 0.0), WALL_CLOCK_LOOK_S)
