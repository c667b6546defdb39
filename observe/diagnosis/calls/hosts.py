"""Turn the host conditions of runners into causes, which outrank those inferred from counts. Pure.

A condition replaces a problem only if all instances or callers in it have one. So a runner cannot hide the failures of
other services' calls.

A report has at most 16 conditions. Those of an unknown type are stored, but not listed.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from mesh.analysis.diagnostic import diagnostic
from mesh.analysis.proxies import ProxySummary
from mesh.conditions import Condition
from mesh.kinds.proxies.pods import name_in_zone
from mesh.proxies.readiness import has_deregistered
from mesh.resource import ResourceKey
from observe.diagnosis.calls.chains import PASSED_ON
from observe.diagnosis.calls.comparisons.siblings import with_detail
from observe.diagnosis.calls.effects import DOWN
from observe.diagnosis.calls.evidence import Evidence, ProbableCause
from observe.diagnosis.calls.state import since_s
from raftmesh_api.problems import Severity

# A restarted Envoy has a new stream, for which its runner reports within this time.
_REPORT_S = 20.0
_UNDELIVERED = ("instance-unreachable", "calls-failing", "no-response")
_OF_SERVER = (
    *_UNDELIVERED,
    *DOWN,
    "no-healthy-endpoint",
    "application-unreachable",
    "application-resets",
    "instances-ejected",
    "health-checks-failing",
)
_OF_CALLER = (*_UNDELIVERED, "caller-isolated", "external-unreachable", "zone-unreachable")


class _ConditionRule(NamedTuple):
    """How a host condition is reported as a problem.

    Attributes:
        remedy: It replaces that of the code, unless it is empty.
        at_server: The codes that it explains in the problems of its own service.
        at_caller: The codes that it explains in the calls that its service makes.
    """

    code: str
    severity: Severity
    message: str
    remedy: str = ""
    at_server: Collection[str] = _OF_SERVER
    at_caller: Collection[str] = _OF_CALLER


_FIND_LEAK = "stop the client that leaks connections, or "
_MEANINGS: Mapping[str, _ConditionRule] = {
    Condition.STORAGE: _ConditionRule(
        "cache-not-written", "warning", "has a runner that cannot persist its cache or token", "", (), ()
    ),
    Condition.OPA: _ConditionRule(
        "opa-broken",
        "error",
        "has an OPA that cannot apply its policies",
        "",
        ("opa-failed", "opa-denied"),
        (),
    ),
    Condition.REDIRECTION: _ConditionRule(
        "redirection-broken",
        "error",
        "has broken traffic redirection",
        at_server=(
            *_UNDELIVERED,
            "no-healthy-endpoint",
            "redirection-broken",
            "tls-mismatch",
            "application-unreachable",
            "slow-application",
        ),
        at_caller=(),
    ),
    Condition.CRASH_LOOP: _ConditionRule(
        "proxy-offline",
        "error",
        "has an Envoy that keeps crashing",
        "see Envoy's log in the runner's work directory, and the kernel's log; check the memory of the host",
    ),
    Condition.RESOLVER: _ConditionRule(
        "name-not-resolved",
        "warning",
        "is on a host whose resolver fails",
        "check the name servers in the host's resolv.conf, and the network to them",
        at_server=PASSED_ON,
        at_caller=("name-not-resolved",),
    ),
    Condition.LOCAL_PORTS: _ConditionRule(
        "instance-unreachable",
        "error",
        "is on a host that has no local port left for new connections",
        _FIND_LEAK + "widen net.ipv4.ip_local_port_range on this host",
    ),
    Condition.OPEN_FILES: _ConditionRule(
        "instance-unreachable",
        "error",
        "has an Envoy that has no file descriptor left for new connections",
        _FIND_LEAK + "raise the runner's limit of open files (LimitNOFILE)",
    ),
    Condition.CONNTRACK: _ConditionRule(
        "instance-unreachable",
        "error",
        "is on a host whose connection tracking table is full",
        _FIND_LEAK + "raise net.netfilter.nf_conntrack_max on this host",
    ),
}


class _Host(NamedTuple):
    """One host condition of one proxy.

    Attributes:
        services: The names of all the proxy's services.
    """

    cause: ProbableCause
    meaning: _ConditionRule
    proxy: ProxySummary
    services: Sequence[str]


def explain_by_hosts(
    evidence: Evidence, inferred: Sequence[ProbableCause]
) -> tuple[list[ProbableCause], list[ProbableCause]]:
    """Return a cause for each problem that a proxy's host reports, such as a full conntrack table.

    Causes that were inferred from traffic are kept, unless such a problem explains them.
    """
    hosts = list(_hosts(evidence))
    servers: dict[tuple[str, str], list[_Host]] = defaultdict(list)
    callers: dict[tuple[str, str], list[_Host]] = defaultdict(list)
    for host in hosts:
        callers[host.proxy.mesh, host.proxy.caller].append(host)
        for service in host.services or [""]:
            servers[host.proxy.mesh, service].append(host)
    unexplained = []
    for effect in inferred:
        problem = effect.problem
        guilty = _at_servers(evidence, effect, servers.get((problem.mesh, problem.service), ()))
        guilty = guilty or _at_callers(effect, callers)
        for host in guilty:
            _absorb(host, effect)
        if not guilty:
            unexplained.append(effect)
    return [host.cause for host in hosts], unexplained


def _absorb(host: _Host, effect: ProbableCause) -> None:
    cause = host.cause
    cause.absorb(effect)
    if effect.problem.severity == "error" and not effect.is_counted:
        cause.problem = replace(cause.problem, severity="error")
    if host.meaning is _MEANINGS[Condition.RESOLVER]:
        # The application may not need the resolver, so its own symptom stays visible.
        cause.problem = with_detail(cause.problem, f"{effect.problem.name} {effect.problem.message}")


def _at_servers(evidence: Evidence, effect: ProbableCause, hosts: Sequence[_Host]) -> list[_Host]:
    """Return the host conditions that explain their service's problem; none if another instance has it, too."""
    problem = effect.problem
    hosts = [
        host for host in hosts if problem.code in host.meaning.at_server and host.proxy.zone == problem.zone
    ]
    if not hosts or (problem.service and not problem.instances and problem.code in _UNDELIVERED):
        return hosts
    affected = set(problem.instances)
    for service in () if affected else evidence.services_in(problem.mesh, problem.service, problem.zone):
        affected.update(map(name_in_zone, evidence.dataplanes(service)))
    if not affected <= {host.cause.problem.instances[0] for host in hosts}:
        return []
    return [host for host in hosts if host.cause.problem.instances[0] in affected]


def _at_callers(effect: ProbableCause, callers: Mapping[tuple[str, str], Sequence[_Host]]) -> list[_Host]:
    """Return the callers' host conditions that explain failing calls; none if a caller without one fails, too."""
    if effect.problem.code == "name-not-resolved" and not effect.is_counted:
        return []  # a name of the mesh, for which the runner asks no resolver
    guilty = []
    for caller in {(call.caller_mesh, call.caller) for call in effect.calls}:
        hosts = [host for host in callers.get(caller, ()) if effect.problem.code in host.meaning.at_caller]
        if not hosts or not caller[1]:
            return []
        guilty += hosts
    return guilty


def _hosts(evidence: Evidence) -> Iterator[_Host]:
    for key, proxy in evidence.topology.proxies.items():
        for condition, message in _conditions(evidence, key, proxy).items():
            if (meaning := _MEANINGS.get(condition)) is None:
                continue
            resource = evidence.resource(proxy)
            services = evidence.services_of(key)
            instances = (name_in_zone(resource),)
            problem = diagnostic(
                meaning.code,
                (*key, proxy.zone),
                meaning.message,
                message,
                next(iter(services), ""),
                instances,
            )
            problem = replace(problem, severity=meaning.severity, remedy=meaning.remedy or problem.remedy)
            cause = ProbableCause(problem, is_configured=True, is_counted=False)
            if condition == Condition.OPA:
                cause.suspects = evidence.of_policies(["MeshOPA"], [resource])
            yield _Host(cause, meaning, proxy, services)


def _conditions(evidence: Evidence, key: ResourceKey, proxy: ProxySummary) -> Mapping[str, str]:
    """Return the conditions of a proxy. A crash loop also holds between the streams that it interrupts."""
    current = {condition.type: condition.message for condition in proxy.conditions}
    insight = evidence.topology.sources[key][1]
    for stream in reversed(insight.spec.subscriptions[-2:]) if insight is not None else ():
        for condition in stream.conditions:
            if condition.type != Condition.CRASH_LOOP or has_deregistered(insight):
                continue
            if evidence.traffic.now + evidence.age_s - since_s(proxy) < _REPORT_S:
                current.setdefault(condition.type, condition.message)
    return current
