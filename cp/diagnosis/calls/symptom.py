"""One reason of failure on one edge, with what the rules of causes.py ask about it. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

from msgspec.structs import replace

from cp.diagnosis.calls.evidence import (
    Evidence,
    ProbableCause,
    Setting,
    Suspects,
    named,
    of_resources,
    of_service,
    service_name,
)
from cp.observability.traffic.edges import INBOUND, PASSTHROUGH, UNROUTED, Source, Target, Values
from cp.observability.traffic.failures import CALLER, DESTINATION, ZONE_PROXY, Failure, Reason, describe
from cp.observability.traffic.names import Names
from mesh.analysis.diagnostic import Diagnostic, diagnostic
from mesh.kinds.proxies.pods import name_in_zone
from mesh.resource import Resource
from raftmesh.api.topology import ServiceSummary

ASK_ITS_ZONE = "run raftmesh doctor on Global or in that zone"


@dataclass
class Symptom:
    """One kind of failure on one edge. values: of the whole edge."""

    evidence: Evidence
    source: Source
    target: Target
    values: Values
    failure: Failure

    @cached_property
    def service(self) -> ServiceSummary | None:
        return self.evidence.service(self.target)

    @cached_property
    def name(self) -> str:
        """Of the service that is called; the caller's, if the call has no destination in the mesh."""
        return self.source.name if self.target.kind in (PASSTHROUGH, UNROUTED) else service_name(self.target)

    @cached_property
    def servers(self) -> Sequence[Resource]:
        """The Dataplanes of the destination; the one that failed, if it is known."""
        dataplanes = self.evidence.dataplanes(self.service)
        return [
            each for each in dataplanes if self.failure.instance in (each.name, name_in_zone(each))
        ] or dataplanes

    @cached_property
    def server_port(self) -> int:
        """The port of the inbound that was called at the first of `servers`; 0 if it is not known."""
        if self.target.kind == INBOUND:
            return self.target.port
        if not self.servers:
            return 0
        server = self.servers[0]
        names = Names(self.evidence.view, self.zone)
        ports = [
            inbound.port
            for inbound in server.spec.networking.inbound
            if self.target.addressed() in names.served_by(server, inbound.port)
        ]
        return ports[0] if len(ports) == 1 else 0

    @property
    def callers(self) -> Sequence[Resource]:
        return () if self.target.kind == INBOUND else self.evidence.callers(self.source)

    @property
    def zone(self) -> str:
        """Of the destination."""
        return (self.service.zone if self.service else "") or self.target.zone or self.evidence.zone

    @property
    def is_remote(self) -> bool:
        return self.failure.via == "ZoneIngress" or (
            bool(self.evidence.zone) and self.zone != self.evidence.zone
        )

    @property
    def crosses_zones(self) -> bool:
        """As `is_remote`, but also on Global."""
        callers = () if self.evidence.zone or not self.zone else self.callers
        return self.is_remote or (bool(callers) and all(each.zone != self.zone for each in callers))

    @property
    def is_external(self) -> bool:
        return self.target.kind in ("MeshExternalService", PASSTHROUGH)

    @property
    def of_servers(self) -> Suspects:
        """Suspects the instance that failed; if that is not known, all of the service."""
        if self.failure.instance and not self.failure.via and len(self.servers) == 1:
            return of_resources(self.servers[0].key)
        return of_service(self.target.mesh, self.target.service.qualified_name)

    def setting(self, kind: str, path: str) -> Setting | None:
        """Return a value in force at the end that saw the failure, or else at the other."""
        at_caller = self.evidence.setting(kind, path, self.source, self.target) if self.callers else None
        if at_caller is not None and self.failure.seen_by == CALLER:
            return at_caller
        return self.evidence.inbound_setting(kind, path, self.servers, self.server_port) or at_caller

    def enforced_setting(self, kind: str, path: str) -> Setting | None:
        """Return a value in force at the proxy that saw the failure, and never that of another proxy."""
        evidence = self.evidence
        if self.failure.seen_by == CALLER:
            return evidence.setting(kind, path, self.source, self.target)
        if self.failure.seen_by == DESTINATION:
            return evidence.inbound_setting(kind, path, self.servers, self.server_port)
        if not self.is_external:
            return None
        if self.is_inbound_setting(kind):
            return evidence.inbound_setting(kind, path, evidence.egress_dataplanes(self.target.mesh))
        return evidence.egress_setting(kind, path, self.target)

    def is_inbound_setting(self, kind: str) -> bool:
        """Return whether the proxy that saw the failure takes a kind of policy from `rules`, and not from `to`."""
        if self.failure.seen_by == ZONE_PROXY:
            return kind == "MeshTimeout" and self.failure.reason != Reason.STREAM_TOO_LONG
        return self.failure.seen_by == DESTINATION

    def problem(
        self, code: str, message: str, detail: str | None = None, *, of_instance: bool = False
    ) -> Diagnostic:
        """Return a problem of the destination. detail: by default, the reason."""
        instance = self.failure.instance if of_instance and not self.failure.via else ""
        if instance and (dataplane := self.evidence.view.get("Dataplane", self.target.mesh, instance)):
            instance = name_in_zone(dataplane)  # on Global, its name has a suffix
        if detail is None:
            detail = f"{instance}: {describe(self.failure)}" if instance else describe(self.failure)
        subject = "Service", self.target.mesh or self.source.mesh, self.name, self.zone
        return diagnostic(code, subject, message, detail, self.name, (instance,) if instance else ())

    def by_policy(self, code: str, message: str, setting: Setting | None, kind: str) -> ProbableCause:
        """Return a cause that lies in a policy. `{}` in the message stands for that policy."""
        problem = self.problem(code, message.format(named(setting.policy) if setting else f"a {kind}"))
        if setting is None:
            return ProbableCause(
                problem, self.evidence.of_policies([kind], self.servers or self.callers), True
            )
        return ProbableCause(problem, of_resources(setting.policy.key), is_configured=True)

    def waited(self, code: str, message: str) -> ProbableCause:
        """Return the cause of a wait in vain: for the application, or for a frozen ingress in front of it."""
        problem = self.problem(code, message, "", of_instance=True)
        if self.is_remote and self.evidence.zone:
            detail = f"it may also be the ingress of zone {self.zone}, or the network to it"
            problem = replace(problem, detail=detail, remedy=ASK_ITS_ZONE)
        return ProbableCause(problem, self.of_servers, crosses_zones=self.crosses_zones)
