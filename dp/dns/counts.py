"""What the DNS server has done, for metrics."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from typing import Final

from dp.dns.message import AAAA, A

TYPES: Final = {A: "A", AAAA: "AAAA"}
# Seconds. Kuma's runner has the same.
REQUEST_BOUNDS: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
READY_BOUNDS: Final = (0.1, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0)


class Durations:
    """How many took how long. counts: up to each bound, and those above the last."""

    def __init__(self, bounds: tuple[float, ...]) -> None:
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1)
        self.sum_s = 0.0

    def add(self, duration_s: float) -> None:
        self.counts[bisect_left(self.bounds, duration_s)] += 1
        self.sum_s += duration_s


class Counts:
    """queries: by type and source (local or upstream). codes: answers by response code. failed: queries that no name
    server answered. ready: from the start until the control plane's first table."""

    def __init__(self) -> None:
        self.queries: Counter[tuple[str, str]] = Counter()
        self.codes: Counter[int] = Counter()
        self.failed = 0
        self.all = Durations(REQUEST_BOUNDS)
        self.upstream = Durations(REQUEST_BOUNDS)
        self.ready = Durations(READY_BOUNDS)

    def count_query(self, kind: bytes, source: str, code: int, duration_s: float) -> None:
        """Count a query."""
        self.queries[TYPES.get(kind, "other"), source] += 1
        self.codes[code] += 1
        self.all.add(duration_s)
        if source == "upstream":
            self.upstream.add(duration_s)
