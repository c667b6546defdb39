"""Compares calls before and after a change. Pure.

A call is worse only if chance cannot explain the difference, and it is fine only if there are enough calls to tell.
Each call is compared with itself, so earlier errors do not count, and a busy call cannot hide a rare one.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple, get_args

from msgspec.structs import replace

from cp.guards import limits
from cp.observability.drains.counts import format_drained
from cp.observability.traffic.edges import LATENCY_BOUNDS_MS
from mesh.records.guards import Call
from raftmesh.api.guards import Evidence, Finding, Sample

ANY_CALLER = "*"
"""The caller of what the proxies of a service received, also from other zones and from outside the mesh."""
HARM = ("errors", "latency", "vanished")
_ORDER = get_args(Finding)
# A call that is new may fail this often, if its caller made no others.
_UNKNOWN_SHARE = 0.05


class Counted(NamedTuple):
    """buckets: the number of requests up to each of LATENCY_BOUNDS_MS, then beyond. reason: of most failures."""

    sample: Sample = Sample()
    buckets: Sequence[float] = ()
    reason: str = ""


class Verdict(NamedTuple):
    """The result of a comparison.

    Attributes:
        evidence: Worst first.
        drained: The connections and streams that drains have closed. They are not in the evidence.
    """

    evidence: tuple[Evidence, ...] = ()
    drained: int = 0

    @property
    def is_harmful(self) -> bool:
        """Whether a call got worse."""
        return bool(self.evidence) and self.evidence[0].verdict in HARM

    @property
    def is_harmless(self) -> bool:
        """Whether a call is as good as before, and none seems worse."""
        return bool(self.evidence) and self.evidence[0].verdict == "ok"

    @property
    def is_doubtful(self) -> bool:
        """Whether a call seems worse, but more calls are needed to tell."""
        return bool(self.evidence) and self.evidence[0].verdict == "doubtful"

    @property
    def message(self) -> str:
        """The reason of the verdict, as a clause."""
        if not self.drained:
            return self._comparison()
        others = self._comparison() if self.evidence else "no other affected call has ended"
        return f"a drain closed {format_drained(self.drained)}; {others}"

    def _comparison(self) -> str:
        if not self.evidence:
            return "no affected call was made"
        if not self.is_harmless:
            return describe(self.evidence[0])
        good = [each for each in self.evidence if each.verdict == "ok"]
        counted = [each for each in good if each.caller != ANY_CALLER] or good
        calls, failures = (
            sum(each.after.calls for each in counted),
            sum(each.after.failures for each in counted),
        )
        rare = [each for each in self.evidence if each.verdict == "too-few" and each.caller != ANY_CALLER]
        note = (
            f"; too few to tell: {_named(rare[0])}" + f" and {len(rare) - 1} more" * (len(rare) > 1)
            if rare
            else ""
        )
        return f"errors and latency did not get worse in {calls} calls, of which {failures} failed{note}"


def in_order(evidence: Iterable[Evidence]) -> Verdict:
    """Return the verdict that some evidence gives. What callers saw comes before what their destination saw."""

    def rank(each: Evidence) -> tuple[int, bool, int, int]:
        return _ORDER.index(each.verdict), each.caller == ANY_CALLER, -each.after.failures, -each.after.calls

    return Verdict(tuple(sorted(evidence, key=rank)))


def compare_calls(
    before: Mapping[Call, Sample],
    after: Mapping[Call, Counted],
    observed_s: Mapping[Call, float],
    pause_s: float = limits.PAUSE_S,
) -> Verdict:
    """Compare each call.

    Args:
        observed_s: For how long the proxies that count a call have reported since the change. A call that is not in it
            cannot be found to have vanished.
        pause_s: For how long calls may pause before they have vanished.
    """
    by_caller: dict[tuple[str, str], list[Sample]] = defaultdict(list)
    for call, sample in before.items():
        by_caller[call.mesh, call.caller].append(sample)
    gained: dict[tuple[str, str], float] = defaultdict(float)
    for call, counted in after.items():
        usual = before[call].rate * observed_s.get(call, 0.0) if call in before else 0.0
        gained[call.mesh, call.caller] += max(0.0, counted.sample.calls - usual - 3 * math.sqrt(usual))
    evidence = []
    for call in sorted(before.keys() | after.keys()):
        counted, caller = after.get(call, Counted()), (call.mesh, call.caller)
        # A route may have moved calls here from another destination.
        usual_sample = before.get(call) or _pooled(by_caller[caller] if call.caller != ANY_CALLER else ())
        finding = compare(usual_sample, counted)
        expected = _success_rate(before[call]) * observed_s.get(call, 0.0) if call in before else 0.0
        is_gone = counted.sample.calls <= expected * limits.VANISHED_SHARE and gained[caller] < expected / 2
        if finding not in HARM and is_gone and expected >= limits.CALLS_MIN / 2:
            is_certain = expected >= limits.EXPECTED_MIN and observed_s[call] >= pause_s
            finding = "vanished" if is_certain else "doubtful"
        evidence.append(Evidence(*call, finding, usual_sample, counted.sample, counted.reason))
    return in_order(evidence)


def compare(before: Sample, after: Counted) -> Finding:
    """Return what the errors and the latency of one call show."""
    now = after.sample
    if _fails_more(before, now) or _succeeds_less(before, now, limits.CONFIDENCE):
        return "errors"
    if _is_slower(before, after, limits.CONFIDENCE):
        return "latency"
    usual = _usual_share(before) if before.failures else 0.0
    seems_worse = _succeeds_less(before, now, 0.0) or _is_slower(before, after, 1.0)
    if _share(now) > usual + limits.FAILURE_RISE_SUSPICIOUS or seems_worse:
        return "doubtful"
    return "ok" if now.calls >= limits.CALLS_MIN else "too-few"


def baseline_of(long: Counted, recent: Counted) -> Sample:
    """Return how a call did just before a change: in the last seconds if they differ, else in the last minutes."""
    differs = compare(long.sample, recent) in HARM or (
        recent.sample.calls >= limits.CALLS_MIN and compare(recent.sample, long) in HARM
    )
    chosen = recent.sample if differs else long.sample
    return replace(chosen, rate=min(long.sample.rate, recent.sample.rate))


def describe(evidence: Evidence) -> str:
    """Return what a comparison shows, as a clause."""
    before, after, named = evidence.before, evidence.after, _named(evidence)
    if evidence.verdict == "too-few":
        return f"{named}: only {after.calls} were made, and {limits.CALLS_MIN} are needed"
    if after.client_errors > after.failures and _succeeds_less(before, after, 0.0):
        shares = (f"{each.client_errors / each.calls:.1%} of {each.calls}" for each in (after, before))
        return "{}: {} got a 4xx status from the application, against {}".format(named, *shares)
    if evidence.verdict == "errors" or (
        evidence.verdict == "doubtful" and _share(after) > limits.FAILURE_RISE_SUSPICIOUS
    ):
        usual = f"{_share(before):.1%} of {before.calls}" if before.calls else "no calls"
        reason = evidence.reason and f" ({evidence.reason})"
        return f"{named}: {_share(after):.1%} of {after.calls} failed, against {usual}{reason}"
    if evidence.verdict == "vanished" or (evidence.verdict == "doubtful" and after.rate < before.rate / 2):
        return f"{named} have stopped: {after.rate:.1f} per second, against {before.rate:.1f}"
    return f"{named}: p50 and p95 are {_latencies(after)}, against {_latencies(before)}"


def _named(evidence: Evidence) -> str:
    caller = "" if evidence.caller == ANY_CALLER else f" from {evidence.caller}"
    return f"calls{caller} to {evidence.service}"


def _latencies(sample: Sample) -> str:
    return f"{sample.p50_ms or 0:.0f} and {sample.p95_ms or 0:.0f} ms"


def _share(sample: Sample) -> float:
    return sample.failures / sample.calls if sample.calls else 0.0


def _success_rate(sample: Sample) -> float:
    """Only successful calls can be missed, or a port scan that ends would look like an outage."""
    return sample.rate * (1 - (sample.failures + sample.client_errors) / max(sample.calls, 1))


def _pooled(samples: Sequence[Sample]) -> Sample:
    """The errors of several calls together, the latency of the slowest, and the highest share of 4xx."""
    slowest = max(samples, key=lambda each: each.p95_ms or 0.0, default=Sample())
    calls, failures = sum(each.calls for each in samples), sum(each.failures for each in samples)
    share = max((each.client_errors / each.calls for each in samples if each.calls), default=0.0)
    return replace(slowest, calls=calls, failures=failures, rate=0.0, client_errors=round(share * calls))


def _usual_share(before: Sample) -> float:
    """The highest share of failures that chance could have hidden in a sample."""
    if not before.calls:
        return _UNKNOWN_SHARE
    return _bound(before.failures, before.calls, 2.0 if before.failures else 1.5)


def _fails_more(before: Sample, after: Sample) -> bool:
    at_least = _bound(after.failures, after.calls, -limits.CONFIDENCE)
    return after.failures >= limits.FAILURES_MIN and at_least > _usual_share(before) + limits.FAILURE_MARGIN


def _succeeds_less(before: Sample, after: Sample, confidence: float) -> bool:
    """Whether far more calls get a 4xx, as after a wrong rewrite. They are not worse than the failures they replace."""
    if not before.calls or after.client_errors < limits.FAILURES_MIN:
        return False
    usual = _bound(before.client_errors + before.failures, before.calls, 1.0)
    at_least = _bound(after.client_errors + after.failures, after.calls, -confidence)
    return at_least > usual + limits.CLIENT_ERROR_MARGIN


def _is_slower(before: Sample, after: Counted, confidence: float) -> bool:
    """Whether more requests than a percentile allows take clearly longer than that percentile did."""
    percentiles = ((before.p50_ms, 0.5, limits.P50_MARGIN_MS), (before.p95_ms, 0.05, limits.P95_MARGIN_MS))
    for usual_ms, beyond, margin_ms in percentiles:
        if usual_ms is None or before.timed * beyond < 2:
            continue
        slow = _slower_than(after.buckets, max(usual_ms * limits.LATENCY_FACTOR, usual_ms + margin_ms))
        allowed = _bound(beyond * before.timed, before.timed, 1.0)
        if slow >= limits.FAILURES_MIN and _bound(slow, sum(after.buckets), -confidence) > allowed:
            return True
    return False


def _slower_than(buckets: Sequence[float], limit_ms: float) -> float:
    lower_bounds, upper_bounds = (0.0, *LATENCY_BOUNDS_MS), (*LATENCY_BOUNDS_MS, 2 * LATENCY_BOUNDS_MS[-1])
    return sum(
        count * min(1.0, max(0.0, (upper - limit_ms) / (upper - lower)))
        for count, lower, upper in zip(buckets, lower_bounds, upper_bounds, strict=False)
    )


def _bound(hits: float, trials: float, deviations: float) -> float:
    """An end of Wilson's score interval of a share: the upper one, or for negative deviations the lower one."""
    if trials <= 0:
        return 0.0
    share, weight = min(hits / trials, 1.0), deviations**2 / trials
    spread = deviations * math.sqrt(share * (1 - share) / trials + weight / (4 * trials))
    return (share + weight / 2 + spread) / (1 + weight)
