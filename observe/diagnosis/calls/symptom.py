"""Describe one kind of failure between a caller and a destination, for the rules in causes.py. There is no I/O."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

from msgspec.structs import replace

from mesh.analysis.diagnostic import Diagnostic, diagnostic
from mesh.kinds.proxies.pods import name_in_zone
from mesh.resource import Resource
from observe.diagnosis.calls.evidence import (
    Evidence,
    ProbableCause,
    Setting,
    Suspects,
    named,
    of_resources,
    of_service,
    service_name,
)
from observe.traffic.edges import INBOUND, PASSTHROUGH, UNROUTED, Edge, Source, Target, Values
from observe.traffic.failures import CALLER, DESTINATION, ZONE_PROXY, Failure, Reason, describe
from observe.traffic.names import Names
from raftmesh_api.topology import ServiceSummary

ASK_ITS_ZONE = "run raftmesh doctor on Global or in that zone"


@dataclass
class Symptom:
    """One kind of failure, such as a timeout, in the calls from `source` to `target`.

    Attributes:
        values: The statistics of all calls between the two, including the successful ones.
    """

    evidence: Evidence
    source: Source
    target: Target
    values: Values
    failure: Failure

    @property
    def edge(self) -> Edge:
        return self.source, self.target

    @cached_property
    def service(self) -> ServiceSummary | None:
        targets = [self.target]
        if self.target.kind == INBOUND:
            # The inbound of a pod is named by its tag, which is no service in a mesh that has only MeshServices.
            targets += self.values.serves
        return next(filter(None, map(self.evidence.service, targets)), None)

    @cached_property
    def name(self) -> str:
        """The name of the called service, or that of the caller for passthrough and unrouted calls."""
        return self.source.name if self.target.kind in (PASSTHROUGH, UNROUTED) else service_name(self.target)

    @cached_property
    def host_name(self) -> str:
        """A host name of the called service in the mesh's DNS; "" if it is not known."""
        service = self.service
        if service is None:
            return ""
        if not service.type:
            return f"{service.name}.mesh"
        resource = self.evidence.declaration(service)
        addresses = resource.status.addresses if resource and resource.status else ()
        return addresses[0].hostname if addresses else ""

    @cached_property
    def servers(self) -> Sequence[Resource]:
        """The Dataplane of the instance that failed, or all the destination's Dataplanes if that is unknown."""
        dataplanes = self.evidence.dataplanes(self.service)
        return [
            dataplane
            for dataplane in dataplanes
            if self.failure.instance in (dataplane.name, name_in_zone(dataplane))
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
        """The destination's zone, or the control plane's own if that is unknown."""
        return (self.service.zone if self.service else "") or self.target.zone or self.evidence.zone

    @property
    def is_remote(self) -> bool:
        return self.failure.via == "ZoneIngress" or (
            bool(self.evidence.zone) and self.zone != self.evidence.zone
        )

    @property
    def crosses_zones(self) -> bool:
        """Whether the callers are in another zone than the destination. Unlike `is_remote`, it also works on Global."""
        callers = () if self.evidence.zone or not self.zone else self.callers
        return self.is_remote or (bool(callers) and all(caller.zone != self.zone for caller in callers))

    @property
    def is_external(self) -> bool:
        return self.target.kind in ("MeshExternalService", PASSTHROUGH)

    @property
    def of_servers(self) -> Suspects:
        """A filter for changes to the instance that failed, or to the whole service if the instance is unknown."""
        if self.failure.instance and not self.failure.via and len(self.servers) == 1:
            return of_resources(self.servers[0].key)
        return of_service(self.target.mesh, self.target.service.qualified_name)

    def setting(self, kind: str, path: str) -> Setting | None:
        """Return a policy setting of the proxy that saw the failure, or else of the proxy at the other end, or None.

        Args:
            kind: The policy kind, such as "MeshTimeout".
            path: A prefix of the setting's dotted path, such as "http.requestTimeout". "" matches any setting.
        """
        at_caller = self.evidence.setting(kind, path, self.source, self.target) if self.callers else None
        if at_caller is not None and self.failure.seen_by == CALLER:
            return at_caller
        return self.evidence.inbound_setting(kind, path, self.servers, self.server_port) or at_caller

    def enforced_setting(self, kind: str, path: str) -> Setting | None:
        """Return the setting at `path` of a policy kind, as in force at the proxy that saw the failure, or None."""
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
        """Create a diagnostic about the called service.

        Args:
            detail: Further information. By default, it describes the failure that the proxy reported.
            of_instance: Whether to name the instance that failed, if it is known.
        """
        instance = self.failure.instance if of_instance and not self.failure.via else ""
        if instance and (dataplane := self.evidence.view.get("Dataplane", self.target.mesh, instance)):
            instance = name_in_zone(dataplane)  # on Global, its name has a suffix
        if detail is None:
            detail = f"{instance}: {describe(self.failure)}" if instance else describe(self.failure)
        subject = "Service", self.target.mesh or self.source.mesh, self.name, self.zone
        return diagnostic(code, subject, message, detail, self.name, (instance,) if instance else ())

    def by_policy(self, code: str, message: str, setting: Setting | None, kind: str) -> ProbableCause:
        """Return a cause that blames a policy for the failure.

        Args:
            message: The text, in which `{}` is replaced with the policy's kind and name.
            setting: The responsible setting, or None if only the policy's `kind` is known.
        """
        problem = self.problem(code, message.format(named(setting.policy) if setting else f"a {kind}"))
        if setting is None:
            return ProbableCause(
                problem, self.evidence.of_policies([kind], self.servers or self.callers), True
            )
        return ProbableCause(problem, of_resources(setting.policy.key), is_configured=True)

    def waited(self, code: str, message: str) -> ProbableCause:
        """Return a cause for calls without a timely response. Between zones, a frozen ingress may also be at fault."""
        problem = self.problem(code, message, "", of_instance=True)
        if self.is_remote and self.evidence.zone:
            detail = f"it may also be the ingress of zone {self.zone}, or the network to it"
            problem = replace(problem, detail=detail, remedy=ASK_ITS_ZONE)
        return ProbableCause(problem, self.of_servers, crosses_zones=self.crosses_zones)
