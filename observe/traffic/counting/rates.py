"""Turns the counts of series into the rates of their edges. Pure."""

from collections.abc import Mapping

from observe.traffic import limits
from observe.traffic.counting.counts import LANE, Sums, unpack_latencies
from observe.traffic.counting.outcomes import FAILURES, Outcome
from observe.traffic.edges import Shares, Values, added_up


def add_rates(by_row: dict[int, Values], sums: Sums, factor: float) -> None:
    """Add counts to the rates of their edges.

    Args:
        factor: Converts a count to a rate per second.
    """
    latencies: dict[int, tuple[Values, int]] = {}
    crowded: dict[int, Values] = {}
    for series, count in sums.items():
        edge = by_row[series.row]
        _, _, outcome, version, part, requested = series.key
        rate = (count & LANE) * factor
        wanted: tuple[Values, ...] = (edge,)
        if part is not None:
            wanted = (_share(edge, getattr(edge, part[0]), part[1]),)
        elif version:
            wanted = edge, _share(edge, edge.versions, version)
        if requested is not None:
            edge.requested = added_up([*edge.requested, (requested, rate)])
        for values in wanted:
            _count(values, outcome, rate)
            if outcome.failure is not None and len(getattr(values, outcome.shares)) > limits.SHARES_MAX:
                crowded[id(values)] = values
            if count > LANE:
                known = latencies.get(id(values))
                latencies[id(values)] = values, count if known is None else known[1] + count
    for values, count in latencies.values():
        _set_latencies(values, count, factor)
    for values in crowded.values():
        values.failures, values.attempts, values.suspects = map(
            _limited, (values.failures, values.attempts, values.suspects)
        )


def rates_of(counts: Mapping[Outcome, int], duration_s: float) -> Values:
    """Return the rates of some counts, without shares by version, instance or caller."""
    values = Values(0.0, 0.0, duration_s=duration_s)
    for outcome, count in counts.items():
        _count(values, outcome, (count & LANE) / duration_s)
    _set_latencies(values, sum(counts.values()), 1 / duration_s)
    return values


def _set_latencies(values: Values, count: int, factor: float) -> None:
    sum_us, buckets = unpack_latencies(count)
    values.buckets = [requests * factor for requests in buckets]
    values.latency_us, values.timed = sum_us * factor, sum(buckets) * factor


def _share(edge: Values, shares: dict[str, Values], name: str) -> Values:
    return shares.get(name) or shares.setdefault(name, Values(edge.first_seen, edge.last_seen))


def _count(values: Values, outcome: Outcome, rate: float) -> None:
    if outcome.is_empty:
        values.empty_rate += rate
    if outcome.failure is not None:
        getattr(values, outcome.shares).append((outcome.failure, rate))
    if not outcome.counts:
        return
    values.rate += rate
    values.retried_rate += outcome.retried * rate
    if outcome.shares == FAILURES:
        values.error_rate += rate
    if outcome.status:
        values.statuses[outcome.status] = values.statuses.get(outcome.status, 0.0) + rate
    if outcome.grpc:
        values.grpc[outcome.grpc] = values.grpc.get(outcome.grpc, 0.0) + rate


def _limited(shares: Shares) -> Shares:
    """Return the most frequent failures in full, and merge the others without instances, versions and addresses."""
    if len(shares) <= limits.SHARES_MAX:
        return shares
    shares = added_up(shares)
    others = added_up((failure.without_places(), rate) for failure, rate in shares[limits.SHARES_MAX :])
    return shares[: limits.SHARES_MAX] + others
