"""The list of problems as metrics. One replica of a cluster publishes them, so each counts once."""

import asyncio
import math
import time
from collections import Counter
from collections.abc import Iterator, Sequence

from prometheus_client.metrics_core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from cp.api.context import Context
from cp.runtime.reconciliation.leadership import Leadership
from mesh.analysis.diagnostic import Diagnostic, by_urgency, problem_id
from observe.diagnosis.analyzers.kubernetes import kubernetes_problems
from observe.diagnosis.analyzers.zones import diagnose_links
from observe.diagnosis.diagnostician import Diagnostician
from observe.diagnosis.silences import with_silences

LABELS = ("severity", "code", "zone", "mesh", "type", "name", "service")
SERIES_MAX = 200  # the most urgent ones
# The pause after a diagnosis is PAUSE_FACTOR times as long as it took, within these bounds.
PAUSE_MIN_S, PAUSE_MAX_S, PAUSE_FACTOR = 3.0, 10.0, 30.0
# Nothing is computed if nobody has read the metrics for this long, and a list of this age is not published.
READ_WITHIN_S, STALE_S = 600.0, 150.0


class ProblemMetrics(Collector):
    """Publishes the newest list that `run` has computed."""

    def __init__(self, context: Context, leadership: Leadership) -> None:
        self._context = context
        self._leadership = leadership
        self._problems: Sequence[Diagnostic] = ()
        self._read_at = self._computed_at = -math.inf

    async def run(self) -> None:
        """Keep the list current while this replica is in charge of it, until cancelled."""
        while True:
            began = time.monotonic()
            if self.is_in_charge() and began - self._read_at < READ_WITHIN_S:
                self._problems = await self._diagnose()
                self._computed_at = time.monotonic()
            await asyncio.sleep(min(max(PAUSE_FACTOR * (time.monotonic() - began), PAUSE_MIN_S), PAUSE_MAX_S))

    async def _diagnose(self) -> Sequence[Diagnostic]:
        context = self._context
        if context.config.mode == "global":  # each zone publishes its own problems
            config, view = context.config, context.live.view
            of_kubernetes = kubernetes_problems(view, "") if config.on_kubernetes else ()
            return by_urgency([*diagnose_links(config, view), *of_kubernetes])
        problems = await context.services.get(Diagnostician).now()
        return problems.listed

    def is_in_charge(self) -> bool:
        """Return whether this replica publishes the problems.

        Normally the leader does. Calls can also fail without a quorum; then the reachable replica with the lowest ID
        does.
        """
        leadership = self._leadership
        first = min((name for name, is_connected in leadership.members.items() if is_connected), default="")
        return leadership.is_leader or (
            not leadership.has_quorum and first == self._context.config.raft.node_id
        )

    def collect(self) -> Iterator[Metric]:
        self._read_at = time.monotonic()
        if not self.is_in_charge() or self._read_at - self._computed_at > STALE_S:
            return
        live = self._context.live
        is_global = self._context.config.mode == "global"
        problems = with_silences(self._problems, live.view, live.clock.now(), is_global=is_global)
        series = GaugeMetricFamily(
            "mesh_problems", "Problems, as `raftmesh doctor` lists them.", labels=(*LABELS, "id")
        )
        counts = Counter(map(_labels, problems[:SERIES_MAX]))
        for labels, count in counts.items():
            series.add_metric(labels, count)
        totals = GaugeMetricFamily("mesh_problems_listed", "The number of all problems.", labels=["severity"])
        for severity in ("error", "warning", "unknown"):
            totals.add_metric([severity], sum(problem.severity == severity for problem in problems))
        yield from (series, totals)


def _labels(problem: Diagnostic) -> tuple[str, ...]:
    values = {label: getattr(problem, label) for label in LABELS}
    if problem.silence:
        values["severity"] = "silenced"
    return (*values.values(), problem_id(problem))
