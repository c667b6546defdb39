"""The list of problems: one for each root cause, with the calls that it makes fail and the change that began it. Pure.

failures and slow calls --causes.py--.
dead ends (destinations.py) ----------+--> equal causes are merged --> effects are folded into their causes
problems of the state (mesh/analysis) --'                                --> severity, time and change

In a large zone, a rule may get only some destinations, each with all its callers and inbounds. Merging, severity and
blame run after every write, so they work on causes, and should not loop over edges.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from mesh.analysis.codes import CODES
from mesh.analysis.diagnostic import Diagnostic, by_urgency
from mesh.registry import KINDS
from observe.diagnosis.calls import effects, state
from observe.diagnosis.calls.blame import began_with
from observe.diagnosis.calls.chains import fold_chains
from observe.diagnosis.calls.changes import Noted
from observe.diagnosis.calls.comparisons.load import explain_by_load
from observe.diagnosis.calls.comparisons.siblings import with_detail, with_version
from observe.diagnosis.calls.continuity import FEW_CALLS, has_subsided, is_isolated, possible_repair
from observe.diagnosis.calls.evidence import (
    Call,
    Evidence,
    ProbableCause,
    any_of,
    mildest,
)
from observe.diagnosis.calls.explanations.destinations import dead_ends
from observe.diagnosis.calls.explanations.drains import drained_connections
from observe.diagnosis.calls.explanations.lost_listeners import lost_listeners
from observe.diagnosis.calls.explanations.undeclared_ports import undeclared_ports
from observe.diagnosis.calls.hosts import explain_by_hosts
from observe.diagnosis.calls.rules.detection import detect
from observe.diagnosis.calls.severity import severity_of
from observe.diagnosis.calls.telemetry import lost_telemetry
from observe.traffic.coverage import format_names
from observe.traffic.edges import timestamp
from raftmesh_api.problems import FailingCall

CALLS_MAX, INSTANCES_MAX, DETAILS_MAX = 20, 10, 3
# Of the causes that are merged into one, this many different ones say which changes are suspected.
SUSPECTS_MAX = 50


def diagnose(
    evidence: Evidence, of_state: Iterable[Diagnostic], detected: Sequence[ProbableCause] | None = None
) -> list[Diagnostic]:
    """Return one problem for each root cause, the most urgent first.

    Args:
        of_state: The diagnostics that the analyzers found in the stored state, without looking at traffic.
        detected: The causes that the rules have found earlier, which are not changed. By default, the rules run now.
    """
    counted = merge_causes(detect(evidence) if detected is None else map(ProbableCause.copy, detected))
    uncounted = [*state.probable_causes(evidence, of_state), *dead_ends(evidence), *lost_listeners(evidence)]
    of_hosts, inferred = explain_by_hosts(evidence, merge_causes([*uncounted, *counted]))
    causes = fold_chains(evidence, [*of_hosts, *effects.fold(evidence, inferred)])
    causes = [*explain_by_load(evidence, causes), *lost_telemetry(evidence)]
    causes.sort(key=lambda cause: (-cause.failed, cause.problem.severity != "error"))
    problems = [problem for cause in causes if (problem := _problem(evidence, cause))]
    return by_urgency(
        [
            *_by_change(problems),
            *drained_connections(evidence),
            *undeclared_ports(evidence),
            *state.silence(evidence),
        ]
    )


# --- one problem for each cause --------------------------------------------------------------------


def merge_causes(causes: Iterable[ProbableCause]) -> list[ProbableCause]:
    """Merge the causes with the same code and subject; the first one provides the message."""
    by_cause: dict[object, list[ProbableCause]] = defaultdict(list)
    for cause in causes:
        problem = cause.problem
        is_of_calls = cause.calls or problem.code in (
            "no-healthy-endpoint",
            "application-unreachable",
            "traffic-denied",
            "proxyless-closed",
        )
        key = (
            (problem.code, problem.type, problem.mesh, problem.name, problem.zone) if is_of_calls else problem
        )
        by_cause[key].append(cause)
    for group in (equal for equal in by_cause.values() if len(equal) > 1):
        first = group[0]
        for cause in group[1:]:
            first.absorb(cause)
        suspects = [*dict.fromkeys(member.suspects for member in group)]
        details = [*dict.fromkeys(member.problem.detail for member in group if member.problem.detail)]
        instances = tuple(sorted({name for member in group for name in member.problem.instances}))
        first.suspects = any_of(*suspects[:SUSPECTS_MAX])
        first.crosses_zones = all(member.crosses_zones for member in group)
        first.covers = {key for member in group for key in member.covers}
        first.problem = replace(first.problem, instances=instances, detail="; ".join(details[:DETAILS_MAX]))
        if first.problem.code in ("traffic-denied", "permission-denied"):
            # Each caller needs a command of its own.
            general = CODES[first.problem.code].remedy
            remedies = sorted({member.problem.remedy for member in group} - {general})
            first.problem = replace(first.problem, remedy="; ".join(remedies[:DETAILS_MAX]) or general)
    return [group[0] for group in by_cause.values()]


def _by_change(problems: Sequence[Diagnostic]) -> Iterator[Diagnostic]:
    """Merge problems with the same code that began with the same change to a policy or Mesh.

    If they concern several services, the changed resource becomes the subject of the merged problem.
    """
    groups: dict[object, list[Diagnostic]] = defaultdict(list)
    for number, problem in enumerate(problems):
        change = problem.change
        is_shared = change and problem.service and (KINDS[change.type].is_policy or change.type == "Mesh")
        groups[(problem.code, change) if is_shared else number].append(problem)
    for first, *others in map(by_urgency, groups.values()):
        if not others or first.change is None:
            yield first
            continue
        group, services = [first, *others], {member.service for member in (first, *others)}
        merged = replace(
            first,
            instances=tuple(sorted({name for member in group for name in member.instances}))[:INSTANCES_MAX],
            calls=_worst([call for member in group for call in member.calls]),
        )
        breaks = "was deleted, which breaks" if first.change.action == "deleted" else "breaks"
        yield (
            merged
            if len(services) == 1
            else replace(
                merged,
                type=first.change.type,
                name=first.change.name,
                message=f"{breaks} {format_names(services)}; for example, {first.name} {first.message}",
                service="",
            )
        )


# --- severity, time and change ---------------------------------------------------------------------


def _problem(evidence: Evidence, cause: ProbableCause) -> Diagnostic | None:
    """Return a cause's final diagnostic, with severity, start time and blamed change, or None if too few calls fail."""
    problem, measured = cause.problem, severity_of(cause, evidence.window_s)
    severity = problem.severity
    if cause.is_counted:
        if measured is None:
            return None
        severity = mildest(severity, measured)
        if cause.is_inferred and _is_settling(evidence, cause):
            severity = "unknown"
    elif measured == "error":
        severity = "error"
    if cause.calls:
        problem = with_version(evidence, problem)
    if cause.is_counted and severity == "unknown":
        problem = with_detail(problem, "inconclusive, because too few calls have been reported so far")
    noted = began_with(evidence, cause)
    if repair := possible_repair(evidence, cause):
        severity = "unknown"
        problem = with_detail(
            problem, "a change may have repaired it, but too few calls have been made since"
        )
        if noted is repair:
            # An undo could bring the outage back.
            noted = None
    elif has_subsided(evidence, cause):
        severity = "unknown"
        problem = with_detail(problem, "the latest calls have succeeded, but are too few to show a recovery")
    elif cause.is_counted and is_isolated(evidence, cause):
        severity = mildest(severity, "warning")
    calls = [_failing_call(evidence, cause, call) for call in cause.calls]
    return replace(
        problem,
        severity=severity,
        instances=problem.instances[:INSTANCES_MAX],
        since=timestamp(_began(cause, noted)) or problem.since,
        calls=_worst(calls),
        change=noted.change if noted else None,
    )


def _began(cause: ProbableCause, noted: Noted | None) -> float:
    """Return when a cause began: with the first report that shows it, or with its change during that report."""
    if noted is not None and (not cause.since or cause.since < noted.time_s <= cause.by):
        return noted.time_s
    return cause.since


def _failing_call(evidence: Evidence, cause: ProbableCause, call: Call) -> FailingCall:
    """Return the rates of an affected call, and also the number of failures if a rate would mislead."""
    rates = cause.calls[call]
    past = cause.past_calls.get(call)
    window_s = evidence.window_s
    period_s = max(past.period_s, window_s) if past else window_s
    factor = window_s / period_s
    total, failed, retried = (round(rate * factor, 4) for rate in (rates.total, rates.failed, rates.retried))
    failing = FailingCall(*call, total, failed, retried, window_seconds=round(period_s))
    if past is None or round(rates.total * window_s) >= FEW_CALLS:
        return failing
    return replace(
        failing, failed_calls=round(rates.failed * window_s), last_call=timestamp(past.last_call) or ""
    )


def _is_settling(evidence: Evidence, cause: ProbableCause) -> bool:
    """Return whether it is too early to trust a cause: a report may be missing, or a change may have just fixed it."""
    now = cause.as_of or evidence.traffic.now
    worse_by = cause.worsened.by if cause.worsened else cause.by
    if cause.problem.code == "calls-failing" and now - worse_by < evidence.lag_s:
        return True
    after = max(worse_by, now - evidence.window_s)
    return any(evidence.suspected(cause.suspects, after))


def _worst(calls: list[FailingCall]) -> tuple[FailingCall, ...]:
    return tuple(
        sorted(calls, key=lambda call: (-call.error_rate, -call.retried_rate, call.caller))[:CALLS_MAX]
    )
