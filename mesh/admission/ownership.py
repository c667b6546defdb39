"""Which resources a control plane has made from objects of its Kubernetes cluster (ADR 107).

They can only be changed there. Their labels travel with copies to other control planes, where they have no effect.
"""

from __future__ import annotations

from mesh.resource import Resource

SOURCE_KIND = "raftmesh.io/source-kind"
"""The kind of the object, such as "Pod"."""
SOURCE_NAMESPACE = "raftmesh.io/source-namespace"
"""The namespace of the object, if the resource has another one, or none."""


def is_from_kubernetes(resource: Resource, mode: str) -> bool:
    """Return whether a stored resource was made from an object in the cluster of this control plane.

    mode: of this control plane, "zone" or "global".
    """
    return SOURCE_KIND in resource.labels and resource.origin != ("zone" if mode == "global" else "global")


def source_namespace(resource: Resource) -> str:
    """Return the namespace of the object from which a resource was made; "" for kinds of the cluster."""
    return resource.labels.get(SOURCE_NAMESPACE, resource.namespace)
