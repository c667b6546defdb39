"""Judges proxies, calls and services. A silence mutes a problem's alerts, but does not make anything healthy."""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from mesh.analysis.diagnostic import Diagnostic
from mesh.analysis.proxies import ProxySummary
from mesh.kinds.proxies.pods import name_in_zone
from mesh.resource import ResourceKey
from observe.graph.directory import CLIENTS, OUTSIDE_ROLES, Directory
from observe.graph.flows import Portion
from observe.graph.totals import Total
from observe.traffic.profiles import Profiles
from raftmesh_api.topology import ServiceSummary
from raftmesh_api.traffic import Health

WORST_FIRST: tuple[Health, ...] = ("error", "warning", "unknown", "ok", "idle")
HEALTH_OF_STATUS: dict[str, Health] = {
    "failing": "error",
    "offline": "error",
    "degraded": "warning",
    "empty": "warning",
    "unknown": "unknown",
    "online": "ok",
    "unmonitored": "idle",
}
_STATUS_OF_HEALTH = {"error": "failing", "warning": "degraded", "unknown": "unknown"}
# From these shares of errors on, calls count as failing, and their service as degraded.
_FAILING, _DEGRADED = 0.5, 0.01


def worst(healths: Iterable[Health]) -> Health:
    """Return the worst of some healths; "idle" if there are none."""
    return min(healths, key=WORST_FIRST.index, default="idle")


class Judge:
    """Finds the problems of each proxy, call and service, and derives its health."""

    def __init__(self, directory: Directory, problems: Sequence[Diagnostic]) -> None:
        self._directory = directory
        self._profiles = Profiles(directory.topology.view)
        self._of_service: dict[tuple[str, str], list[Diagnostic]] = defaultdict(list)
        self._of_call: dict[tuple[str, str, str, str], list[Diagnostic]] = defaultdict(list)
        self.of_proxy: dict[ResourceKey, list[Diagnostic]] = defaultdict(list)
        of_instance: dict[tuple[str, str], list[Diagnostic]] = defaultdict(list)
        proxies = directory.topology.proxies
        for problem in problems:
            for name in {problem.service, problem.name if problem.type == "Service" else ""} - {""}:
                self._of_service[problem.mesh, name].append(problem)
            for call in problem.calls:
                self._of_call[call.caller and call.caller_mesh, call.caller, call.mesh, call.service].append(
                    problem
                )
            for name in problem.instances:
                of_instance[problem.mesh, name].append(problem)
            if (key := ResourceKey(problem.type, problem.mesh, problem.name)) in proxies:
                self.of_proxy[key].append(problem)
        # A problem names instances as their zone does, but Global stores them under other names.
        for key, (resource, _) in directory.topology.sources.items() if of_instance else ():
            for problem in of_instance.get((key.mesh, name_in_zone(resource)), ()):
                if problem.zone in ("", proxies[key].zone):
                    self.of_proxy[key].append(problem)

    def without_full_reports(self) -> set[ResourceKey]:
        """Return the proxies whose reports the diagnosis misses, or finds incomplete."""
        return {
            key
            for key, own in self.of_proxy.items()
            if any(problem.code == "traffic-unknown" for problem in own)
        }

    def of_service(self, service: ServiceSummary) -> list[Diagnostic]:
        """Return the problems of a service and of its proxies."""
        own = self._of_service.get((service.mesh, service.name), ())
        problems = [problem for problem in own if _is_in_zone(problem, service)]
        for name in service.proxies if self.of_proxy else ():
            problems += self.of_proxy.get(ResourceKey("Dataplane", service.mesh, name), ())
        return problems

    def of_call(self, caller: ServiceSummary, callee: ServiceSummary) -> list[Diagnostic]:
        """Return the problems that make the calls from one service to another fail."""
        if not self._of_call:
            return []
        sources = [(caller.mesh, name) for name in {caller.name, *caller.callers}]
        if caller is CLIENTS or caller.zone != (self._directory.topology.zone or caller.zone):
            sources.append(("", ""))
        destination = (caller.mesh, "") if callee.role in OUTSIDE_ROLES else (callee.mesh, callee.name)
        problems = (
            problem for source in sources for problem in self._of_call.get((*source, *destination), ())
        )
        return [
            problem for problem in problems if problem.service != callee.name or _is_in_zone(problem, callee)
        ]

    def proxy_status(self, proxy: ProxySummary) -> str:
        """Return a proxy's status in view of its problems."""
        problems = self.of_proxy.get(proxy.key, ())
        return _worsened(proxy.status, _health_of(problems))

    def call_health(
        self, total: Total, portions: Sequence[Portion], problems: Iterable[Diagnostic]
    ) -> Health:
        """Return the health of some calls: that of their problems, unless their errors or missing reports are worse."""
        values = total.values
        of_figures: Health = "ok" if values is not None and (values.rate or values.active) else "idle"
        if values is None or total.is_partial:
            of_figures = "unknown"
        if share := self.error_share(total, portions):
            of_figures = "error" if share >= _FAILING else "warning"
        return worst((of_figures, _health_of(problems)))

    def service_status(
        self,
        service: ServiceSummary,
        problems: Iterable[Diagnostic],
        total: Total | None,
        portions: Sequence[Portion],
    ) -> str:
        """Return a service's status in view of its problems and of the calls that it gets."""
        status = service.status
        if status == "unknown" and not service.unknown_since:
            status = "unmonitored"
        elif status == "empty" and service.zone != (self._directory.topology.zone or service.zone):
            # Another zone only reports that its service is unavailable, and not whether it has proxies.
            status = "offline"
        healths = [_health_of(problems)]
        if total is not None:
            share = self.error_share(total, portions)
            if share >= _DEGRADED:
                healths.append("error" if share >= _FAILING else "warning")
            elif (total.values is None or total.is_partial) and status == "online":
                healths.append("unknown")
        return _worsened(status, worst(healths))

    def error_share(self, total: Total, portions: Sequence[Portion]) -> float:
        """Return the share of the calls that fail, without the statuses that a MeshServiceProfile expects."""
        if total.values is None or not total.values.rate or not total.values.error_rate:
            return 0.0
        errors = total.values.error_rate
        for portion in portions if self._profiles else ():
            edge, values = portion.flow.edge, portion.values()
            errors -= values.error_rate - self._profiles.reclassify({edge: values})[edge].error_rate
        return max(round(errors / total.values.rate, 6), 0.0)


def _is_in_zone(problem: Diagnostic, service: ServiceSummary) -> bool:
    return not problem.zone or not service.zone or problem.zone == service.zone


def _health_of(problems: Iterable[Diagnostic]) -> Health:
    """Return the worst severity of some problems. A warning only counts if it affects calls."""
    healths: list[Health] = []
    for problem in problems:
        severity = problem.silence.severity if problem.silence else problem.severity
        if severity != "info" and (severity != "warning" or problem.calls):
            healths.append(severity)
    return worst(healths)


def _worsened(status: str, health: Health) -> str:
    """Return the status that a health leads to, unless the present one says more."""
    is_calm = status == "online" or (status == "unmonitored" and health != "unknown")
    if is_calm or (health == "error" and status in ("degraded", "unknown")):
        return _STATUS_OF_HEALTH.get(health, status)
    return status
