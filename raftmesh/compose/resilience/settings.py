"""The user's choices for a test, and the limits that follow from them and from the check's duration. Pure."""

import math
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from raftmesh.compose.resilience.commands import Command

CALL_TIMEOUT_S = 10.0
RECOVERY_TIMEOUT_S = 30.0
FIRST_CHECK_TIMEOUT_S = 300.0
# On a busy machine, and beside other checks, anything may take this many times its usual duration.
_SLOWDOWN = 3
# The check's limit must leave time to see that one of its requests has reached the limit of a call.
_CHECK_MARGIN_S = 2.0


class Limits(NamedTuple):
    """The time limits of a test, in seconds.

    Attributes:
        call_s: The longest acceptable wait for one response.
    """

    call_s: float
    check_s: float
    recovery_s: float


@dataclass(frozen=True)
class Settings:
    """The user's commands, scenarios and time limits for a resilience test. A limit that is None is derived.

    Attributes:
        excluded: The services that are neither disturbed nor restarted.
        optional: The services without which the check should succeed.
        is_serial: The check cannot run beside itself.
        is_dry_run: The scenarios that `patterns` select are only listed.
    """

    check: Command
    verify: Command | None
    reset: Command | None
    duration_s: float
    latency_s: float
    call_timeout_s: float | None
    check_timeout_s: float | None
    recovery_timeout_s: float | None
    verify_delay_s: float
    excluded: Collection[str]
    optional: Collection[str]
    is_serial: bool
    patterns: Sequence[str]
    tests_control_plane: bool
    base_image: str
    is_dry_run: bool

    def limits(self, *, usual_s: float, response_s: float = 0.0) -> Limits:
        """Return the limits for a check.

        Args:
            usual_s: Its duration without a fault.
            response_s: The longest wait of one of its requests.
        """
        call_s = self.call_timeout_s or max(CALL_TIMEOUT_S, math.ceil(_SLOWDOWN * response_s))
        check_s = self.check_timeout_s or math.ceil(call_s + _CHECK_MARGIN_S + _SLOWDOWN * usual_s)
        return Limits(
            call_s=min(call_s, max(check_s - _CHECK_MARGIN_S, check_s / 2)),
            check_s=check_s,
            recovery_s=self.recovery_timeout_s or max(RECOVERY_TIMEOUT_S, math.ceil(2 * _SLOWDOWN * usual_s)),
        )
