"""The identity of a service: its mesh, zone, namespace and name.

A service is spelled in several ways: by a resource, a `kuma.io/service` tag, or a reference. Code that compares
services converts each spelling to a ServiceKey first, because a bare name exists in many namespaces.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from mesh.kinds.proxies.pods import parse_service_tag
from mesh.reader import Reader, indexed
from mesh.resource import DISPLAY_NAME, K8S_NAMESPACE, Resource, zone_in


class ServiceKey(NamedTuple):
    """The canonical identity of a service, for comparing references of different forms.

    Attributes:
        zone: The service's zone; "" for the service in all zones, as a tag or a role names it.
        namespace: The Kubernetes namespace; "" outside Kubernetes. It never stands for "any namespace".
        name: The name that its owner chose, without the namespace or the hash suffix of a synced copy.
    """

    mesh: str
    zone: str
    namespace: str
    name: str

    @classmethod
    def from_reference(cls, mesh: str, ref: Mapping[str, Any], default_namespace: str) -> ServiceKey:
        """Return the service in a targetRef or backendRef. Its name is empty if labels select several services."""
        if labels := ref.get("labels"):
            namespace = labels.get(K8S_NAMESPACE, default_namespace)
            return cls(mesh, zone_in(labels), namespace, labels.get(DISPLAY_NAME, ""))
        name = ref.get("name") or ""
        if parse_service_tag(name):
            return cls.from_tag(mesh, name)
        return cls(mesh, "", ref.get("namespace") or default_namespace, name)

    @classmethod
    def from_tag(cls, mesh: str, tag: str) -> ServiceKey:
        """Return the service that a `kuma.io/service` tag names, in a Dataplane or in a certificate."""
        name, namespace, _ = parse_service_tag(tag) or (tag, "", 0)
        return cls(mesh, "", namespace, name)

    @classmethod
    def from_resource(cls, service: Resource) -> ServiceKey:
        """Return the service that a resource, or a copy of it, declares."""
        return cls(service.mesh, service.zone, service.namespace, service.display_name)

    @classmethod
    def from_qualified_name(cls, mesh: str, text: str) -> ServiceKey:
        """Return the service that a user names as `NAME` or `NAME.NAMESPACE`."""
        name, _, namespace = text.rpartition(".")
        return cls(mesh, "", namespace, name) if name and namespace else cls(mesh, "", "", text)

    def includes(self, other: ServiceKey) -> bool:
        """Return whether the other key is this service, or its part in one zone if this key names all zones."""
        return self in (other, other._replace(zone=""))

    def mesh_services(self, reader: Reader) -> list[Resource]:
        """Return the stored MeshServices that this key includes."""
        namesakes = indexed(reader, "by_display_name", "MeshService", self.mesh, self.name)
        return [service for service in namesakes if self.includes(ServiceKey.from_resource(service))]

    @property
    def qualified_name(self) -> str:
        """The name for users: `NAME.NAMESPACE`, or `NAME` outside Kubernetes."""
        return f"{self.name}.{self.namespace}" if self.namespace else self.name
