"""Find calls that are slow, and where their time goes: in a policy, the network or an application. Pure."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from mesh.formats.durations import format_latency, parse_s
from mesh.resource import Resource
from observe.diagnosis.calls.comparisons.delivery import undelivered
from observe.diagnosis.calls.comparisons.displacement import Harm, Split, has_ceased, has_displaced
from observe.diagnosis.calls.comparisons.flows import flow_of, inbound_flow
from observe.diagnosis.calls.comparisons.siblings import (
    Instance,
    Outliers,
    find_outliers,
    instances_of,
    pooled,
)
from observe.diagnosis.calls.continuity import date_cause, episodes_of
from observe.diagnosis.calls.evidence import Evidence, ProbableCause, Rates, call_of, per_destination
from observe.diagnosis.calls.symptom import Symptom
from observe.traffic.comparison import (
    ALPHA,
    RATE_MARGIN,
    Margin,
    Proportion,
    Rate,
    Sample,
    Slowdown,
    compare_latencies,
    compare_rates,
    slower_than,
)
from observe.traffic.edges import Edge, Values
from observe.traffic.failures import Failure, Reason
from observe.traffic.history.episodes import SLOW
from observe.traffic.limits import LONG_POLL_MS, SLOW_MS

# A guard has a change to suspect. Without one, only a large slowdown is worth an alert.
_SLOWDOWNS = (Slowdown(3.0, SLOW_MS, Margin(0.05, 0.25)),)
# By chance, one instance gets more long polls than another.
_OF_INSTANCES = (Slowdown(3.0, SLOW_MS, Margin(0.15, 0.25)),)
_VERY_SLOW_MS = 3 * SLOW_MS
# For the tests that only locate a slowdown that is already known.
_ALPHA_OF_PLACE = 0.05
_ALPHA_OF_INSTANCES = 0.005
# An injected delay must account for this part of the slow calls, and of their time.
_EXPLAINED = 0.4
# A delay between the proxies stays listed while it affects this much more of the calls than usual.
_LASTING_SHARE = 0.1
_INJECTION = "MeshFaultInjection"


def slow_calls(evidence: Evidence) -> Iterator[ProbableCause]:
    """Yield a cause for each edge whose calls are much slower than before, or at some instances than at others."""
    for edge, values in _timed_edges(evidence):
        if edge[1].protocol != "http" or not slower_than(values.buckets, SLOW_MS).events:
            continue
        if evidence.profiles.for_edge(edge, values).is_fast_enough(values.buckets):
            continue
        symptom = Symptom(evidence, *edge, values, Failure(Reason.UNKNOWN))
        flow = flow_of(evidence, edge)
        outliers = _slow_instances(evidence, edge)
        if outliers.instances:
            slow = slower_than(pooled(outliers.instances).buckets, SLOW_MS)
            message = "has instances that respond much more slowly than the others"
            detail = f"{slow.share:.0%} of their calls take over {format_latency(SLOW_MS)}"
            cause = _in_destination(symptom, message, [instance.dataplane for instance in outliers.instances])
            outliers.name_in(cause)
        elif limit_ms := _exceeded_ms(flow.now, flow.before):
            slow = slower_than(flow.now.buckets, limit_ms)
            usual = slower_than(flow.before.buckets, limit_ms).share
            detail = (
                f"{slow.share:.0%} of the calls take over {format_latency(limit_ms)}; usually {usual:.0%} do"
            )
            cause = _locate(symptom, slow.events, limit_ms)
        elif share := _lasting_delay_share(symptom):
            detail = f"{share:.0%} of the calls take over {format_latency(SLOW_MS)}"
            cause = _delay_between_proxies(symptom)
        else:
            continue
        cause.problem = replace(cause.problem, severity="warning", detail=detail)
        cause.is_counted = False
        date_cause(evidence, cause, edge, SLOW)
        cause.calls[call_of(edge)] = Rates(values.rate)
        yield cause


def _timed_edges(evidence: Evidence) -> Iterator[tuple[Edge, Values]]:
    """Yield the calls with latencies, and the inbounds whose callers report none, such as proxyless ones."""
    timed = set()
    for edge, values in evidence.traffic.calls():
        if values.buckets:
            timed.add(edge[1].addressed())
            yield edge, values
    for edge, values in evidence.traffic.inbounds():
        if timed.isdisjoint(values.serves):
            yield edge, values


def overdue(symptom: Symptom, code: str, message: str) -> ProbableCause:
    """Return the cause of calls that got no response in time.

    Args:
        code: The diagnostic code to use if the application is at fault.
    """
    return _injected_delay(symptom, symptom.servers) or undelivered(symptom) or symptom.waited(code, message)


def _exceeded_ms(now: Sample, before: Sample) -> float:
    """Return a latency in ms that far more calls exceed than before, or 0. Additional long polls do not count."""
    found = compare_latencies(now.buckets, _of_successes(before), _SLOWDOWNS)
    if found.is_worse:
        limit_ms = float(found.subject)
        if has_displaced(_split(now, limit_ms), _split(before, limit_ms)) or _is_mostly_slow(now, limit_ms):
            return limit_ms
    return _VERY_SLOW_MS if _is_always_slower(now, before) else 0.0


def _is_mostly_slow(sample: Sample, limit_ms: float) -> bool:
    """Return whether most calls exceed a limit, apart from long polls. That is the sign of an overload."""
    split = _split(sample, limit_ms)
    long_polls = slower_than(sample.buckets, max(limit_ms, LONG_POLL_MS)).events
    return split._replace(bad=split.bad - long_polls).is_mostly_bad


def _is_always_slower(observed: Sample, reference: Sample) -> bool:
    """Return whether all calls are very slow, and none of a reference is slow. That suffices for few calls."""
    return has_ceased(_split(observed, _VERY_SLOW_MS), _split(reference, _VERY_SLOW_MS / 2))


def _split(sample: Sample, limit_ms: float) -> Split:
    slow = slower_than(sample.buckets, limit_ms)
    return Split(slow.events, slow.trials - slow.events, slow.trials, sample.duration_s)


def _of_successes(sample: Sample) -> list[float]:
    """Estimate the histogram of the successes. Most other calls end at once, and would make any success look slow."""
    unsuccessful = sample.calls - sample.successes
    buckets = []
    for count in sample.buckets:
        buckets.append(max(count - unsuccessful, 0.0))
        unsuccessful = max(unsuccessful - count, 0.0)
    return buckets


@per_destination
def _slow_instances(evidence: Evidence, edge: Edge) -> Outliers:
    def judge(group: Sequence[Instance], reference: Sequence[Instance], alpha: float) -> Harm:
        usual = inbound_flow(evidence, edge).before
        if _is_always_slower(pooled(group), pooled(reference)) and _is_always_slower(pooled(group), usual):
            return "warning"
        # Least-request balancing leaves a slow instance only a few calls, and this is only a warning.
        alpha *= _ALPHA_OF_INSTANCES / ALPHA
        found = compare_latencies(
            pooled(group).buckets, _of_successes(pooled(reference)), _OF_INSTANCES, alpha
        )
        return "warning" if found.is_worse else None

    timed = [instance for instance in instances_of(evidence, edge).values() if instance.values.timed]
    return find_outliers(timed, lambda instance: instance.values.percentile_ms(0.75) or 0.0, judge)


def _locate(symptom: Symptom, slow: float, limit_ms: float) -> ProbableCause:
    """Return the cause of a number of calls that took longer than a limit at the caller."""
    evidence = symptom.evidence
    instances = instances_of(evidence, symptom.edge).values()
    # An instance that accounts for half of the time is at fault.
    slow_at = [(server, slower_than(server.sample.buckets, limit_ms / 2).events) for server in instances]
    received = Rate(sum(count for _, count in slow_at), evidence.window_s)
    is_on_the_way = (
        _is_timed_by_servers(symptom)
        and compare_rates(received, Rate(slow, evidence.window_s), RATE_MARGIN, _ALPHA_OF_PLACE).is_worse
    )
    if not is_on_the_way:
        cause = _in_destination(symptom, "responds much more slowly than usual", symptom.servers)
        Outliers([instance for instance, count in slow_at if count]).name_in(cause)
        return cause
    return _delay_between_proxies(symptom)


def _is_timed_by_servers(symptom: Symptom) -> bool:
    evidence = symptom.evidence
    instances = instances_of(evidence, symptom.edge).values()
    all_report = all(evidence.reports_reasons(server.key) for server in symptom.servers)
    return all_report and any(instance.values.timed for instance in instances)


def _lasting_delay_share(symptom: Symptom) -> float:
    """Return the share of slow calls in a long episode that the servers do not see; 0 if there is none.

    Packet loss delays calls at random, so a single window often has too few slow ones to be significant.
    """
    evidence = symptom.evidence
    for episode in episodes_of(symptom.values, SLOW):
        has_lasted = not episode.ended and episode.last_affected - episode.by >= evidence.window_s
        if episode.is_confirmed and has_lasted and episode.share - episode.usual_share >= _LASTING_SHARE:
            instances = instances_of(evidence, symptom.edge).values()
            at_servers = slower_than(pooled(list(instances)).buckets, SLOW_MS / 2)
            # Long polls are slow at the servers, too.
            if _is_timed_by_servers(symptom) and at_servers.share < _LASTING_SHARE / 2:
                return episode.share
    return 0.0


def _delay_between_proxies(symptom: Symptom) -> ProbableCause:
    problem = symptom.problem(
        "slow-network", "responds quickly, but its calls are delayed between the proxies"
    )
    return _injected_delay(symptom, ()) or ProbableCause(problem, crosses_zones=symptom.crosses_zones)


def _in_destination(symptom: Symptom, message: str, servers: Sequence[Resource]) -> ProbableCause:
    problem = symptom.problem("slow-application", message)
    of_application = ProbableCause(problem, symptom.of_servers, crosses_zones=symptom.crosses_zones)
    return _injected_delay(symptom, servers) or of_application


def _injected_delay(symptom: Symptom, servers: Sequence[Resource]) -> ProbableCause | None:
    """Blame a MeshFaultInjection of the servers or the caller, if its delay is long and frequent enough; or None."""
    evidence, values = symptom.evidence, symptom.values
    if not evidence.view.count(_INJECTION, symptom.target.mesh):
        return None
    slow = slower_than(values.buckets, SLOW_MS)
    slow_ms = (values.percentile_ms(1 - slow.share / 2) or 0.0) if slow.events else SLOW_MS
    affected = max(slow.share, Proportion(values.error_rate, values.rate).share)
    settings = (
        evidence.inbound_setting(_INJECTION, "http", servers, symptom.server_port),
        evidence.setting(_INJECTION, "http", symptom.source, symptom.target),
    )
    for setting in filter(None, settings):
        for delay in (fault["delay"] for fault in setting.value if fault.get("delay")):
            is_long_enough = parse_s(delay["value"]) * 1000 >= _EXPLAINED * slow_ms
            is_frequent_enough = float(delay["percentage"]) / 100 > _EXPLAINED * affected
            if is_long_enough and is_frequent_enough:
                return symptom.by_policy("fault-injected", "has calls delayed by {}", setting, _INJECTION)
    return None
