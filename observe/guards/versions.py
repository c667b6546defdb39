"""The versions of a service, and how routes refer to them. Pure."""

from collections.abc import Collection
from typing import Any, Literal

from cp.http_errors import Problem, not_valid
from mesh.admission.labels import ControlPlane
from mesh.errors import FieldError
from mesh.kinds.base import required
from mesh.kinds.services.meshservice import MESH_SERVICE, MeshService, Selector
from mesh.proxies.readiness import closed_ports_in, takes_traffic
from mesh.proxies.selection import dataplanes_of
from mesh.proxies.unreachable import is_unreachable
from mesh.resource import (
    CANARY,
    DISPLAY_NAME,
    K8S_NAMESPACE,
    SERVICE_TAG,
    Resource,
    namespace_in,
)
from mesh.view import View
from observe.traffic.names import Names
from xds.model.inputs.facts import is_http
from xds.model.inputs.protocols import service_exists, service_protocol

TITLE = "Could not start a canary"
type Ref = dict[str, Any]
type Role = Literal["whole", "old", "new", ""]


def tags_of(dataplane: Resource, service: str) -> dict[str, str]:
    """Return the labels of a Dataplane, overridden by the tags of its first inbound for a service."""
    own = [tags for tags in dataplane.spec.tag_sets if tags.get(SERVICE_TAG) == service]
    return {**dataplane.labels, **next(iter(own or dataplane.spec.tag_sets), {})}


def version_of(dataplane: Resource, service: str, key: str) -> str:
    """Return the value of one of `tags_of`; "" if the instance lacks it."""
    return tags_of(dataplane, service).get(key, "")


def instances_of(view: View, mesh: str, service: str) -> list[Resource]:
    """Return the Dataplanes of a MeshService, or else those with this `kuma.io/service` tag."""
    if stored := view.get("MeshService", mesh, service):
        return dataplanes_of(view, stored)
    return list(filter(None, (view.get(*key) for key in view.lookup("dataplane_by_service", mesh, service))))


def is_awaited(view: View, mesh: str, service: str, to: str) -> bool:
    """Return whether `to` is a version (KEY=VALUE) of a service that has no ready instance yet."""
    key, _, value = to.rpartition("=")
    for dataplane in instances_of(view, mesh, service):
        if version_of(dataplane, service, key) != value or is_unreachable(view, *dataplane.key):
            continue
        closed = closed_ports_in(dataplane, view.get("DataplaneInsight", mesh, dataplane.name))
        if any(takes_traffic(inbound, closed) for inbound in dataplane.spec.networking.inbound):
            return False
    return bool(key)


def may_be_health_checked(view: View, mesh: str, service: str) -> bool:
    """Return whether a MeshHealthCheck names a service, or selects its destinations without a name."""
    names = (None, "", service, service.rpartition(".")[0])
    entries = (entry for policy in view.list("MeshHealthCheck", mesh) for entry in policy.spec.to or ())
    return any(entry.target_ref.name in names for entry in entries)


def _refusal(field: str, reason: str) -> Problem:
    return not_valid(TITLE, [FieldError(field, reason)])


class Versions:
    """The service of a canary, and the version or other service to which its traffic is shifted.

    Args:
        to: `KEY=VALUE` for those of its instances that have this tag or label, or the name of another service.

    Attributes:
        key, value: The parts of `to`; the key is "" for another service.
        has_resources: Routes refer to MeshServices and their ports, not to tags.
        instances: The Dataplanes of the service by their value of the key, which is "" if they lack it.

    Raises:
        Problem: The service does not exist here.
    """

    def __init__(self, view: View, mesh: str, service: str, to: str, control_plane: ControlPlane) -> None:
        self._view, self._control_plane = view, control_plane
        self.mesh, self.service = mesh, service
        self.key, _, self.value = to.rpartition("=")
        settings = view.get("Mesh", "", mesh)
        if settings is None:
            raise _refusal("mesh", f'there is no mesh "{mesh}"')
        self.is_3_0: bool = settings.spec.is_3_0
        self.has_resources: bool = settings.spec.mesh_services_mode != "Disabled"
        if self.has_resources and control_plane.mode == "global":
            raise _refusal("service", "a MeshService belongs to its zone; start the canary there")
        self._names = Names(view, control_plane.zone)
        self._expect("service", service)
        self.instances: dict[str, list[Resource]] = {}
        for dataplane in instances_of(view, mesh, service) if self.key else ():
            self.instances.setdefault(version_of(dataplane, service, self.key), []).append(dataplane)

    def other_than(self, values: Collection[str]) -> set[tuple[str, str]]:
        """Return the key and value of each version that has instances, except for these values."""
        return {(self.key, value) for value in self.instances if value not in values}

    def expect_new(self) -> None:
        """Raise Problem unless there is a stable version beside the new one, which need not run yet."""
        if self.key:
            self._expect_version()
        elif self.value == self.service:
            raise _refusal("to", "must differ from the service")
        else:
            self._expect("to", self.value)
            self._expect_ports()

    # --- references ---------------------------------------------------------------------------

    @property
    def new_name(self) -> str:
        """The name of the service that has the new version."""
        return self.service if self.key else self.value

    @property
    def names(self) -> set[str]:
        """The names of all services by which the versions are called."""
        resources = self._view.list("MeshService", self.mesh) if self.has_resources else ()
        parts = (
            resource.name
            for resource in resources
            if self.role({"kind": "MeshService", "name": resource.name})
        )
        return {self.service, self.new_name, *parts}

    def sections(self) -> list[tuple[str, bool]]:
        """Return the section name of each port ("" if there is only one), and whether it carries HTTP requests."""
        if not self.has_resources:
            return [("", is_http(service_protocol(self._names, self.mesh, self.service)))]
        ports = self._spec(self.service).ports
        return [(port.section if len(ports) > 1 else "", is_http(port.app_protocol)) for port in ports]

    def covers(self, named: str, section: str) -> bool:
        """Return whether a route target's section name includes a port's section. An empty name matches any."""
        return (
            not named or not section or self.port_of(self.whole(named)) == self.port_of(self.whole(section))
        )

    def whole(self, section: str) -> Ref:
        """Return the reference to all instances of the service."""
        ref: Ref = {"kind": "MeshService", "name": self.service}
        if section and (port := self.port_of({"sectionName": section})):
            ref["port"] = port
        return ref

    def port_of(self, ref: Ref) -> int | None:
        """Return the port that a reference means; 0 for services by tags, None if it is not one of the service."""
        if not self.has_resources:
            return 0
        ports = self._spec(self.service).ports
        named = str(ref.get("port") or ref.get("sectionName") or "")
        found = [port.port for port in ports if not named or named in (port.name, str(port.port))]
        return found[0] if len(found) == 1 else None

    def is_service(self, ref: Ref) -> bool:
        """Return whether a target or backend is the whole service."""
        return ref["kind"] == "MeshService" and _name_of(ref) == self.service

    def role(self, ref: Ref, *, is_own: bool = False) -> Role:
        """Classify a backend as the "whole" service, its "old" or "new" version, or "" for another destination.

        Args:
            is_own: Whether the backend is in a route that a canary has created.
        """
        if self.is_service(ref):
            return "whole"
        value = self.value_of(ref)
        if value is None:
            # An earlier canary to another service has made that the stable one.
            return "old" if is_own and not self.key else ""
        return "new" if value == self.value else "old"

    def new(self, port: int) -> Ref:
        """Return the reference to the service that has the new version."""
        return {"kind": "MeshService", "name": self.new_name} | ({"port": port} if port else {})

    def stable(self, ref: Ref, port: int) -> Ref:
        """Return a backend of the stable service, with its port."""
        needs_port = port and self.is_service(ref) and "sectionName" not in ref
        return ref | {"port": port} if needs_port else ref

    def unpinned(self, ref: Ref, port: int) -> Ref:
        """Return a backend that leads to all versions, and keeps its other tags."""
        tags = {key: value for key, value in (ref.get("tags") or {}).items() if key != self.key}
        return ref | {"tags": tags} if tags else self.new(port)

    def value_of(self, ref: Ref) -> str | None:
        """Return the version to which a backend leads; None if it is none of the service."""
        name = _name_of(ref)
        if not self.key:
            return name if ref["kind"] == "MeshService" and name == self.value else None
        if ref["kind"] == "MeshServiceSubset":
            return (ref.get("tags") or {}).get(self.key) if name == self.service else None
        stored = self._view.get("MeshService", self.mesh, name) if ref["kind"] == "MeshService" else None
        if stored is None:
            return None
        selected = {dataplane.name for dataplane in dataplanes_of(self._view, stored)}
        # Other services of the same instances do not select them by their version.
        value = selecting(stored.spec.selector).get(self.key)
        if not selected:
            return value if stored.labels.get(CANARY) == self.service else None
        own = {dataplane.name for dataplane in self.instances.get(value or "", ())}
        return value if selected <= own else None

    # --- finding the versions -------------------------------------------------------------------

    def _spec(self, name: str) -> MeshService:
        return required(MESH_SERVICE.get(self._view, self.mesh, name)).spec

    def _expect(self, field: str, name: str) -> None:
        if self.has_resources:
            stored = self._view.get("MeshService", self.mesh, name)
            exists = stored is not None and stored.zone in ("", self._control_plane.zone)
        else:
            exists = service_exists(self._names, self.mesh, name)
        if not exists:
            raise _refusal(
                field, f'there is no service "{name}" in mesh "{self.mesh}"; see `raftmesh status`'
            )

    def _expect_ports(self) -> None:
        if self.has_resources:
            own, other = (
                {port.port for port in self._spec(name).ports} for name in (self.service, self.value)
            )
            if lacking := sorted(own - other):
                raise _refusal("to", f"{self.value} lacks the port {lacking[0]} of {self.service}")

    def _expect_version(self) -> None:
        version = f"{self.key}={self.value}"
        if not self.instances:
            raise _refusal("service", f"{self.service} has no instances; start the stable version first")
        if self.instances.keys() == {self.value}:
            raise _refusal("to", f"all instances of {self.service} have {version} already")


def _name_of(ref: Ref) -> str:
    """Return the stored name of the resource to which a reference refers."""
    labels = ref.get("labels") or {}
    name, namespace = ref.get("name") or "", ref.get("namespace")
    if labels.keys() - {K8S_NAMESPACE} == {DISPLAY_NAME}:
        name, namespace = labels[DISPLAY_NAME], namespace_in(labels)
    return f"{name}.{namespace}" if namespace else str(name)


def selecting(selector: Selector) -> dict[str, str]:
    """Return the tags or labels by which a selector selects."""
    labels = selector.dataplane_labels
    return dict((labels.match_labels if labels is not None else selector.dataplane_tags) or {})
