"""Decides whether a scenario has damaged the data, also when an earlier one already has.

After earlier damage, a verification that prints only the damage, such as "6 lost", makes the data `unchanged`, or
`failed` when that text changes. With other output, it is `unknown`.
"""

import asyncio
from collections.abc import Awaitable, Callable

from raftmesh.compose.resilience.results import Data, Run

PAUSE_S = 1.0
SETTLE_S = 4.0
# The same for a failure that another scenario has already shown, so that it adds no finding.
KNOWN_SETTLE_S = 1.0
# While the application makes progress, a time limit is extended up to this many times its length.
PATIENCE_FACTOR = 4


class Verifier:
    """Repeats the user's verification, because a queue may need time to drain.

    No volume is deleted, so damage stays. A verification that looks at all data then fails for ever. It still shows new
    damage if its output is otherwise constant, like "6 lost".

    Attributes:
        failure: That of the last run; "" if it succeeded.
        waited_s: The duration of the last `verify`.
    """

    def __init__(self, verify: Callable[[], Awaitable[Run]]) -> None:
        self.failure = ""
        self.waited_s = 0.0
        self._verify = verify
        self._known_failure = ""
        self._is_blind = False

    async def verify(
        self,
        within_s: float,
        *,
        is_final: Callable[[str], bool] = lambda _: False,
        is_known: Callable[[str], bool] = lambda _: False,
        is_starting: Callable[[], Awaitable[bool]] | None = None,
    ) -> Data:
        """Wait until the data shows no new damage, and return the last result.

        Args:
            within_s: The time limit. It is extended while the failure keeps changing, because a queue is draining.
            is_final: Whether a failure that has stayed the same for a few seconds needs no further wait.
            is_known: Whether a final failure only needs to stay the same for a moment.
            is_starting: Whether a service has yet to begin its work, which also extends the limit.
        """
        clock = asyncio.get_running_loop().time
        began_s = clock()
        changed_s = began_s
        while True:
            failure = (await self._verify()).failure
            if failure != self.failure or (failure and is_starting and await is_starting()):
                changed_s = clock()
            self.failure = failure
            self.waited_s = clock() - began_s
            if not failure:
                self._known_failure = ""
                self._is_blind = False
                return Data.PASSED
            if self._is_blind:
                return Data.UNKNOWN
            if failure == self._known_failure:
                return Data.UNCHANGED
            unsettled_s = changed_s + (KNOWN_SETTLE_S if is_known(failure) else SETTLE_S) - clock()
            if unsettled_s <= 0 and (self.waited_s >= within_s or is_final(failure)):
                return Data.FAILED
            if self.waited_s >= PATIENCE_FACTOR * within_s:
                return Data.FAILED
            pause_s = min(PAUSE_S, 0.1 + self.waited_s / 2)
            await asyncio.sleep(min(pause_s, unsettled_s) if unsettled_s > 0 else pause_s)

    async def tolerate_damage(self, run_checks: Callable[[], Awaitable[object]], within_s: float) -> None:
        """Accept the last verification failure as the baseline, and test whether it stays constant without faults."""
        self._known_failure = self.failure
        await run_checks()
        if await self.verify(within_s) is Data.FAILED:
            self._is_blind = True
