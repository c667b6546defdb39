"""Decide which baselines a diagnosis needs. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from cp.diagnosis.calls.displacement import HALVED
from cp.observability.traffic.comparison import Sample, slower_than
from cp.observability.traffic.edges import Edge, Values
from cp.observability.traffic.limits import SLOW_MS
from cp.observability.traffic.summary import Summary


def needs_usual_latency(traffic: Summary) -> bool:
    """Return whether any traffic looks slow or faulty enough to need a comparison with the last hour's baseline."""
    return any(
        values.failures or values.suspects or slower_than(values.buckets, SLOW_MS).events
        for values in traffic.edges.values()
    )


def baselines_to_keep(traffic: Summary, usual: Mapping[Edge, Values], since: float) -> dict[Edge, Values]:
    """Return the baselines that must not be refreshed, because an ongoing lack of responses would look normal.

    A baseline is also kept while there are too few calls to list a problem, since that is no recovery.

    Args:
        traffic: The current rates.
        usual: The current baselines.
        since: A baseline whose last call was before this time has expired.
    """
    kept = {}
    for edge, values in traffic.edges.items():
        baseline = usual.get(edge)
        if baseline is None or baseline.last_seen <= since:
            continue
        if not values.rate or _success_share(values) < HALVED * _success_share(baseline):
            kept[edge] = baseline
    return kept


def _success_share(values: Values) -> float:
    return Sample.from_values(values, 1).successes / values.rate if values.rate else 0.0
