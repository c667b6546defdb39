"""Merge the causes that another cause explains into that root cause. Pure."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain

from mesh.analysis.diagnostic import Diagnostic
from mesh.analysis.services import service_name
from observe.diagnosis.calls.comparisons.siblings import with_detail
from observe.diagnosis.calls.evidence import (
    Evidence,
    ProbableCause,
)
from observe.diagnosis.calls.explanations.missing_ingress import member_services

DOWN = ("proxy-offline", "inbound-not-ready")
_UNREACHED = ("instance-unreachable", "calls-failing", "application-unreachable", "no-response")
_TLS = (
    "certificate-rejected",
    "tls-mismatch",
    "clients-turned-away",
    "called-by-address",
    "calls-failing",
    "handshakes-failing",
)
_ERRORS = (
    "application-errors",
    "grpc-errors",
    "application-resets",
    "application-unreachable",
    "slow-application",
)
_GENERAL = ("ingress-down", "egress-down", "zone-not-trusted", "zone-unreachable")
_HELD = "its proxies are unreachable, and their removal is held"
# Retries and vague reports come with any cause of failures.
_SIDE_EFFECTS = ("calls-failing", "circuit-breaker-open", "no-response")
_ABOUT_REFERENCES = ("unresolved-reference", "selects-no-proxy", "mesh-services-disabled")
# By code: the codes of the same service that are its effects.
_EFFECTS: Mapping[str, Sequence[str]] = {
    "no-instances": (
        "no-proxies",
        "no-healthy-endpoint",
        "route-without-backend",
        "name-not-resolved",
        *_UNREACHED,
    ),
    "configuration-rejected": ("no-healthy-endpoint", "instance-unreachable", "calls-failing"),
    "proxy-not-starting": ("no-healthy-endpoint", "calls-failing"),
    "certificate-expired": _TLS,
    "certificate-not-yet-valid": _TLS,
    "no-identity": _TLS,
    "no-healthy-endpoint": (
        *DOWN,
        "removal-held",
        *_UNREACHED,
        "no-proxies",
        "empty-subset",
        "slow-application",
    ),
    "no-ingress": ("no-proxies", "calls-failing"),
    "no-egress": ("external-unreachable", "name-not-resolved", "calls-failing"),
    "instances-ejected": _ERRORS,
    "health-checks-failing": _ERRORS,
    "opa-absent": ("opa-failed",),
    "response-cut": ("timeout-too-short",),
    "timeout-too-short": ("slow-application",),
    "wrong-protocol": ("application-resets", "no-response"),
    "no-response": ("calls-failing",),
    "slow-application": ("circuit-breaker-open",),
}


def fold(evidence: Evidence, candidates: Sequence[ProbableCause]) -> list[ProbableCause]:
    """Return the root causes among the candidates, after adding to each the failing calls of those it explains."""
    by_service: dict[tuple[str, str], list[ProbableCause]] = defaultdict(list)
    for candidate in candidates:
        by_service[candidate.problem.mesh, candidate.problem.service].append(candidate)
    general = [cause for cause in candidates if cause.problem.code in _GENERAL]
    covered = {key for cause in candidates for key in cause.covers}
    gone = {
        (cause.problem.mesh, cause.problem.name)
        for cause in candidates
        if cause.problem.code == "no-instances"
    }
    causes = {}
    for effect in candidates:
        causes[id(effect)] = _direct_cause(evidence, effect, general, by_service)
    for effect in candidates:
        if causes[id(effect)] is None and effect.problem.service:
            siblings = by_service[effect.problem.mesh, effect.problem.service]
            causes[id(effect)] = next(
                (sibling for sibling in siblings if _is_side_effect(effect, sibling)), None
            )
    roots = []
    for candidate in candidates:
        problem, root = candidate.problem, candidate
        for _ in _EFFECTS:  # no chain is longer
            root = causes[id(root)] or root
        is_explained = (problem.type, problem.mesh, problem.name) in covered or (
            problem.mesh,
            problem.detail,
        ) in gone
        if root is not candidate:
            root.absorb(candidate)
            if problem.code == "removal-held" and _HELD not in root.problem.detail:
                root.problem = with_detail(root.problem, _HELD)
        elif not (is_explained and problem.code in _ABOUT_REFERENCES):
            roots.append(candidate)
    return roots


def _direct_cause(
    evidence: Evidence,
    effect: ProbableCause,
    general: Sequence[ProbableCause],
    by_service: Mapping[tuple[str, str], Sequence[ProbableCause]],
) -> ProbableCause | None:
    """Return the cause that directly explains `effect`, or None.

    Args:
        general: The causes that affect a whole zone or mesh.
        by_service: All causes by mesh and service name. It must return an empty list for an unknown key.
    """
    problem = effect.problem
    related = list(by_service[problem.mesh, problem.service]) if problem.service else []
    if problem.code == "name-not-resolved":  # the name of a service goes with its last instance
        related += [cause for call in effect.calls for cause in by_service[call.mesh, call.service]]
    if problem.code in _TLS:  # the caller's certificate may be at fault
        callers = (
            cause
            for call in effect.calls
            if call.caller
            for cause in by_service[call.caller_mesh, call.caller]
        )
        related += [
            cause
            for cause in callers
            if _EFFECTS.get(cause.problem.code) is _TLS and cause.problem.type == "Dataplane"
        ]
    members = [cause for name in _members(evidence, problem) for cause in by_service[problem.mesh, name]]
    direct = (cause for cause in (*general, *related, *members) if _is_effect(problem, cause.problem))
    on_the_way = (
        cause
        for cause in (general if effect.crosses_zones else ())
        if cause.problem.code in ("ingress-down", "zone-unreachable") and cause.problem.zone == problem.zone
    )
    alike = (
        cause
        for cause in members
        if cause.problem.code == problem.code and problem.zone in (cause.problem.zone, evidence.zone)
    )
    return next(chain(direct, on_the_way, alike), None)


def _members(evidence: Evidence, problem: Diagnostic) -> Iterator[str]:
    """If a problem concerns a MeshMultiZoneService, yield the names of its member services, except its own name."""
    for service in evidence.services(problem.mesh, problem.service):
        names = map(service_name, member_services(evidence, service))
        yield from (name for name in names if name != service.name)


def _is_side_effect(effect: ProbableCause, cause: ProbableCause) -> bool:
    def is_secondary(candidate: ProbableCause) -> bool:
        problem = candidate.problem
        is_only_slow = problem.code in ("slow-application", "slow-network") and not candidate.failed
        return problem.code in _SIDE_EFFECTS or is_only_slow

    if cause.problem.severity in ("info", "unknown") or are_apart(effect.problem, cause.problem):
        return False
    failing = sum(rates.failed + rates.retried for rates in cause.calls.values())
    return is_secondary(effect) and not is_secondary(cause) and failing > 0 and failing >= effect.failed / 2


def are_apart(one: Diagnostic, other: Diagnostic) -> bool:
    """Return whether two problems of a service concern different instances, so that neither explains the other."""
    is_known = one.service == other.service and bool(one.instances and other.instances)
    return is_known and set(one.instances).isdisjoint(other.instances)


def _is_effect(effect: Diagnostic, cause: Diagnostic) -> bool:
    if cause.code in ("ingress-down", "egress-down"):
        is_its_proxy = effect.code in (*DOWN, "removal-held", "no-healthy-endpoint") and set(
            effect.instances or [""]
        ) <= set(cause.instances)
        is_behind = cause.code == "ingress-down" and effect.code in (
            "zone-unreachable",
            "instance-unreachable",
        )
        return effect.zone == cause.zone and (is_its_proxy or is_behind)
    if cause.code == "zone-not-trusted":
        return effect.mesh == cause.mesh and effect.code in (
            "certificate-rejected",
            "tls-mismatch",
            "calls-failing",
            "no-response",
        )
    if cause.code == "proxy-refused":
        # Advice to start a proxy that runs, or to replace a token that can be readmitted, would mislead.
        is_same_proxy = bool(effect.instances) and effect.instances == cause.instances
        return is_same_proxy and effect.code in ("proxy-offline", "token-expired")
    if cause.code == "application-unreachable" and effect.code == "instance-unreachable":
        # An installed host refuses the connections to a stopped application before its proxy sees them.
        return cause.zone == effect.zone and set(effect.instances) <= set(cause.instances)
    if cause.code == "proxy-offline":
        is_frozen = effect.code == "no-response" or (effect.code == "slow-application" and effect.instances)
        return bool(is_frozen or effect.code in _UNREACHED[:2]) and set(effect.instances) <= set(
            cause.instances
        )
    if cause.code == "slow-application" and cause.severity != "error":
        return False  # the limit is what makes calls fail
    if cause.code != "no-healthy-endpoint" and are_apart(effect, cause):
        return False
    is_same_zone = cause.zone in (effect.zone, "") or _EFFECTS.get(cause.code) is _TLS
    return is_same_zone and effect.code in _EFFECTS.get(cause.code, ())
