"""Match silences against problems. Pure.

Unlike in Alertmanager, there are no matchers. A silence keeps the code, subject, severity, instances and refused
callers of one listed problem, and does not apply to a problem that exceeds them. So it hides nothing that is new.

A zone counts the callers from outside it as one. Silences are stored as kinds without a path, so zone links copy
them, `undo` and `sync` leave them alone, and nobody can forge an author. Each new one deletes the expired ones of its
mesh, which bounds their number without a controller, and replaces its author's earlier silence of that problem.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import get_args

from msgspec.structs import replace

from mesh.analysis.codes import SECURITY_CODES
from mesh.analysis.diagnostic import Diagnostic, by_urgency
from mesh.documents.codec import rfc3339
from mesh.kinds.observability.silences import GLOBAL_SILENCE, MESH_SILENCE, SilenceSpec
from mesh.kinds.proxies.pods import name_in_zone
from mesh.reader import Reader
from mesh.registry import KINDS
from mesh.resource import Resource
from raftmesh_api.problems import Severity, Silence

# These have the destination as their subject, but each refused caller is a problem of its own.
_CODES_PER_CALLER = frozenset({"permission-denied", "traffic-denied", "opa-denied", "tokens-refused"})
_UNNAMED_CALLER = "/"
_SEVERITIES = get_args(Severity)  # the gravest first


def stored_silences(reader: Reader) -> Iterator[Resource[SilenceSpec]]:
    """Yield all silences, including the expired ones that have not been deleted yet."""
    yield from GLOBAL_SILENCE.list(reader)
    yield from MESH_SILENCE.list(reader)


def active_silences(reader: Reader, now_s: float) -> list[Resource[SilenceSpec]]:
    """Return the silences that have not expired at a Unix time."""
    return [silence for silence in stored_silences(reader) if now_s < silence.spec.ends_at]


def is_copy(silence: Resource[SilenceSpec], *, is_global: bool) -> bool:
    """Return whether another cluster has created a silence, and so decides about it."""
    return silence.origin == ("zone" if is_global else "global")


def spec_for(problems: Sequence[Diagnostic], reader: Reader) -> SilenceSpec:
    """Return a silence, without its author and times, for the problems that share one id."""
    first = problems[0]
    # A problem that is already silenced is listed as "info".
    severities = [problem.silence.severity if problem.silence else problem.severity for problem in problems]
    return SilenceSpec(
        code=first.code,
        type=first.type,
        subject=_subject(first, reader),
        subject_zone=first.zone,
        service=first.service,
        severity=min(severities, key=_SEVERITIES.index),
        instances=tuple(sorted({name for problem in problems for name in problem.instances})),
        callers=tuple(sorted({name for problem in problems for name in _callers(problem)})),
        detail=first.detail if first.code in _CODES_PER_CALLER else "",
    )


def with_silences(
    problems: Sequence[Diagnostic], reader: Reader, now_s: float, *, is_global: bool
) -> Sequence[Diagnostic]:
    """Return the problems, of which the silenced ones have their `silence` and the severity "info", and come last."""
    candidates = defaultdict(list)
    for silence in active_silences(reader, now_s):
        spec = silence.spec
        # A zone must not mute the problems of other zones, nor Global's view of the zone itself and its security.
        if (
            is_global
            and silence.origin == "zone"
            and (spec.subject_zone != silence.zone or spec.type == "Zone" or spec.code in SECURITY_CODES)
        ):
            continue
        candidates[silence.mesh, spec.code, spec.type, spec.subject].append(silence)
    if not candidates:
        return problems

    def marked(problem: Diagnostic) -> Diagnostic:
        for silence in candidates.get(
            (problem.mesh, problem.code, problem.type, _subject(problem, reader)), ()
        ):
            if _covers(silence.spec, problem):
                return replace(problem, severity="info", silence=silence_document(silence))
        return problem

    return by_urgency(map(marked, problems))


def silence_document(silence: Resource[SilenceSpec]) -> Silence:
    """Return a silence as the API shows it."""
    spec = silence.spec
    return Silence(
        id=silence.display_name,
        code=spec.code,
        type=spec.type,
        mesh=silence.mesh,
        name=spec.subject,
        zone=spec.subject_zone,
        severity=spec.severity,
        created_by=spec.created_by,
        comment=spec.comment,
        starts_at=rfc3339(spec.starts_at * 1000),
        ends_at=rfc3339(spec.ends_at * 1000),
    )


def _covers(spec: SilenceSpec, problem: Diagnostic) -> bool:
    """Return whether a problem is still the one that the silence's author saw."""
    if spec.subject_zone not in ("", problem.zone):
        return False
    if _SEVERITIES.index(problem.severity) < _SEVERITIES.index(spec.severity):
        return False
    # A problem that names no instance concerns the whole service.
    if spec.instances and not (problem.instances and set(problem.instances).issubset(spec.instances)):
        return False
    callers = _callers(problem)
    if callers.issubset(spec.callers):
        return True
    # Global names a caller from another zone, but the destination's zone only knows its identity.
    is_unnamed_in_one = _UNNAMED_CALLER in callers.symmetric_difference(spec.callers)
    return is_unnamed_in_one and len(callers) <= len(spec.callers) and problem.detail == spec.detail


def _callers(problem: Diagnostic) -> set[str]:
    if problem.code not in _CODES_PER_CALLER:
        return set()
    # The other calls are further up the chain.
    return {f"{call.caller_mesh}/{call.caller}" for call in problem.calls if call.service == problem.service}


def _subject(problem: Diagnostic, reader: Reader) -> str:
    """Return the name of a problem's subject that is the same in all clusters. A copy's own name has a suffix."""
    resource = reader.get(problem.type, problem.mesh, problem.name) if problem.type in KINDS else None
    return problem.name if resource is None else name_in_zone(resource)
