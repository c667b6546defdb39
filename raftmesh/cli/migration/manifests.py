"""Resources of a Kuma on Kubernetes from the output of `kubectl get -o yaml`, where its API denies access to them.

What the API returns takes precedence. The labels are those that the API would return: the ones of the object, and its
name as the display name.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from mesh.documents.kubernetes import SECRET_TYPES, from_kubernetes
from mesh.kinds.base import Kds
from mesh.records import CLUSTER_ID
from mesh.registry import KINDS
from mesh.resource import DISPLAY_NAME
from raftmesh.cli.migration.global_source import GlobalInventory
from raftmesh.cli.migration.kuma import Document, at
from raftmesh.cli.migration.selection import key_of
from raftmesh.cli.resources.documents import read

_KIND_OF_SECRET = {kubernetes: kind for kind, kubernetes in SECRET_TYPES.items()}


def add_manifests(inventory: GlobalInventory, files: Sequence[str]) -> None:
    """Add the resources in these files that the API did not return. Raises CommandError."""
    known = {
        key_of(document)
        for documents in (inventory.own.documents, *inventory.copies.values())
        for document in documents
    }
    for manifest in read(files, None):
        if manifest.get("kind") == "ConfigMap" and at(manifest, "metadata").get("name") == CLUSTER_ID.name:
            inventory.cluster_id = inventory.cluster_id or str(at(manifest, "data").get("config", ""))
        document = _document(manifest)
        if document is not None and key_of(document) not in known:
            inventory.add(document)
            inventory.own.denied.pop(document["type"], None)


def _document(manifest: Mapping[str, Any]) -> Document | None:
    """The document that the API would return; None for what is not a resource of Kuma."""
    if manifest.get("apiVersion") == "v1":
        name = _KIND_OF_SECRET.get(str(manifest.get("type"))) if manifest.get("kind") == "Secret" else None
    else:
        name = str(manifest.get("kind")) if str(manifest.get("apiVersion")).startswith("kuma.io/") else None
    kind = KINDS.get(name or "")
    if kind is None or (kind.read_only and Kds.ZONE_TO_GLOBAL not in kind.kds):
        return None
    document = from_kubernetes(dict(manifest), kind)
    display_name = at(manifest, "metadata", "annotations").get(DISPLAY_NAME) or document["name"]
    return document | {"labels": {DISPLAY_NAME: display_name, **document.get("labels", {})}}
