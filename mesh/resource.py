"""The representation of a resource in the program: identity, labels, typed spec and status.

`spec` is an instance of the kind's `spec_type`, whatever form the document had (fields at the
top level, or under `spec:`); `mesh.documents.codec` converts the forms.  A Resource is immutable,
so any number of views and derivations can share it.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

DISPLAY_NAME = "kuma.io/display-name"
ENV = "kuma.io/env"
MESH = "kuma.io/mesh"
ORIGIN = "kuma.io/origin"
ZONE = "kuma.io/zone"
POLICY_ROLE = "kuma.io/policy-role"
PRODUCER = "producer"  # a value of POLICY_ROLE
EFFECT = "kuma.io/effect"
WORKLOAD = "kuma.io/workload"
MANAGED_BY = "kuma.io/managed-by"
GATEWAY_API_ROUTE = "raftmesh.io/route"  # on the policies of a Gateway API route; its name
CANARY = "raftmesh.io/canary"  # on what a canary creates
LEAVING = "kuma.io/deletion-grace-period-started-at"
"""Since when (Unix seconds) a generated resource has had no proxies. For users: replicas' clocks may differ by days,
so each new leader waits for the whole grace period, by a monotonic clock."""
# On a Dataplane with several services: the one after which its identity is named.
IDENTITY_SERVICE = "raftmesh.io/identity-service"
PROXYLESS = "raftmesh.io/proxyless"
"""Is "true" on a Dataplane whose gRPC application has no Envoy, and on a Mesh that admits such workloads."""
BINDING = "raftmesh.io/binding"
"""Is "true" on a security policy that other policies cannot weaken."""
INITIAL_IDENTITY = "raftmesh.io/initial-identity"
"""On a new cluster's Mesh and MeshIdentity: who supplies that identity, "global" or each "zone"."""
ALLOW_UNENFORCED = "raftmesh.io/allow-unenforced"
"""Is "true" on a security policy whose author knows that proxies cannot enforce all of it."""
DIRECT = "raftmesh.io/direct"
"""With the value "true" on a MeshExternalService: all proxies of its mesh connect to it; with "false", not even in a
mesh without mTLS."""
DIRECT_FROM = "direct.raftmesh.io/"
"""The same as DIRECT for the proxies of one service, whose name follows."""
# The key is stored, and read by other zones, so it keeps the former term.
UNREACHABLE_LABEL = "raftmesh.io/silent"
"""The control plane sets it on an unreachable ZoneIngress, and on a MeshService that only unreachable proxies serve."""
SERVING = (
    "raftmesh.io/serving"  # "false" on a ZoneIngress or MeshZoneAddress behind which no proxy takes traffic
)
ROLE = "raftmesh.io/role"
"""The control plane sets it on a MeshService that selects the holders of a role, for the callers in other zones."""
ENVOY_ZONE = "raftmesh.io/envoy-zone"
"""The zone in the names of Envoy's resources, if its cluster was named while it had proxies."""
SYNC_FOLDER = "raftmesh.io/sync"
SYNC_DIGEST = "raftmesh.io/sync-digest"
SYNC_KEY = "raftmesh.io/sync-key"
SYNC_LABELS = (SYNC_FOLDER, SYNC_DIGEST, SYNC_KEY)
"""The records of `sync`. They differ between otherwise equal proxies, and matter to them only if selected."""
K8S_NAMESPACE = "k8s.kuma.io/namespace"

SERVICE_TAG = "kuma.io/service"
PROTOCOL_TAG = "kuma.io/protocol"
TARGET_PORT_TAG = "raftmesh.io/target-port"
EXTERNAL_SERVICE_TAG = "kuma.io/external-service-name"
ZONE_TAG = "kuma.io/zone"

UNNAMED_ZONE = "default"
"""The zone of a cluster that has not been named."""

CREDENTIAL = "credential"  # in the metadata of a proxy's insight: mesh/proxies/credential.py

_NO_SPEC: Any = None


def display_name_in(labels: Mapping[str, str], stored_name: str) -> str:
    """Return the name of a resource in the cluster that wrote it; the stored names of copies have a suffix."""
    return labels.get(DISPLAY_NAME) or stored_name


def selectable_labels(labels: Mapping[str, str], stored_name: str) -> dict[str, str]:
    """Return the labels that selectors see: a resource's own, and its display name.

    Kuma 3.0 stores that label on every resource, and has no other way to select by name.
    """
    return {DISPLAY_NAME: stored_name, **labels}


def zone_in(labels: Mapping[str, str]) -> str:
    """Return the value of the label `kuma.io/zone`; "" if it is absent."""
    return labels.get(ZONE, "")


def namespace_in(labels: Mapping[str, str]) -> str:
    """Return the Kubernetes namespace of a resource; "" if it has none."""
    return labels.get(K8S_NAMESPACE, "")


def section_of(name: str | None, port: int) -> str:
    """The value by which `sectionName` and KRIs refer to a port, inbound or listener: its name, or else its number."""
    return name or str(port)


def target_port_of(tags: Mapping[str, str], port: int) -> int:
    """Return the number by which a MeshService's `targetPort` refers to an inbound with these tags and this port.

    The tag lets instances of one service listen on different ports, as they must on one machine.
    """
    text = tags.get(TARGET_PORT_TAG, "")
    is_port = text.isascii() and text.isdecimal() and len(text) <= 5 and 0 < int(text) <= 65535
    return int(text) if is_port else port


class ResourceKey(NamedTuple):
    """The identity of a resource. `mesh` is "" for kinds of global scope."""

    kind: str
    mesh: str
    name: str


@dataclass(frozen=True, slots=True)
class Resource[SpecT = Any, StatusT = Any]:
    """One resource at one version: `Resource[Dataplane]`, or plain `Resource` for one of any kind.

    The second type parameter is that of the status, as in `Resource[MeshService, MeshServiceStatus]`.

    Attributes:
        version: The log index that wrote it; 0 if it is not stored.
        created_ms, modified_ms: Unix milliseconds; 0 means unknown and is rendered as the year 1.
    """

    kind: str
    mesh: str
    name: str
    labels: Mapping[str, str] = field(default_factory=dict)
    spec: SpecT = _NO_SPEC
    status: StatusT | None = None
    version: int = 0
    created_ms: int = 0
    modified_ms: int = 0

    @property
    def key(self) -> ResourceKey:
        return ResourceKey(self.kind, self.mesh, self.name)

    @property
    def display_name(self) -> str:
        """The name in the cluster that wrote it; the names of copies have a suffix."""
        return display_name_in(self.labels, self.name)

    @property
    def selectable_labels(self) -> dict[str, str]:
        """Its labels, always including its display name."""
        return selectable_labels(self.labels, self.name)

    @property
    def origin(self) -> str:
        """Where the resource was written: "global", "zone", or "" if the origin label is absent."""
        return self.labels.get(ORIGIN, "")

    @property
    def zone(self) -> str:
        """The zone that wrote it; "" for resources of Global."""
        return zone_in(self.labels)

    @property
    def namespace(self) -> str:
        """Its Kubernetes namespace; "" if it has none."""
        return namespace_in(self.labels)

    def __hash__(self) -> int:
        return hash((self.kind, self.mesh, self.name, self.version))


def is_proxyless(labels: Mapping[str, str]) -> bool:
    """Return whether these are the labels of a proxyless workload, or of a mesh that admits them."""
    return labels.get(PROXYLESS) == "true"


def reaches_other_namespaces(labels: Mapping[str, str]) -> bool:
    """Return whether a namespace's policy configures the proxies of others: as a producer, or at a Gateway."""
    role = labels.get(POLICY_ROLE)
    return role == PRODUCER or (role == "system" and GATEWAY_API_ROUTE in labels)


def is_binding(labels: Mapping[str, str]) -> bool:
    """Return whether these are the labels of a binding policy. A namespace's policy never is one."""
    return labels.get(BINDING) == "true" and labels.get(POLICY_ROLE, "system") == "system"


def differs(one: Resource | None, other: Resource | None) -> bool:
    """Return whether two versions of a resource differ in their spec or labels. None means that it does not exist."""
    return (one and (one.spec, one.labels)) != (other and (other.spec, other.labels))
