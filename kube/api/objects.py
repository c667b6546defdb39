"""Kinds and objects of the API server, and the declaration of a watch. Pure.

A user of objects declares the fields that it needs. Only these are decoded and kept in memory, and an update that
changes none of them notifies nobody:

    class Spec(Fields, frozen=True):
        node_name: str = ""

    class Pod(ApiObject, frozen=True):
        spec: Spec = Spec()

    PODS: Watch[Pod] = Watch(POD, Pod, indexes={"node": lambda pod: (pod.spec.node_name,)})
"""

from collections.abc import Callable, Hashable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

import msgspec


class ApiKind(NamedTuple):
    """A Kubernetes resource type.

    Attributes:
        group: The API group; "" for the core group.
        plural: The resource name in paths and RBAC rules.
    """

    group: str
    version: str
    kind: str
    plural: str
    namespaced: bool = True

    @property
    def api_version(self) -> str:
        """The value of `apiVersion`, such as "v1" or "kuma.io/v1alpha1"."""
        return f"{self.group}/{self.version}" if self.group else self.version

    @property
    def full_name(self) -> str:
        """The name by which kubectl and errors refer to it, such as "meshes.kuma.io"."""
        return f"{self.plural}.{self.group}" if self.group else self.plural


CONFIG_MAP = ApiKind("", "v1", "ConfigMap", "configmaps")
EVENT = ApiKind("", "v1", "Event", "events")
NAMESPACE = ApiKind("", "v1", "Namespace", "namespaces", namespaced=False)
NODE = ApiKind("", "v1", "Node", "nodes", namespaced=False)
POD = ApiKind("", "v1", "Pod", "pods")
SECRET = ApiKind("", "v1", "Secret", "secrets")
SERVICE = ApiKind("", "v1", "Service", "services")
WEBHOOK_KINDS = tuple(
    ApiKind("admissionregistration.k8s.io", "v1", kind, f"{kind.lower()}s", namespaced=False)
    for kind in ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
)


class Ref(NamedTuple):
    """An object's namespace and name. The namespace is "" for cluster-scoped kinds."""

    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}" if self.namespace else self.name


class Fields(msgspec.Struct, frozen=True, rename="camel", gc=False):
    """Base class for partially decoded Kubernetes structs. JSON names are camelCase; undeclared fields are skipped."""


class Meta(Fields, frozen=True):
    """`metadata` without `resourceVersion`, which changes with every update. Timestamps are RFC 3339, or None."""

    name: str = ""
    namespace: str = ""
    uid: str = ""
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    generation: int = 0
    creation_timestamp: str | None = None
    deletion_timestamp: str | None = None

    @property
    def ref(self) -> Ref:
        return Ref(self.namespace, self.name)


class ApiObject(Fields, frozen=True):
    """Base class for partially decoded Kubernetes objects, with their metadata."""

    metadata: Meta = Meta()


@dataclass(frozen=True, eq=False)
class Watch[T]:
    """Which objects to follow, and what to keep of each. All users of one instance share one list-and-watch.

    Attributes:
        type: Into which each object is decoded: a subclass of ApiObject, or `dict` for all of its JSON.
        labels, fields: Selectors, in the syntax of the API server.
        system_only: Only in the system namespace; otherwise in all that `runtime.kubernetes.namespaces` allows.
        optional: It is no problem if the CRD is absent.
        keep: Returns what to keep of a decoded object, or None to treat it as absent.
        indexes: By name: returns the values under which `lookup` finds a kept object in its namespace.
    """

    kind: ApiKind
    type: Any
    labels: str = ""
    fields: str = ""
    system_only: bool = False
    optional: bool = False
    keep: Callable[[Any], T | None] | None = None
    indexes: Mapping[str, Callable[[T], Iterable[Hashable]]] = field(default_factory=dict)


NAMESPACES: Watch[ApiObject] = Watch(NAMESPACE, ApiObject)


class Event(NamedTuple):
    """A Kubernetes Event, which `kubectl describe` shows below an object.

    Attributes:
        reason: One word in UpperCamelCase.
        message: A sentence.
        topic: If set, only the first Event of a namespace with this reason and topic is written in each hour, whatever
            its object and message. So the replicas of a workload can share one.
    """

    reason: str
    message: str
    type: Literal["Warning", "Normal"] = "Warning"
    topic: str = ""
