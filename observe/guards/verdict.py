"""Decides whether a change is harmful, from the comparisons of its calls. Pure.

Each call is compared with itself, so earlier errors do not count, and a busy call cannot hide a rare one.
The statistics are those of observe/traffic/comparison.py.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple, get_args

from msgspec.structs import replace

from mesh.formats.durations import format_latency
from mesh.kinds.proxies.pods import readable_name
from mesh.records.guards import Call
from mesh.wording import some_of
from observe.drains.counts import format_drained
from observe.guards import limits
from observe.guards.samples import Counted, gained_rate, reference_rate, to_counts, to_stored
from observe.traffic import comparison
from observe.traffic.comparison import ALPHA, Difference, Margin, Proportion, Rate
from observe.traffic.edges import LATENCY_BOUNDS_MS, PASSTHROUGH, UNROUTED
from raftmesh_api.guards import Evidence, Finding, Sample

ANY_CALLER = "*"
"""The placeholder caller for all inbound traffic of a service, including from other zones and outside the mesh."""
NAMELESS = {PASSTHROUGH: "addresses outside the mesh", UNROUTED: "paths without a route"}
"""The names of the destinations that are no service, by their kind."""
HARM = ("errors", "latency", "vanished")
_ORDER = get_args(Finding)
_STATUS_WORDING = {
    comparison.REDIRECTED: "were redirected",
    comparison.REJECTED: "got a 4xx status from the application",
    comparison.UNANSWERED: "ended without a complete response",
}


class Assessment(NamedTuple):
    """The finding for one call, and its explanation as a clause."""

    finding: Finding
    detail: str = ""


class Verdict(NamedTuple):
    """The result of comparing all calls of a guard.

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
        """Whether most of the traffic is as good as before, and no call seems worse."""
        if not self.evidence or self.evidence[0].verdict != "ok":
            return False
        unverified = sum(found.after.calls for found in self._unverified())
        return unverified <= sum(
            found.after.calls for found in _count_once(self.evidence) if found.verdict == "ok"
        )

    @property
    def needs_more_calls(self) -> bool:
        """Whether watching for longer may still lead to a decision."""
        if self.is_harmful or self.is_harmless:
            return False
        has_both_samples = any(found.before.calls and found.after.calls for found in self.evidence)
        return has_both_samples or any(found.verdict == "doubtful" for found in self.evidence)

    @property
    def message(self) -> str:
        """The reason of the verdict, as a clause."""
        if not self.drained:
            return self._comparison()
        others = self._comparison() if self.evidence else "no other affected call has ended"
        return f"a drain closed {format_drained(self.drained)}; {others}"

    def _unverified(self) -> list[Evidence]:
        """Return the calls that are inconclusive for another reason than that they are rare."""
        inconclusive = (found for found in _count_once(self.evidence) if found.verdict == "too-few")
        return [found for found in inconclusive if found.after.calls >= limits.RARE_CALLS]

    def _comparison(self) -> str:
        if not self.evidence:
            return "no affected call was made"
        if not self.is_harmless:
            decisive = self._unverified()[0] if self.evidence[0].verdict == "ok" else self.evidence[0]
            return f"{_named(decisive)}: {decisive.detail}"
        good = _count_once([found for found in self.evidence if found.verdict == "ok"])
        calls = sum(found.after.calls for found in good)
        failures = sum(found.after.failures for found in good)
        message = f"errors and latency did not get worse in {calls} calls, of which {failures} failed"
        others = [
            found for found in self.evidence if found.verdict == "too-few" and found.caller != ANY_CALLER
        ]
        # Calls of which none is ever served, such as those without a route, need no verification.
        others = [found for found in others if found.before.calls or found.after.calls]
        if others:
            message += f"; not verified: {some_of(list(map(_named, others)), 1)}"
        return message


def in_order(evidence: Iterable[Evidence]) -> Verdict:
    """Return a verdict with the evidence sorted worst first. Within a finding, callers precede destinations."""

    def rank(candidate: Evidence) -> tuple[int, bool, int, int]:
        return (
            _ORDER.index(candidate.verdict),
            candidate.caller == ANY_CALLER,
            -candidate.after.failures,
            -candidate.after.calls,
        )

    return Verdict(tuple(sorted(evidence, key=rank)))


def without_lost_baselines(verdict: Verdict) -> Verdict:
    """Return the verdict after a restart has lost counts: calls without a baseline may have been failing before."""
    evidence = []
    for found in verdict.evidence:
        if found.verdict in HARM and not (found.before.calls or found.before.refused):
            detail = f"{_format(to_counts(found.after).failed)} failed, but a replica's restart has lost the baseline"
            found = replace(found, verdict="too-few", detail=detail)
        evidence.append(found)
    return in_order(evidence)


def _count_once(evidence: Sequence[Evidence]) -> Sequence[Evidence]:
    """Return the callers' evidence, or without any the destinations': both ends count the same calls."""
    return [found for found in evidence if found.caller != ANY_CALLER] or evidence


def _named(evidence: Evidence) -> str:
    caller = "" if evidence.caller == ANY_CALLER else f" from {readable_name(evidence.caller)}"
    return f"calls{caller} to {evidence.service}"


# --- all calls of a guard -----------------------------------------------------------------


def compare_calls(
    before: Mapping[Call, Sample],
    after: Mapping[Call, Counted],
    observed_s: Mapping[Call, float],
    pause_s: float = limits.PAUSE_S,
    *,
    normal: Mapping[Call, Sample] | None = None,
    is_concurrent: bool = False,
) -> Verdict:
    """Compare the traffic of each caller and service with its baseline, and return the verdict.

    Args:
        observed_s: For how long the proxies that count a call have reported since the change. A call that is not in it
            cannot be found to have vanished.
        pause_s: For how long calls may pause before they have vanished.
        normal: The `Baseline.normal` of the calls that were in an outage at the time of the change.
        is_concurrent: Whether `before` has the calls to another version at the same time.
    """
    calls = sorted(before.keys() | after.keys())
    substitutes = _substitute_baselines(before)
    gained = _gained_rates(before, after)
    successors = _new_destinations(before, after)
    crawled = set() if is_concurrent else set(_calls_with_added_statuses(before, after))
    evidence = []
    for call in calls:
        counted = after.get(call, Counted())
        caller = call.mesh, call.caller
        baseline = before.get(call) or substitutes.get(caller, Sample())
        if call in crawled:
            counted = counted._replace(sample=_without_statuses(counted.sample))
        if is_concurrent:
            margin = limits.VERSION_STATUS_MARGIN
        elif call in before:
            margin = limits.STATUS_MARGIN
        else:
            margin = limits.MOVED_STATUS_MARGIN
        found = [assess(baseline, counted, len(calls), margin)]
        seems_worse = call in before and found[0].finding in (*HARM, "doubtful")
        if seems_worse and _is_harmless_remainder(baseline, counted, successors[caller], len(calls)):
            found = [Assessment("too-few", "most of them now go to another service")]
        if call in observed_s:
            made = Rate(counted.sample.calls + gained[caller] * observed_s[call], observed_s[call])
            found += _assess_rate(baseline, made, pause_s, len(calls))
        if call not in before and baseline.calls:
            found += _assess_new_destination(call, counted)
        finding, detail = min(found, key=lambda assessment: _ORDER.index(assessment.finding))
        if finding == "ok" and normal and call in normal:
            finding, detail = _assess_recovery(normal[call], counted)
        evidence.append(Evidence(*call, finding, baseline, counted.sample, counted.reason, detail))
    return in_order(evidence)


def _calls_with_added_statuses(
    before: Mapping[Call, Sample], after: Mapping[Call, Counted]
) -> Iterator[Call]:
    """Yield the calls whose non-success statuses are extra traffic, such as a crawler's, and replace no success."""
    # If a caller has a new destination, a route may have moved its successes, so only their sum can be compared.
    rerouted = {(call.mesh, call.caller) for call in after if call not in before}
    groups: dict[Call, list[Call]] = defaultdict(list)
    for call in before.keys() | after.keys():
        groups[call._replace(service="") if (call.mesh, call.caller) in rerouted else call].append(call)
    for calls in groups.values():
        earlier = [before[call] for call in calls if call in before]
        later = {call: after[call].sample for call in calls if call in after}
        if later and _has_only_added_calls(earlier, list(later.values())):
            yield from (call for call, sample in later.items() if _success_rate(sample))


def _has_only_added_calls(before: Sequence[Sample], after: Sequence[Sample]) -> bool:
    """Return whether there are more calls than before, and about as many successes."""
    usual = sum(map(_success_rate, before))
    successes = sum(map(_success_rate, after))
    added = sum(sample.rate for sample in after) - sum(sample.rate for sample in before)
    if added < usual * limits.RATE_DRIFT.harmful or abs(successes - usual) >= added * limits.REPLACED_SHARE:
        return False
    # An endless redirect adds so many requests that any loss of successes would seem small.
    duration_s = max(to_counts(sample).duration_s for sample in after)
    loss = comparison.compare_rates(
        Rate(successes * duration_s, duration_s), reference_rate(usual), limits.RATE_DRIFT
    )
    return not _is_doubtful(loss, 1)


def _without_statuses(after: Sample) -> Sample:
    now = to_counts(after)
    added = sum(now.statuses.values())
    return to_stored(now._replace(calls=now.calls - added, statuses={}), after.refused + added)


def _success_rate(sample: Sample) -> float:
    return sample.rate * Proportion(to_counts(sample).successes, sample.calls).share


def _substitute_baselines(before: Mapping[Call, Sample]) -> dict[tuple[str, str], Sample]:
    """Return a baseline for each caller's new calls, which a route may have moved from any of its destinations."""
    by_caller: dict[tuple[str, str], list[Sample]] = defaultdict(list)
    for call, sample in before.items():
        if call.caller != ANY_CALLER:
            by_caller[call.mesh, call.caller].append(sample)
    substitutes = {}
    for caller, samples in by_caller.items():
        slowest = max(samples, key=lambda sample: sample.p95_ms or 0.0)
        pooled = comparison.pool(map(to_counts, samples))._replace(buckets=to_counts(slowest).buckets)
        substitutes[caller] = replace(to_stored(pooled, sum(sample.refused for sample in samples)), rate=0.0)
    return substitutes


def _gained_rates(
    before: Mapping[Call, Sample], after: Mapping[Call, Counted]
) -> dict[tuple[str, str], float]:
    """Return the calls per second that a route may have moved between the destinations of each caller."""
    gained: dict[tuple[str, str], float] = defaultdict(float)
    for call, counted in after.items():
        now = Rate(counted.sample.calls, to_counts(counted.sample).duration_s)
        gained[call.mesh, call.caller] += gained_rate(now, before.get(call, Sample()).rate)
    return gained


def _new_destinations(
    before: Mapping[Call, Sample], after: Mapping[Call, Counted]
) -> dict[tuple[str, str], list[Sample]]:
    """Return each caller's calls to the services that it did not call before."""
    samples: dict[tuple[str, str], list[Sample]] = defaultdict(list)
    for call, counted in after.items():
        if call not in before and call.caller != ANY_CALLER and counted.sample.calls:
            samples[call.mesh, call.caller].append(counted.sample)
    return samples


def _is_harmless_remainder(
    before: Sample, after: Counted, successors: Sequence[Sample], comparisons: int
) -> bool:
    """Return whether a route has moved a call to other services, and the sum of all is as good as before.

    Requests that fail before they are routed stay with the former service, and are then most of its calls.
    """
    if not successors or after.sample.rate > before.rate * limits.VANISHED_SHARE:
        return False
    pooled = comparison.pool(map(to_counts, (after.sample, *successors)))
    together = after._replace(sample=to_stored(pooled, after.sample.refused))
    return assess(before, together, comparisons, limits.MOVED_STATUS_MARGIN).finding == "ok"


def _assess_rate(before: Sample, made: Rate, pause_s: float, comparisons: int) -> list[Assessment]:
    """Return an assessment if calls seem to have stopped."""
    # Only successful calls can be missed, or a port scan that ends would look like an outage.
    usual = reference_rate(_success_rate(before))
    drop = comparison.compare_rates(made, usual, alpha=ALPHA / comparisons)
    if not (_has_stopped(drop) and _is_doubtful(drop, comparisons)):
        return []
    detail = f"they have stopped, with {drop.observed:.1f} per second compared with {drop.reference:.1f}"
    return [Assessment("vanished" if drop.is_worse and made.duration_s >= pause_s else "doubtful", detail)]


def _assess_new_destination(call: Call, after: Counted) -> list[Assessment]:
    """Return an assessment if a service that the caller did not call before has rejected all of its calls."""
    if after.sample.calls or after.sample.refused < limits.RARE_CALLS or call.service in NAMELESS.values():
        return []
    # A route may have moved a few users there, or only a crawler. Anybody can be that crawler, so it is no harm.
    detail = (
        f"they began after the change, and all {after.sample.refused} were rejected{_format_reason(after)}"
    )
    return [Assessment("doubtful", detail)]


def _has_stopped(rates: Difference) -> bool:
    return rates.observed <= rates.reference * limits.VANISHED_SHARE


def _assess_recovery(normal: Sample, after: Counted) -> Assessment:
    finding, detail = assess(normal, after)
    if finding not in (*HARM, "doubtful"):
        return Assessment("ok")
    return Assessment("too-few", f"they got worse before the change, and have not recovered: {detail}")


# --- one call -----------------------------------------------------------------------------


def assess(
    before: Sample, after: Counted, comparisons: int = 1, status_margin: Margin = limits.STATUS_MARGIN
) -> Assessment:
    """Compare one call with its baseline.

    Args:
        comparisons: The number of calls that are compared, for the Bonferroni correction.
    """
    alpha = ALPHA / comparisons
    now = to_counts(after.sample)
    tests = _test_outcomes(before, after, status_margin, alpha)
    latency = _test_latency(before, after.sample, alpha)
    if after.profile.is_fast_enough(now.buckets):
        latency = comparison.NOT_APPLICABLE, Assessment("ok")
    lockout = _test_lockout(before, after, alpha)
    for difference, harm in (*tests, lockout, latency):
        if difference.is_worse:
            return harm
    for difference, harm in (*tests, lockout, latency):
        if _is_doubtful(difference, comparisons):
            return Assessment("doubtful", harm.detail)
    if not before.calls and not before.refused:
        return Assessment("too-few", "none was counted before the change, so there is no baseline")
    if now.failed.share > limits.OUTAGE_SHARE:
        # Calls that fail anyway would not show the harm of a change. A rare call that has begun to fail may.
        has_begun = before.calls and not before.failures and now.failures > 1
        detail = (
            f"{_format(now.failed)} failed{_format_reason(after)}, so the effect of the change is unknown"
        )
        return Assessment("doubtful" if has_begun else "too-few", detail)
    if all(difference.is_no_worse for difference, _ in (*tests, latency)):
        return Assessment("ok")
    return Assessment(
        "too-few", f"the sample is too small: {after.sample.calls} calls, and {before.calls} in the baseline"
    )


type _Test = tuple[Difference, Assessment]
"""The result of a test, and the assessment that applies if it is "worse"."""


def _is_doubtful(difference: Difference, comparisons: int) -> bool:
    return difference.p_value < comparison.ALPHA_SUSPICIOUS / comparisons


def _test_outcomes(before: Sample, after: Counted, status_margin: Margin, alpha: float) -> list[_Test]:
    now = to_counts(after.sample)
    usual = to_counts(before)
    if before.calls:
        failures = comparison.compare_proportions(now.failed, usual.failed, alpha=alpha)
    else:
        failures = comparison.compare_with_limit(now.failed, limits.NEW_CALL_FAILURES, alpha)
        # If all calls were refused, no status is worse than that.
        usual = comparison.Sample(calls=before.refused, failures=before.refused)
    if beyond_profile := after.profile.compare_failures(now.failed, alpha):
        failures = comparison.mildest((failures, beyond_profile))
    failed = (
        f"{_format(now.failed)} failed, against {_format(to_counts(before).failed)}{_format_reason(after)}"
    )
    statuses = comparison.compare_statuses(now, usual, status_margin, alpha)
    wording = _STATUS_WORDING.get(statuses.subject, f"got the gRPC status {statuses.subject}")
    changed = (
        f"{statuses.observed:.1%} of {now.calls} {wording}, against {statuses.reference:.1%} of {usual.calls}"
    )
    return [(failures, Assessment("errors", failed)), (statuses, Assessment("errors", changed))]


def _test_lockout(before: Sample, after: Counted, alpha: float) -> _Test:
    """Test whether refusals have taken the place of successes: the former have risen, and the latter are missing."""
    loss = after.loss
    now = Rate(after.sample.refused, after.sample.seconds)
    usual = reference_rate(Rate(before.refused, before.seconds).per_second)
    added_rate = min(now.per_second - usual.per_second, after.locked_out.per_second)
    explains_loss = added_rate >= (loss.reference - loss.observed) * limits.REPLACED_SHARE
    # Clients that are locked out altogether may try less often than they called.
    if added_rate <= 0 or not (explains_loss or _has_stopped(loss)):
        return comparison.NOT_APPLICABLE, Assessment("ok")
    rise = comparison.compare_rates(usual, now, limits.RATE_DRIFT, alpha)
    if not loss.is_worse:
        # Only more calls can tell whether the refusals have replaced successes, or were added to them.
        rise = rise._replace(result=comparison.Result.INCONCLUSIVE)
    detail = (
        f"{now.per_second:.1f} per second were rejected, against {usual.per_second:.1f}{_format_reason(after)}, "
        f"and {loss.observed:.1f} succeeded, against {loss.reference:.1f}"
    )
    return rise, Assessment("errors", detail)


def _test_latency(before: Sample, after: Sample, alpha: float) -> _Test:
    now = to_counts(after).buckets
    usual = to_counts(before).buckets
    repaired = _success_share(after) - _success_share(before)
    if repaired > limits.OUTAGE_SHARE or (after.calls and not any(now)):
        # Neither an outage nor TCP connections have a latency to compare.
        return comparison.NOT_APPLICABLE, Assessment("ok")
    found = comparison.compare_latencies(now, _without_fastest(usual, max(repaired, 0.0)), alpha=alpha)
    limit_ms = float(found.subject or 0)
    detail = (
        f"{_format(comparison.slower_than(now, limit_ms))} took longer than {format_latency(limit_ms)}, "
        f"against {_format(comparison.slower_than(usual, limit_ms))}"
    )
    return found, Assessment("latency", detail)


def _success_share(sample: Sample) -> float:
    return Proportion(to_counts(sample).successes, sample.calls + sample.refused).share


def _without_fastest(buckets: Sequence[float], share: float) -> list[float]:
    """Move a share of the requests to the last bucket: errors are fast, and any success is better than an error."""
    moved = remaining = share * sum(buckets)
    result = [0.0] * len(LATENCY_BOUNDS_MS) + [moved]
    for position, count in enumerate(buckets):
        taken = min(count, remaining)
        remaining -= taken
        result[position] += count - taken
    return result


def _format(proportion: Proportion) -> str:
    return f"{proportion.share:.1%} of {proportion.trials:.0f}" if proportion.trials else "no calls"


def _format_reason(counted: Counted) -> str:
    return counted.reason and f" ({counted.reason})"
