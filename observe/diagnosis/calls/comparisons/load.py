"""Find the callers whose calls, retries or connections surged when a problem began. Pure.

It looks at the problem's own service, and at the services that this one calls if they have many connections.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from mesh.kinds.proxies.pods import readable_name
from mesh.policy.initial import is_default_policy
from observe.diagnosis.calls.chains import PASSED_ON
from observe.diagnosis.calls.comparisons.siblings import with_detail
from observe.diagnosis.calls.effects import are_apart
from observe.diagnosis.calls.evidence import Evidence, ProbableCause, named, per_diagnosis, service_name
from observe.traffic.edges import Edge, Source, Values
from observe.traffic.history.load import ADDED_CALLS_PER_S, ADDED_OPEN, Level, Load

# The ways in which an overloaded application fails. Of several, the first one names the problem.
_OF_APPLICATION = (
    "slow-application",
    "application-errors",
    "grpc-errors",
    "timeout-too-short",
    "application-resets",
    "no-response",
)
_OF_OVERLOAD = (*_OF_APPLICATION, "calls-failing", "circuit-breaker-open", "rate-limited")
# A queue or a pool can absorb a surge for this long.
_LEAD_S = 300.0
_ATTEMPTS_MIN = 1.5
# A smaller share of a service's calls does not overload it, however much it has grown.
_SHARE_MIN = 0.2
_SURGES_MAX = 3

type _Service = tuple[str, str]


class _Surge(NamedTuple):
    """The description of a load surge.

    Attributes:
        evidence: A clause for the problem's detail.
        remedy: A clause for its remedy; "" if the surge is not a suspected cause.
    """

    evidence: str
    remedy: str


def explain_by_load(evidence: Evidence, causes: Sequence[ProbableCause]) -> list[ProbableCause]:
    """Add the surges to each cause, and merge the symptoms of an overloaded application into one."""
    overloaded: dict[tuple[str, str, str], ProbableCause] = {}
    merged = set()
    for cause in sorted(causes, key=_rank):
        problem = cause.problem
        surges = list(dict.fromkeys(_surges(evidence, cause)))[:_SURGES_MAX] if cause.calls else []
        for surge in surges:
            cause.problem = with_detail(cause.problem, surge.evidence)
        remedies = list(dict.fromkeys(surge.remedy for surge in surges if surge.remedy))
        if not remedies or problem.code not in _OF_OVERLOAD:
            continue
        cause.problem = replace(cause.problem, remedy=f"{'; '.join(remedies)}; otherwise {problem.remedy}")
        if problem.code in _OF_APPLICATION:
            first = overloaded.setdefault((problem.mesh, problem.service, problem.zone), cause)
            if first is not cause and not are_apart(first.problem, problem):
                first.absorb(cause)
                first.problem = with_detail(first.problem, f"it also {problem.message}")
                merged.add(id(cause))
    return [cause for cause in causes if id(cause) not in merged]


def _rank(cause: ProbableCause) -> int:
    code = cause.problem.code
    return _OF_APPLICATION.index(code) if code in _OF_APPLICATION else len(_OF_APPLICATION)


def _surges(evidence: Evidence, cause: ProbableCause) -> Iterator[_Surge]:
    problem = cause.problem
    own = problem.mesh, problem.service
    yield from _at_service(evidence, cause, own)
    if problem.code in _OF_APPLICATION:
        yield from _retries(evidence, _by_destination(evidence).get(own, {}))
    if problem.code in PASSED_ON or problem.type == "Dataplane":
        # A database that is full turns its clients away within their connections, which no proxy counts as a failure.
        services = evidence.services(*own)
        callers = [Source(problem.mesh, name) for service in services for name in service.callers]
        for service, edges in _with_many_connections(evidence).items():
            if service != own and any(source in callers for source, _ in edges):
                yield from _at_service(evidence, cause, service)


def _at_service(evidence: Evidence, cause: ProbableCause, service: _Service) -> Iterator[_Surge]:
    edges = _by_destination(evidence).get(service, {})
    total_rate = sum(values.rate for values in edges.values())
    oldest = min((values.first_seen for values in edges.values()), default=0.0)
    onset = cause.since or evidence.traffic.now
    for (source, target), values in edges.items():
        load = values.load
        if max(onset - _LEAD_S, oldest + evidence.window_s) < values.first_seen:
            # A newcomer's first period would pass for its usual load.
            newcomer = Level(0.0, values.first_seen, 0.0, values.first_seen)
            load = Load(newcomer, newcomer)
        if load is None:
            continue
        is_large = values.rate >= _SHARE_MIN * total_rate and not values.duration_s
        calls_more = is_large and load.rate.is_exceeded_by(values.rate, ADDED_CALLS_PER_S)
        if calls_more and _is_timely(evidence, cause, load.rate):
            is_gateway = any(caller.spec.networking.gateway for caller in evidence.callers(source))
            # A gateway's limit does not grow with the instances behind it.
            is_limited = is_gateway and cause.problem.code == "rate-limited"
            yield _Surge(
                f"{source.name} makes {_format(values.rate)} calls a second to {service[1]}, "
                f"usually {_format(load.rate.usual)}",
                ""
                if is_limited
                else f"slow {readable_name(source.name)} down, or add instances of {service[1]}",
            )
        holds_more = target.protocol == "tcp" and load.active.is_exceeded_by(values.active, ADDED_OPEN)
        if holds_more and _is_timely(evidence, cause, load.active):
            # Connections also pile up at a server that hangs, but then those of every caller do.
            stands_out = any(other.active < values.active / 2 for other in edges.values())
            yield _Surge(
                f"{source.name} holds {values.active:.0f} connections to {service[1]}, "
                f"usually {_format(round(load.active.usual))}",
                f"check whether {readable_name(source.name)} leaks connections" if stands_out else "",
            )


def _is_timely(evidence: Evidence, cause: ProbableCause, level: Level) -> bool:
    """Return whether a surge was growing when a problem began or got worse."""
    now = evidence.traffic.now
    # A surge is only dated at the end of its first period.
    since = level.since or now - 2 * evidence.window_s
    worse_by = cause.worsened.by if cause.worsened else cause.by
    has_begun = since <= (worse_by or now) + evidence.window_s
    return has_begun and (level.peak_at or now) >= (cause.since or now) - _LEAD_S


def _retries(evidence: Evidence, edges: Mapping[Edge, Values]) -> Iterator[_Surge]:
    for (source, target), values in edges.items():
        attempts = values.failed_attempt_rate + values.rate - values.error_rate
        if target.protocol == "tcp" or not attempts >= _ATTEMPTS_MIN * values.rate > 0:
            continue
        field = "grpc.numRetries" if values.grpc else "http.numRetries"
        clause = f"{source.name} sends each call {attempts / values.rate:.2g} times"
        setting = evidence.setting("MeshRetry", field, source, target)
        if setting is None:
            yield _Surge(clause, "")
            continue
        policy = setting.policy
        remedy = f"lower {field} (now {setting.value}) in {named(policy)}, because retries add to the load"
        # The default policy only repeats calls that have not reached the application.
        if not (
            is_default_policy(policy.kind, policy.mesh, policy.display_name)
            and policy.modified_ms == policy.created_ms
        ):
            yield _Surge(f"{clause}, by {named(policy)}", remedy)


@per_diagnosis
def _by_destination(evidence: Evidence) -> Mapping[_Service, Mapping[Edge, Values]]:
    edges: dict[_Service, dict[Edge, Values]] = defaultdict(dict)
    for edge, values in evidence.traffic.calls():
        edges[edge[1].mesh, service_name(edge[1])][edge] = values
    return edges


@per_diagnosis
def _with_many_connections(evidence: Evidence) -> Mapping[_Service, Mapping[Edge, Values]]:
    return {
        service: edges
        for service, edges in _by_destination(evidence).items()
        if any(values.active >= ADDED_OPEN for values in edges.values())
    }


def _format(value: float) -> str:
    if value < 0.05:
        return "none"
    return f"{value:.0f}" if value >= 10 else f"{value:.2g}"
