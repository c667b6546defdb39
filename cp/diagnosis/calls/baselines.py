"""Decide which baselines a diagnosis needs. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from cp.diagnosis.calls.regressions import (
    ANSWERED_FACTOR,
    CLIENT_ERROR_FACTOR,
    SLOW_QUANTILES,
    answered_share,
    client_error_share,
)
from cp.observability.traffic.edges import Edge, Values
from cp.observability.traffic.failures import TIMEOUTS
from cp.observability.traffic.limits import SLOW_MS
from cp.observability.traffic.summary import Summary


def needs_usual_latency(traffic: Summary) -> bool:
    """Return whether any traffic looks slow or faulty enough to need a comparison with the last hour's baseline."""
    return any(
        (values.percentile_ms(max(SLOW_QUANTILES)) or 0) > SLOW_MS
        or any(failure.reason in TIMEOUTS for failure, _ in values.failures)
        or client_error_share(values) > 1 - 1 / CLIENT_ERROR_FACTOR
        or values.unanswered_rate() > (1 - ANSWERED_FACTOR) * values.rate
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
        if not values.rate or answered_share(values) < ANSWERED_FACTOR * answered_share(baseline):
            kept[edge] = baseline
    return kept
