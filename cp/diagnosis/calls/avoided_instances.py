"""Names the instances that their callers avoid (ADR 152). Pure.

Outlier detection and least-request balancing keep a bad instance's share of the calls below the thresholds of all other
rules, so these compare the instances of a service with each other.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping

from cp.diagnosis.calls.evidence import Evidence
from cp.diagnosis.calls.symptom import Symptom
from cp.observability.traffic.edges import Target, Values
from cp.observability.traffic.failures import Failure, Reason
from cp.observability.traffic.limits import SLOW_MS
from mesh.analysis.diagnostic import Diagnostic

CODE = "instance-avoided"
# Fewer calls in the window say nothing about an instance. The default outlier detection needs three, too.
CALLS_MIN = 3
# An instance is avoided if it serves less than this share of what the busiest instance serves.
AVOIDED_SHARE = 0.5
SLOWER_FACTOR = 5.0


def avoided_instances(evidence: Evidence, problems: Iterable[Diagnostic]) -> Iterator[Diagnostic]:
    """Warn about each failing or slow instance that gets few calls, unless one of `problems` already names it."""
    named = {(problem.mesh, name) for problem in problems for name in problem.instances}
    for problem in (*_failing(evidence), *_slow(evidence)):
        instance = (problem.mesh, problem.instances[0])
        if instance not in named:
            named.add(instance)
            yield problem


def _failing(evidence: Evidence) -> Iterator[Diagnostic]:
    served: dict[Target, dict[str, float]] = defaultdict(dict)
    for _, values in evidence.traffic.inbounds():
        for target in values.serves:
            served[target] |= {name: own.rate - own.error_rate for name, own in values.instances.items()}
    for (source, target), values in evidence.traffic.outbounds():
        rates = served[target.addressed()]
        for failure, rate in (*values.failures, *values.retried):
            if failure.reason == Reason.DRAINED:
                continue  # it is no fault of the instance
            if not failure.instance or failure.via or _calls(evidence, rate) < CALLS_MIN:
                continue
            if not _is_avoided(failure.instance, rates) or not _reports(evidence, target, failure.instance):
                continue
            if evidence.setting("MeshCircuitBreaker", "outlierDetection.detectors", source, target):
                symptom = Symptom(evidence, source, target, values, failure)
                yield symptom.problem(CODE, "has a failing instance that its callers avoid", of_instance=True)


def _slow(evidence: Evidence) -> Iterator[Diagnostic]:
    for (source, target), values in evidence.traffic.inbounds():
        timed = {
            name: own for name, own in values.instances.items() if _calls(evidence, own.timed) >= CALLS_MIN
        }
        rates = {name: own.rate for name, own in timed.items()}
        # Errors are often immediate, and would make a healthy instance look slow.
        fastest_ms = min((_mean_ms(own) for own in timed.values() if not own.error_rate), default=None)
        for name, own in timed.items():
            if fastest_ms is None or _mean_ms(own) <= max(SLOW_MS, SLOWER_FACTOR * fastest_ms):
                continue
            if _is_avoided(name, rates) and _reports(evidence, target, name):
                symptom = Symptom(evidence, source, target, values, Failure(Reason.UNKNOWN, instance=name))
                detail = f"it takes {_mean_ms(own):,.0f} ms, and the fastest instance {fastest_ms:,.0f} ms"
                yield symptom.problem(
                    CODE, "has a slow instance that gets few calls", detail, of_instance=True
                )


def _is_avoided(instance: str, rates: Mapping[str, float]) -> bool:
    return rates.get(instance, 0.0) < AVOIDED_SHARE * max(rates.values(), default=0.0)


def _reports(evidence: Evidence, target: Target, instance: str) -> bool:
    """Return whether an instance exists and reports its calls. Otherwise their absence means nothing."""
    dataplane = evidence.view.get("Dataplane", target.mesh, instance)
    if dataplane is None or evidence.traffic.is_silent(dataplane.key):
        return False
    return evidence.traffic.reporting[dataplane.key].detailed


def _calls(evidence: Evidence, rate: float) -> int:
    return round(rate * evidence.window_s)


def _mean_ms(values: Values) -> float:
    return values.latency_us / values.timed / 1000
