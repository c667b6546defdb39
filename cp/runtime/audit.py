"""The audit log: one `cp.audit` log line for each use of a credential or key (docs/security/roles.md).

These events are not entries of the Raft log, because reads would then need a quorum, and unauthenticated clients could
cause writes. They have no file of their own, because journald and Kubernetes already rotate and ship standard error.
One function logs all reads of keys, and the middleware all refusals, so a new route needs no code for either.
"""

import asyncio
import json
import logging
from collections import Counter

from mesh.redaction import without_keys
from raftmesh_base.slots import network_of

log = logging.getLogger("cp.audit")
# `log.level` must not switch the audit log off.
log.setLevel(logging.INFO)

FIELD_CHARS_MAX = 300
WINDOW_S = 60.0
# Refusals that are logged in each window: of one address, of all addresses together, and of one user.
ADDRESS_LINES_MAX = 10
UNAUTHENTICATED_LINES_MAX = 100
USER_LINES_MAX = 300


def record(event: str, **fields: object) -> None:
    """Log an event. Empty fields are left out."""
    # Keys are removed first, because a truncated one would not be recognized.
    texts = {name: without_keys(str(value))[:FIELD_CHARS_MAX] for name, value in fields.items() if value}
    if "address" in texts:
        # A port for both IP versions reports IPv4 clients with this prefix.
        texts["address"] = texts["address"].removeprefix("::ffff:")
    # Clients choose some values. Quoting keeps them from forging a field or a line.
    line = " ".join(f"{name}={json.dumps(text)}" for name, text in texts.items())
    log.info("%s %s", event, line, extra={"audit": {"event": event, **texts}})


class RefusalLog:
    """Logs the refusals of one server within a budget, and counts the others.

    Each user has a separate budget, so unauthenticated clients cannot hide what a user has tried.
    """

    def __init__(self) -> None:
        self._lines_by_user: Counter[str] = Counter()
        self._lines_by_network: Counter[str] = Counter()
        self._suppressed_by_user: Counter[str] = Counter()
        self._timer: asyncio.TimerHandle | None = None

    def record(self, address: str, request: str, reason: str, user: str = "") -> None:
        """Log a refusal.

        Args:
            user: The authenticated user; never a name that the client merely claims.
        """
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(WINDOW_S, self.end_window)
        if self._take_line(address, user):
            record("refused", user=user, address=address, request=request, reason=reason)
        else:
            self._suppressed_by_user[user] += 1

    def end_window(self) -> None:
        """Log how many refusals were suppressed, and refill the budgets."""
        for user, count in self._suppressed_by_user.items():
            record("refusals-suppressed", user=user, count=count)
        self._lines_by_user.clear()
        self._lines_by_network.clear()
        self._suppressed_by_user.clear()
        self._timer = None

    def _take_line(self, address: str, user: str) -> bool:
        if user:
            self._lines_by_user[user] += 1
            return self._lines_by_user[user] <= USER_LINES_MAX
        lines = self._lines_by_network
        network = network_of(address)
        if lines[network] >= ADDRESS_LINES_MAX or lines.total() >= UNAUTHENTICATED_LINES_MAX:
            return False
        lines[network] += 1
        return True
