"""Decides whether a scenario has damaged the data, also when an earlier one already has."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from raftmesh.compose.resilience.results import Data, Run

PAUSE_S = 1.0


class Verifier:
    """Repeats the user's verification, because a queue may need time to drain.

    No volume is deleted, so damage stays. A verification that looks at all data then fails for ever. It still shows new
    damage if its output is otherwise constant, like "6 lost".

    Attributes:
        failure: That of the last run; "" if it succeeded.
    """

    def __init__(self, verify: Callable[[], Awaitable[Run]]) -> None:
        self.failure = ""
        self._verify = verify
        self._known_failure = ""
        self._is_blind = False

    async def verify(self, within_s: float, *, settled_after_s: float = float("inf")) -> Data:
        """Wait until the data shows no new damage, and return the last result.

        Args:
            settled_after_s: Give up early when the failure has been the same for so long.
        """
        clock = asyncio.get_running_loop().time
        deadline_s = clock() + within_s
        changed_s = clock()
        while True:
            failure = (await self._verify()).failure
            if failure != self.failure:
                changed_s = clock()
            self.failure = failure
            if not failure:
                self._known_failure = ""
                self._is_blind = False
                return Data.PASSED
            if self._is_blind:
                return Data.UNKNOWN
            if failure == self._known_failure:
                return Data.UNCHANGED
            if clock() >= min(deadline_s, changed_s + settled_after_s):
                return Data.FAILED
            await asyncio.sleep(PAUSE_S)

    async def tolerate_damage(self, run_checks: Callable[[], Awaitable[object]], within_s: float) -> None:
        """Accept the last verification failure as the baseline, and test whether it stays constant without faults."""
        self._known_failure = self.failure
        await run_checks()
        if await self.verify(within_s) is Data.FAILED:
            self._is_blind = True
