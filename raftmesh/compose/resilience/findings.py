"""Derives the findings of a test from the symptoms of its scenarios: one for each cause. Pure.

The verification only says that data is wrong. The fault and the call name the cause:

- missing-acknowledgement: each check sends something to the callee, which does not respond to it.
- unhandled-failure: a call was cut, but every check succeeded.
- interrupted-write: the caller itself was ended.
- unsafe-retry: a response was late.
- lost-data: a store was ended. That may only show once its caller has stopped ignoring its errors.

If one of these rules names a wrong cause, report a further fact instead of adding an inference.
"""

import itertools
import re
import textwrap
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from raftmesh.compose.resilience.calls import Graph
from raftmesh.compose.resilience.results import Data, Effect, Finding, Result, Target
from raftmesh.compose.resilience.weaknesses import DATA_KINDS, TIMING_KINDS, WEAKNESSES

EVIDENCE_MAX = 2
EVIDENCE_LENGTH_MAX = 200
LOG_LINES_MAX = 4
# A finding about the control plane shows this many lines of the application, and as many of the sidecars.
_MESH_LOG_LINES_MAX = 5
_EXIT_STATUS = re.compile(r"^exit status \d+:? ?")
_NONZERO = re.compile(r"[\w.-]*[1-9][\w.-]*")
_LIST = re.compile(r"#(?:\W+#)+")


@dataclass
class Cause:
    """A weakness of a service, or of its calls to a callee.

    Attributes:
        shown_by: Each scenario that shows it, with its evidence.
        prelude: The earlier scenarios without which it may not show, as with a leak that builds up.
        is_http: The service calls the callee with HTTP.
    """

    kind: str
    service: str
    callee: str = ""
    shown_by: list[tuple[Result, str]] = field(default_factory=list)
    prelude: list[Result] = field(default_factory=list)
    is_http: bool = False

    @property
    def id(self) -> str:
        """The name under which it is accepted, such as `crash:web:db`."""
        return f"{self.kind}:{subject_of(self)}"

    @property
    def scenarios(self) -> set[str]:
        """The names of the scenarios that show it."""
        return {result.scenario for result, _ in self.shown_by}

    @property
    def damage(self) -> set[frozenset[str]]:
        """The signatures of the failed verifications that it explains."""
        return {signature(result.symptoms.damage) for result, _ in self.shown_by if self.kind in DATA_KINDS}

    @property
    def depends_on_timing(self) -> bool:
        """Whether a busy machine can cause the same evidence."""
        if self.kind == "ungraceful-shutdown":
            return all(result.symptoms.has_missed_grace_period for result, _ in self.shown_by)
        if self.kind == "start-dependency":
            return not any(result.symptoms.exit_at_start for result, _ in self.shown_by)
        return self.kind in TIMING_KINDS

    def involves(self, service: str) -> bool:
        """Return whether it concerns a service, or the fault of a call from or to that service shows it."""
        calls = [result.target for result, _ in self.shown_by if result.target.caller]
        return service in (self.service, self.callee) or any(service in call.link for call in calls)


class _Causes:
    def __init__(self, graph: Graph) -> None:
        self.all: list[Cause] = []
        self._http_calls = {(call.caller, call.callee) for call in graph.calls if call.is_http}

    def get(self, kind: str, service: str, callee: str = "") -> Cause:
        """Return a cause, which is added if it is new."""
        for cause in self.all:
            if (cause.kind, cause.service, cause.callee) == (kind, service, callee):
                return cause
        self.all.append(Cause(kind, service, callee, is_http=(service, callee) in self._http_calls))
        return self.all[-1]

    def of_kind(self, *kinds: str) -> list[Cause]:
        return [cause for cause in self.all if cause.kind in kinds]


def signature(failure: str) -> frozenset[str]:
    """Return the shape of a verification's output, in which only zero differs from other numbers and IDs."""
    lines = _NONZERO.sub("#", _EXIT_STATUS.sub("", failure)).splitlines()
    # A list of IDs has the same shape at any length, whether it is one line or many.
    return frozenset(_LIST.sub("#", line).strip() for line in lines) - {""}


def is_damage_known(failure: str, target: Target, results: Sequence[Result]) -> bool:
    """Return whether a scenario that involved the same service has made the verification fail in the same way."""
    related = [row for row in results if target.service in (row.target.service, row.target.caller)]
    return any(
        row.symptoms.damage and signature(row.symptoms.damage) == signature(failure) for row in related
    )


def find_causes(results: Sequence[Result], graph: Graph, optional: Collection[str] = ()) -> list[Cause]:
    """Return the causes of all symptoms.

    Args:
        optional: The services without which the check should succeed.
    """
    causes = _Causes(graph)
    for result in results:
        _add_direct_symptoms(causes, result, optional)
    # A fault of one call is more precise than a fault of a whole service, so it names the cause.
    precise_first = sorted(
        results, key=lambda result: (not result.target.caller, result.target.action == "lose")
    )
    for result in precise_first:
        if not _is_stuck_after_own_sidecar(result):
            _add_missing_recovery(causes, result)
    for result in filter(_is_stuck_after_own_sidecar, results):
        _add_missing_reconnection(causes, result)
    for result in results:
        _add_failed_start(causes, result, optional)
    damaged = [result for result in results if result.data is Data.FAILED]
    for result in sorted(damaged, key=lambda result: _damage_order(result, graph)):
        cause = _cause_of_damage(causes, result, damaged, graph)
        cause.shown_by.append((result, f"the verification failed with {result.symptoms.damage}"))
    for result in results:
        _add_hang(causes, result)
    for cause in causes.of_kind("crash", "no-recovery"):
        if len(cause.scenarios) == 1:
            cause.prelude = _earlier_failures(cause, results)
    return causes.all


def is_ignored_error(result: Result, causes: Sequence[Cause]) -> bool:
    """Return whether a caller that ignores the errors of a scenario's service is known to do the same damage."""
    ignored = [
        cause
        for cause in causes
        if (cause.kind, cause.callee) == ("unhandled-failure", result.target.service)
    ]
    return any(signature(result.symptoms.damage) in cause.damage for cause in ignored)


def find_notes(results: Sequence[Result], graph: Graph, causes: Sequence[Cause]) -> list[Cause]:
    """Return the observations that deserve attention, but fail no scenario, given the causes of the findings."""
    notes = _Causes(graph)
    known_ids = {cause.id for cause in causes}
    hangs = [cause for cause in causes if cause.kind in ("missing-timeout", "missing-failover")]
    for result in results:
        target = result.target
        symptoms = result.symptoms
        if symptoms.multiplied_latency:
            note = notes.get("multiplied-latency", target.caller, target.service)
            note.shown_by.append((result, symptoms.multiplied_latency))
        if symptoms.delayed_failure and f"required-dependency:{target.service}" not in known_ids:
            note = notes.get("delayed-failure", target.caller, target.service)
            note.shown_by.append((result, symptoms.delayed_failure))
        if symptoms.client_error and target.service:
            notes.get("misleading-status", target.service).shown_by.append((result, symptoms.client_error))
        # Only the check itself could time out on an entry point, and a start may wait for a service that it needs.
        is_inevitable = bool(target.starter) or (not target.caller and target.service in graph.entry_points)
        is_explained = any(result.scenario in cause.scenarios for cause in hangs)
        if result.effect is Effect.HANGS and target.service and not (is_inevitable or is_explained):
            evidence = (
                f"{result.failed_checks} of {result.checks} checks failed, and the slowest had no result"
            )
            evidence += f" after {result.slowest_seconds:.0f} s"
            notes.get("hang", target.service).shown_by.append((result, evidence))
    return [note for note in notes.all if note.id not in known_ids]


def claims(causes: Sequence[Cause]) -> set[tuple[str, str]]:
    """Return the findings that a repetition must confirm: each ID, with a scenario if that must show it by itself."""
    found = {(cause.id, "") for cause in causes}
    for cause in causes:
        if cause.kind == "control-plane":
            found |= {(cause.id, scenario) for scenario in cause.scenarios}
    return found


def _earlier_failures(cause: Cause, results: Sequence[Result]) -> list[Result]:
    """Return the scenarios in which a cause's call had already failed before the one that shows it."""
    earlier = itertools.takewhile(lambda result: result.scenario not in cause.scenarios, results)
    return [
        result
        for result in earlier
        if result.failed_checks
        and result.target.service == cause.callee
        and result.target.caller in ("", cause.service)
    ]


def doubtful_scenarios(results: Sequence[Result], graph: Graph, optional: Collection[str] = ()) -> set[str]:
    """Return the scenarios that alone show a cause which a stall of the machine could also explain.

    A stall can exceed a time limit, or set off a weakness elsewhere. Damage is only in doubt if a cause with more
    evidence does the same, so no kind of damage goes unreported.
    """
    causes = find_causes(results, graph, optional)
    explained = {shape for cause in causes if len(cause.scenarios) > 1 for shape in cause.damage}
    doubtful: set[str] = set()
    # A repetition replaces the whole result, so that must not be the only evidence of anything else.
    needed: set[str] = set()
    for cause in causes:
        doubtful |= _sole_interruption(cause) | _sole_wait(cause)
        if cause.kind == "control-plane":
            # On a busy machine, a check may fail by chance in each of several scenarios.
            doubtful |= cause.scenarios
        elif len(cause.scenarios) > 1 or cause.kind == "no-restart-policy":
            continue
        elif cause.depends_on_timing or cause.damage & explained:
            doubtful |= cause.scenarios
        else:
            needed |= cause.scenarios
    return doubtful - needed


def _sole_interruption(cause: Cause) -> set[str]:
    """Return the scenario that alone makes the damage of a disturbed call an interrupted write, if there is one.

    A service is slow after its restart, which can set off an unsafe retry instead.
    """
    targets = {result.scenario: result.target for result, _ in cause.shown_by}
    if cause.kind != "interrupted-write" or not any(target.caller for target in targets.values()):
        return set()
    endings = {
        name for name, target in targets.items() if target.ends_service and target.service == cause.service
    }
    return endings if len(endings) == 1 else set()


def _sole_wait(cause: Cause) -> set[str]:
    """Return the scenario that alone shows a missing timeout, if its caller also seemed to have one.

    The hangs of later scenarios confirm nothing, because they only last a few seconds once the cause is known.
    """
    waits = [result for result, _ in cause.shown_by if result.symptoms.unbounded_wait]
    if cause.kind == "missing-timeout" and len(waits) == 1 and waits[0].symptoms.has_late_responses:
        return {waits[0].scenario}
    return set()


def _add_direct_symptoms(causes: _Causes, result: Result, optional: Collection[str]) -> None:
    target = result.target
    symptoms = result.symptoms
    of_call = {
        "missing-timeout": symptoms.unbounded_wait,
        # Unless the delay makes the check fail, this is only a note.
        "multiplied-latency": symptoms.multiplied_latency if result.failed_checks else "",
        "retry-storm": symptoms.retry_storm,
    }
    of_service = {
        "missing-failover": symptoms.no_failover,
        "ungraceful-shutdown": symptoms.ungraceful_shutdown,
        "no-restart-policy": symptoms.no_restart_policy,
    }
    failures = f"{result.failed_checks} of {result.checks} checks failed"
    if result.failed_checks and target.service in optional and not target.is_restart:
        of_service["required-dependency"] = symptoms.delayed_failure or failures
    if result.failed_checks and not target.service and not result.failed_control_checks:
        control = f"{failures}, but none of {result.control_checks} without a fault"
        of_service["control-plane"] = "; ".join([control, *result.details])
    for caller, evidence in symptoms.stale_addresses.items():
        causes.get("stale-address", caller, target.service).shown_by.append((result, evidence))
    for kind, evidence in of_call.items():
        if evidence:
            causes.get(kind, target.caller, target.service).shown_by.append((result, evidence))
    for kind, evidence in of_service.items():
        if evidence:
            causes.get(kind, target.service or "raftmesh").shown_by.append((result, evidence))
    for service, evidence in symptoms.crashes.items():
        # It may also crash because the fault has reached it through another service.
        known = [cause for cause in causes.of_kind("crash") if cause.service == service]
        indirect = [cause for cause in known if cause.callee == (target.caller or target.starter)]
        callee = target.caller if service == target.service and target.caller else target.service
        (indirect[0] if indirect else causes.get("crash", service, callee)).shown_by.append(
            (result, evidence)
        )


def _add_missing_recovery(causes: _Causes, result: Result) -> None:
    target = result.target
    # The crash is the cause, and its remedy is the same.
    if result.symptoms.crashes:
        return
    unrecovered = [service for service in result.symptoms.unrecovered if service != target.starter]
    kinds = ["no-recovery"]
    if target.action == "lose":
        # Nobody closes the connections of a lost host, so a caller without a timeout waits for ever.
        kinds.append("missing-timeout")
    known = [cause for kind in kinds for cause in causes.of_kind(kind) if cause.callee == target.service]
    explanations = [cause for cause in known if cause.service in unrecovered]
    if explanations:
        explanations[0].shown_by.append((result, result.symptoms.obstacle))
        return
    for service in unrecovered:
        if service == target.service and not target.caller:
            cause = causes.get("failed-restart", service)
        else:
            cause = causes.get("no-recovery", service, target.service or "the control plane")
        cause.shown_by.append((result, result.symptoms.obstacle))


def _add_failed_start(causes: _Causes, result: Result, optional: Collection[str]) -> None:
    """Blame a caller that does not work after a start without its callee, unless a known cause has that effect."""
    caller = result.target.starter
    callee = result.target.service
    symptoms = result.symptoms
    if caller in symptoms.unrecovered:
        evidence = symptoms.obstacle
        known = [("no-recovery", caller, callee)]
    elif caller and result.failed_checks and callee in optional:
        evidence = f"{result.failed_checks} of {result.checks} checks failed, although {callee} is optional"
        known = [("required-dependency", callee, "")]
    else:
        return
    if symptoms.exit_at_start:
        causes.get("start-dependency", caller, callee).shown_by.append(
            (result, f"{symptoms.exit_at_start}; {evidence}")
        )
        return
    # The crash of another service is the cause.
    if symptoms.crashes:
        return
    explanations = [cause for cause in causes.all if (cause.kind, cause.service, cause.callee) in known]
    # The caller's own callers may not outlast its restart.
    explanations += [cause for cause in causes.of_kind("no-recovery") if cause.callee == caller]
    cause = explanations[0] if explanations else causes.get("start-dependency", caller, callee)
    cause.shown_by.append((result, evidence))


def _is_stuck_after_own_sidecar(result: Result) -> bool:
    is_stuck = result.symptoms.unrecovered == [result.target.service] and not result.symptoms.crashes
    return is_stuck and result.target.fault == "restart-sidecar"


def _add_missing_reconnection(causes: _Causes, result: Result) -> None:
    """Blame a call that is known not to recover, because the restart of a sidecar closes all of its connections."""
    service = result.target.service
    known = [cause for cause in causes.of_kind("no-recovery") if cause.service == service]
    cause = known[0] if known else causes.get("no-recovery", service, f"{service}-sidecar")
    cause.shown_by.append((result, result.symptoms.obstacle))


def _damage_order(result: Result, graph: Graph) -> tuple[int, int]:
    """Return a key that puts failed calls before late ones and these before services, each with the callees first."""
    target = result.target
    if target.caller:
        stage = 0 if target.action in ("cut", "error") else 1
    else:
        stage = 2 if target.fault == "kill" else 3
    return stage, -len(graph.callers_of(target.caller or target.service))


def _causes_with_damage(known: Sequence[Cause], shape: frozenset[str]) -> list[Cause]:
    """Return the causes that each do this damage or, if one fault has set off several, that do it together."""
    if same := [cause for cause in known if shape in cause.damage]:
        return same
    whole = _amounts(shape)
    parts = [(cause, _amounts(other)) for cause in known for other in cause.damage]
    parts = [(cause, part) for cause, part in parts if part and part <= whole]
    is_complete = {amount for _, part in parts for amount in part} == whole
    return [cause for cause, _ in parts] if is_complete else []


def _amounts(shape: frozenset[str]) -> set[str]:
    """Return the clauses of a signature that have an ID, or a number other than zero."""
    return {clause.strip() for line in shape for clause in re.split("[,;]", line) if "#" in clause}


def _cause_of_damage(causes: _Causes, result: Result, damaged: Sequence[Result], graph: Graph) -> Cause:
    target = result.target
    shape = signature(result.symptoms.damage)
    known = causes.of_kind(*DATA_KINDS)
    alike = _causes_with_damage(known, shape)
    is_among_peers = target.action == "partition" or target.caller in graph.peers_of(target.service)
    if is_among_peers:
        # The members of a cluster may be services of their own.
        return causes.get("split-brain", min({target.service, *graph.peers_of(target.service)}))
    if target.caller:
        return _cause_of_damage_by_call(causes, result, damaged, alike, graph)
    if result.symptoms.is_lost_at_rest:
        return causes.get("lost-data", target.service)
    makes_calls = any(call.caller == target.service != call.callee for call in graph.calls)
    candidates = [cause for cause in alike if cause.involves(target.service)]
    if target.starter:
        candidates += [cause for cause in alike if cause.involves(target.starter)]
    elif target.ends_service:
        # A service that is ended ignores no error, so that damage has a cause of its own.
        candidates = [
            cause
            for cause in candidates
            if (cause.kind, cause.service) != ("unhandled-failure", target.service)
        ]
    if target.ends_service:
        candidates = [
            cause for cause in known if cause.kind == "lost-data" and cause.service == target.service
        ] + candidates
    if target.action == "pause" and shape:
        # The requests that it has held up arrive at the other services all at once, and may time out there.
        candidates += alike
    if not makes_calls:
        # Had it lost data by itself, it would also have done so at rest.
        candidates += [cause for cause in known if cause.involves(target.service)]
    if candidates:
        return candidates[0]
    if publishers := graph.unanswered_callers_of(target.service):
        return causes.get("missing-acknowledgement", publishers[0], target.service)
    if target.starter:
        return causes.get("unhandled-failure", target.starter, target.service)
    if target.ends_service or not graph.direct_callers_of(target.service):
        return causes.get(
            "lost-data" if graph.is_store(target.service) else "interrupted-write",
            target.service or "raftmesh",
        )
    return causes.get(
        "unsafe-retry", " or ".join(sorted(graph.direct_callers_of(target.service))), target.service
    )


def _cause_of_damage_by_call(
    causes: _Causes, result: Result, damaged: Sequence[Result], alike: Sequence[Cause], graph: Graph
) -> Cause:
    target = result.target
    shape = signature(result.symptoms.damage)
    if any(call.is_unanswered for call in graph.calls if call.link == target.link):
        return causes.get("missing-acknowledgement", target.caller, target.service)
    # The caller has reported success although its call failed. Only a worker reports nothing to the check.
    if target.action in ("cut", "error") and not result.failed_checks and target.caller not in graph.workers:
        return causes.get("unhandled-failure", target.caller, target.service)
    for cause in alike:
        is_same_call = cause.service == target.caller and cause.callee in (target.service, "")
        # A verification without output gives no reason to join the damage of different calls.
        if is_same_call or (shape and cause.service in (target.caller, target.service)):
            return cause
    endings = [
        other.target
        for other in damaged
        if other.target.ends_service
        and other.target.service == target.caller
        and signature(other.symptoms.damage) == shape
    ]
    if target.action in ("cut", "error"):
        if endings:
            return causes.get("interrupted-write", target.caller)
        return causes.get("unhandled-failure", target.caller, target.service)
    # The end of a service also causes retries: by its callers, or of a worker's job with its HTTP calls.
    if target.caller in graph.workers:
        may_be_retried = any(call.is_http for call in graph.calls if call.link == target.link)
    else:
        may_be_retried = any(ending.fault.endswith("-one") for ending in endings) or any(
            (other.target.action, other.target.service) == ("hang", target.caller) for other in damaged
        )
    if endings and not may_be_retried:
        return causes.get("interrupted-write", target.caller)
    return causes.get("unsafe-retry", target.caller, target.service)


def _add_hang(causes: _Causes, result: Result) -> None:
    """Attribute the hang of a frozen or lost service to the missing timeouts of its callers."""
    if result.effect is not Effect.HANGS or result.target.caller:
        return
    for cause in causes.of_kind("missing-timeout"):
        if cause.callee == result.target.service and all(row is not result for row, _ in cause.shown_by):
            cause.shown_by.append((result, "the check hung"))


def describe(causes: Sequence[Cause]) -> list[Finding]:
    """Return the findings for some causes, the gravest first. Services without a restart policy share one."""
    findings = []
    for kind, weakness in WEAKNESSES.items():
        of_kind = sorted((cause for cause in causes if cause.kind == kind), key=subject_of)
        groups = [of_kind] if kind == "no-restart-policy" and of_kind else [[cause] for cause in of_kind]
        for group in groups:
            names = {"service": ", ".join(cause.service for cause in group), "callee": group[0].callee}
            shown_by = [entry for cause in group for entry in cause.shown_by]
            finding = Finding(
                kind=kind,
                subjects=[subject_of(cause) for cause in group],
                title=weakness.title.format_map(names),
                impact=weakness.impact.format_map(names),
                remedy=weakness.advice(is_http=group[0].is_http).format_map(names),
                evidence=_evidence(shown_by),
                scenarios=list(dict.fromkeys(result.scenario for result, _ in shown_by)),
                essential_scenarios=[name for cause in group for name in _essential_scenarios(cause)],
                logs=[] if kind == "no-restart-policy" else _log_lines(group[0]),
            )
            findings.append(finding)
    return findings


def subject_of(cause: Cause) -> str:
    """Return the place of a cause in its ID: `web`, or `web:db` for a call."""
    return f"{cause.service}:{cause.callee}" if cause.callee else cause.service


def _essential_scenarios(cause: Cause) -> list[str]:
    """Return a cause's prelude, its first scenario and, for an interrupted write, the first that ends its service."""
    results = [result for result, _ in cause.shown_by]
    endings = [row for row in results if row.target.ends_service and row.target.service == cause.service]
    essential = [*cause.prelude, results[0], *(endings[:1] if cause.kind == "interrupted-write" else ())]
    return list(dict.fromkeys(result.scenario for result in essential))


def _evidence(shown_by: Sequence[tuple[Result, str]]) -> list[str]:
    by_shape: dict[frozenset[str], str] = {}
    for result, evidence in shown_by:
        shortened = textwrap.shorten(evidence, EVIDENCE_LENGTH_MAX, placeholder=" …")
        by_shape.setdefault(signature(evidence), f"{result.scenario}: {shortened}")
    return list(by_shape.values())[:EVIDENCE_MAX]


def _log_lines(cause: Cause) -> list[str]:
    """Return the logs of a cause's clearest scenario, those of the service to change first."""
    result, _ = cause.shown_by[0]
    if cause.kind == "control-plane":
        return _mesh_log_lines(result)
    services = [cause.service]
    if cause.kind != "crash":
        services += [service for service in result.logs if service != cause.service]
    lines = [f"{service} | {line}" for service in services for line in result.logs.get(service, [])]
    return lines[:LOG_LINES_MAX]


def _mesh_log_lines(result: Result) -> list[str]:
    """Return lines of the application's logs and then of the sidecars', with the first of each service first."""
    of_application: list[str] = []
    of_sidecars: list[str] = []
    for lines in itertools.zip_longest(*result.logs.values()):
        for service, line in zip(result.logs, lines, strict=True):
            if line is not None:
                (of_sidecars if service.endswith("-sidecar") else of_application).append(
                    f"{service} | {line}"
                )
    return [*of_application[:_MESH_LOG_LINES_MAX], *of_sidecars[:_MESH_LOG_LINES_MAX]]
