"""Decides whether and when Envoy is restarted: a pure function of time, testable without an Envoy."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

from mesh.tasks.backoff import Backoff

RESTARTS_MAX = 5
WINDOW_S = 60.0
BACKOFF_FIRST_S = 0.2
BACKOFF_MAX_S = 5.0


@dataclass(slots=True)
class RestartPolicy:
    """Allows RESTARTS_MAX restarts in WINDOW_S seconds. The pause doubles each time until the window is empty."""

    _exits: deque[float] = field(default_factory=deque)
    _backoff: Backoff = field(default_factory=lambda: Backoff(BACKOFF_FIRST_S, BACKOFF_MAX_S))

    def exited(self, now: float) -> float | None:
        """Record an exit. Returns the seconds to wait before the restart; None if there were too many."""
        while self._exits and now - self._exits[0] > WINDOW_S:
            self._exits.popleft()
        if not self._exits:
            self._backoff.succeeded()
        self._exits.append(now)
        if len(self._exits) > RESTARTS_MAX:
            return None
        return self._backoff.failed()
