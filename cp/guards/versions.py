"""The versions of a service, and how routes refer to them: by tags, or by a MeshService for each. Pure."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from fractions import Fraction
from typing import Any, Literal

import msgspec

from cp.http_errors import Problem, not_valid
from cp.observability.traffic.names import Names
from mesh.admission.labels import ControlPlane
from mesh.documents.json_form import plain
from mesh.errors import FieldError
from mesh.kinds.common import LabelSelector
from mesh.kinds.services.meshservice import MeshService, Selector
from mesh.limits import SERVICE_NAME_CHARS_MAX
from mesh.proxies.selection import dataplanes_of
from mesh.records.guards import Content
from mesh.resource import (
    CANARY,
    DISPLAY_NAME,
    K8S_NAMESPACE,
    ORIGIN,
    SERVICE_TAG,
    Resource,
    ResourceKey,
    namespace_in,
)
from mesh.view import View
from xds.envoy.resources.backends import service_exists, service_protocol
from xds.model.inputs.facts import is_http

TITLE = "Could not start a canary"
LABEL = CANARY
"""On what a canary creates: the name of its service."""
Ref = dict[str, Any]
Role = Literal["whole", "old", "new", ""]


def own_labels(service: str, control_plane: ControlPlane) -> dict[str, str]:
    """Return the labels of a resource that a canary creates."""
    return {LABEL: service} | ({ORIGIN: "zone"} if control_plane.federated else {})


def version_of(dataplane: Resource, service: str, key: str, *, with_labels: bool = True) -> str:
    """Return the value of a tag of the inbounds of a service, else that of a label; "" if it has neither."""
    own = [tags for tags in dataplane.spec.tag_sets if tags.get(SERVICE_TAG) == service]
    places = [*(own or dataplane.spec.tag_sets), *[dataplane.labels] * with_labels]
    return next((str(each[key]) for each in places if key in each), "")


def _refusal(field: str, reason: str) -> Problem:
    return not_valid(TITLE, [FieldError(field, reason)])


class Versions:
    """A service, and the destination to which its traffic is to go.

    Args:
        to: `KEY=VALUE` for those of its instances that have this tag or label, or the name of another service.

    Attributes:
        key, value: The parts of `to`; the key is "" for another service.
        has_resources: Routes refer to MeshServices and their ports, not to tags.
        missing: The MeshServices of versions that do not exist yet.

    Raises:
        Problem: A service or version does not exist, or the versions cannot be told apart.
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
        self.missing: list[Content] = []
        self._instances: dict[str, set[str]] = {}
        self._destinations: dict[str, str] = {}
        if self.key:
            self._instances = self._by_value()
            self._destinations = {each: self._destination(each) for each in self._instances}
        elif self.value == service:
            raise _refusal("to", "must differ from the service")
        else:
            self._expect("to", self.value)
            self._expect_ports()

    # --- references ---------------------------------------------------------------------------

    @property
    def new_name(self) -> str:
        """The name of the service that has the new version."""
        return self._destinations.get(self.value, self.value)

    @property
    def names(self) -> set[str]:
        """The names of all services by which the versions are called."""
        resources = self._view.list("MeshService", self.mesh) if self.has_resources else ()
        parts = (each.name for each in resources if self.role({"kind": "MeshService", "name": each.name}))
        return {self.service, self.new_name, *self._destinations.values(), *parts}

    def sections(self) -> list[tuple[str, bool]]:
        """Return the section name of each port ("" if there is only one), and whether it carries HTTP requests."""
        if not self.has_resources:
            return [("", is_http(service_protocol(self._names, self.mesh, self.service)))]
        ports = self._spec(self.service).ports
        return [(port.section if len(ports) > 1 else "", is_http(port.app_protocol)) for port in ports]

    def covers(self, named: str, section: str) -> bool:
        """Return whether a target with the section name `named` includes one of the `sections`."""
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
        found = [each.port for each in ports if not named or named in (each.name, str(each.port))]
        return found[0] if len(found) == 1 else None

    def is_service(self, ref: Ref) -> bool:
        """Return whether a target or backend is the whole service."""
        return ref["kind"] == "MeshService" and _name_of(ref) == self.service

    def role(self, ref: Ref, *, is_own: bool = False) -> Role:
        """Return what a backend is to the canary; "" for another destination. is_own: in the route of a canary."""
        if self.is_service(ref):
            return "whole"
        value = self._value_of(ref)
        return "new" if value == self.value else "old" if value is not None or is_own else ""

    def new(self, port: int) -> Ref:
        """Return the reference to the new version."""
        return self._ref(self.value, port)

    def stable(self, ref: Ref, port: int) -> list[tuple[Ref, Fraction]]:
        """Return a backend without the new version, and its weight: the whole service is divided by instances."""
        weight = Fraction(ref.get("weight", 1))
        if not self.is_service(ref):
            return [(ref, weight)]
        if not self.key:
            return [(ref | {"port": port} if port and "sectionName" not in ref else ref, weight)]
        old = {value: len(names) for value, names in self._instances.items() if value != self.value}
        return [(self._ref(value, port), weight * count / sum(old.values())) for value, count in old.items()]

    def _ref(self, value: str, port: int) -> Ref:
        if self.key and not self.has_resources:
            return {"kind": "MeshServiceSubset", "name": self.service, "tags": {self.key: value}}
        return {"kind": "MeshService", "name": self._destinations.get(value, value)} | (
            {"port": port} if port else {}
        )

    def _value_of(self, ref: Ref) -> str | None:
        """The version to which a backend leads; None if it is none of the service."""
        name = _name_of(ref)
        if not self.key:
            return name if ref["kind"] == "MeshService" and name == self.value else None
        if ref["kind"] == "MeshServiceSubset":
            return (ref.get("tags") or {}).get(self.key) if name == self.service else None
        stored = self._view.get("MeshService", self.mesh, name) if ref["kind"] == "MeshService" else None
        if stored is None:
            return None
        selected = {each.name for each in dataplanes_of(self._view, stored)}
        if not selected:
            return "" if stored.labels.get(LABEL) == self.service else None
        value = next((value for value, names in self._instances.items() if selected <= names), None)
        # Other services of the same instances do not select them by their version.
        return value if self.key in _selecting(stored.spec.selector) else None

    # --- finding the versions -------------------------------------------------------------------

    def _spec(self, name: str) -> MeshService:
        stored = self._view.get("MeshService", self.mesh, name)
        assert stored is not None
        spec: MeshService = stored.spec
        return spec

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
                {port.port for port in self._spec(each).ports} for each in (self.service, self.value)
            )
            if lacking := sorted(own - other):
                raise _refusal("to", f"{self.value} lacks the port {lacking[0]} of {self.service}")

    def _dataplanes(self) -> list[Resource]:
        if (stored := self._view.get("MeshService", self.mesh, self.service)) and self.has_resources:
            return dataplanes_of(self._view, stored)
        keys = self._view.lookup("dataplane_by_service", self.mesh, self.service)
        return [each for key in keys if (each := self._view.get(*key))]

    def _by_value(self) -> dict[str, set[str]]:
        """The names of the Dataplanes of each version."""
        found: dict[str, set[str]] = defaultdict(set)
        what = "tag or label" if self.has_resources else "tag"
        for dataplane in self._dataplanes():
            value = version_of(dataplane, self.service, self.key, with_labels=self.has_resources)
            found[value].add(dataplane.name)
        if self.value not in found:
            known = ", ".join(sorted(filter(None, found))[:10]) or "none"
            raise _refusal(
                "to", f"no instance of {self.service} has the {what} {self.key}={self.value}; values: {known}"
            )
        if "" in found:
            raise _refusal(
                "to",
                f'the Dataplane "{min(found[""])}" has no {what} {self.key}, so no route can tell it from the new '
                f"version; give every instance of {self.service} one",
            )
        if len(found) == 1:
            raise _refusal("to", f"all instances of {self.service} have {self.key}={self.value} already")
        return dict(sorted(found.items()))

    def _destination(self, value: str) -> str:
        """The name of the service of a version. Adds it to `missing` if there is no such MeshService."""
        if not self.has_resources:
            return self.service
        base = self._spec(self.service)
        wanted = MeshService(selector=self._selector(value), ports=base.ports)
        for parts in ((self.service, value), (self.service, self.key, value)):
            name = re.sub("[^a-z0-9]+", "-", "-".join(parts).lower())[:SERVICE_NAME_CHARS_MAX].rstrip("-")
            key = ResourceKey("MeshService", self.mesh, name)
            stored = self._view.get(*key)
            if stored is None and all(each.key != key for each in self.missing):
                head = {"type": key.kind, "mesh": key.mesh, "name": name}
                labels = own_labels(self.service, self._control_plane)
                self.missing.append(Content(key, head | {"labels": labels, "spec": plain(wanted)}))
                return name
            if stored is not None and (stored.spec.selector, stored.spec.ports) == (
                wanted.selector,
                base.ports,
            ):
                return name
        raise _refusal(
            "to", f'the MeshService "{name}" selects other instances or ports; delete or rename it'
        )

    def _selector(self, value: str) -> Selector:
        """The first selector that matches exactly the instances of a version."""
        base = self._view.get("MeshService", self.mesh, self.service)
        assert base is not None
        for selector in self._selectors(base.spec.selector, {self.key: value}):
            candidate = replace(base, spec=msgspec.structs.replace(base.spec, selector=selector))
            if {each.name for each in dataplanes_of(self._view, candidate)} == self._instances[value]:
                return selector
        raise _refusal(
            "to",
            f"no MeshService can select only the instances of {self.service} with {self.key}={value}; "
            f"give all of its inbounds the tag {self.key}, or all of its Dataplanes a label that only they have",
        )

    def _selectors(self, base: Selector, version: dict[str, str]) -> Iterator[Selector]:
        if base.dataplane_tags:
            yield Selector(dataplane_tags={**base.dataplane_tags, **version})
        if base.dataplane_labels is not None:
            yield Selector(dataplane_labels=LabelSelector(match_labels=_selecting(base) | version))
        yield Selector(dataplane_tags={SERVICE_TAG: self.service, **version})
        common = set.intersection(*(set(each.labels.items()) for each in self._dataplanes()))
        own = {label: text for label, text in sorted(common) if not label.startswith("kuma.io/")}
        for labels in (own, dict(sorted(common))) if own else (dict(sorted(common)),):
            yield Selector(dataplane_labels=LabelSelector(match_labels=labels | version))


def _name_of(ref: Ref) -> str:
    """The stored name of what a reference means."""
    labels = ref.get("labels") or {}
    name, namespace = ref.get("name") or "", ref.get("namespace")
    if labels.keys() - {K8S_NAMESPACE} == {DISPLAY_NAME}:
        name, namespace = labels[DISPLAY_NAME], namespace_in(labels)
    return f"{name}.{namespace}" if namespace else str(name)


def _selecting(selector: Selector) -> dict[str, str]:
    """The tags or labels by which a selector selects."""
    labels = selector.dataplane_labels
    return dict((labels.match_labels if labels is not None else selector.dataplane_tags) or {})
