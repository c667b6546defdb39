"""Keeps CAs, signing keys, revocations and other secrets beyond the loss of all volumes.

The log stays their owner, so that commands can rotate and revoke. The leader mirrors each to a Kubernetes Secret in
Kuma's format. A log that begins, or begins anew after a recovery, first gets the secrets that it lacks: the mirrored
ones, and those that Kuma has left. Only then does the control plane create keys (cp/initial_resources.py).

All secrets are mirrored, because a signing key that came back without its revocation list would revive tokens.
"""

import base64
import hashlib
import logging
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

import msgspec

from cp.runtime.reconciliation.controller import Context, Controller
from cp.runtime.reconciliation.reconciler import Result, RetryLater, Writes
from kds.epochs import index_range
from kds.rules.held_changes import is_revocation_list, with_revocations
from kube.api.client import ApiFailure
from kube.api.objects import SECRET
from kube.replicas.pod import Pod
from mesh.documents.kubernetes import DEFAULT_MESH, SECRET_TYPES
from mesh.documents.ownership import MIRROR, is_from_kubernetes
from mesh.kinds.security.secrets import SecretSpec
from mesh.records import CLUSTER_ID, KEYS_RESTORED
from mesh.records.record import RECORD_KIND
from mesh.resource import MESH, ORIGIN, Resource, ResourceKey
from mesh.transactions import put_of
from mesh.view import Changes, View
from raftmesh_base.json_types import Json

log = logging.getLogger(__name__)

# The annotation with the name and the labels in the log, which Kubernetes may not allow.
IDENTITY = "raftmesh.io/resource"
TYPES = {**SECRET_TYPES, RECORD_KIND: "raftmesh.io/record"}
RESYNC_S = 60.0
RESTORED_BYTES_MAX = 256 << 10  # in one transaction
_KINDS = {secret_type: kind for kind, secret_type in TYPES.items()}
_NAME = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")


class _Identity(msgspec.Struct):
    name: str
    mesh: str = ""
    labels: dict[str, str] = {}


def resource_of(secret: Json) -> Resource | None:
    """Decode the mesh secret or cluster ID that a Kubernetes Secret holds; None if it cannot be read."""
    meta, kind = secret["metadata"], _KINDS[secret["type"]]
    labels, value = meta.get("labels") or {}, (secret.get("data") or {}).get("value", "")
    try:
        if MIRROR in labels and not _is_handed_over(secret):
            identity = msgspec.json.decode(meta["annotations"][IDENTITY], type=_Identity)
        else:
            mesh = labels.get(MESH, DEFAULT_MESH) if kind == "Secret" else ""
            identity = _Identity(meta["name"], mesh, labels)
        is_record = kind == RECORD_KIND
        spec = CLUSTER_ID.resource(base64.b64decode(value).decode()).spec if is_record else SecretSpec(value)
    except ValueError:
        return None
    resource = Resource(kind, identity.mesh, identity.name, identity.labels, spec)
    return resource if _is_kept(resource.key) else None


def _is_handed_over(mirror: Json) -> bool:
    """Return whether an operator has relabelled a Kubernetes Secret as a backup, passing it to the control plane.

    This is true until the leader first rewrites the Secret, which adds the annotation `raftmesh.io/resource`.
    """
    return IDENTITY not in (mirror["metadata"].get("annotations") or {})


def mirror_of(resource: Resource, namespace: str, name: str) -> Json:
    """Return the manifest of the Kubernetes Secret that backs up a mesh secret or the cluster ID."""
    identity = _Identity(resource.name, resource.mesh, dict(sorted(resource.labels.items())))
    mesh = {MESH: resource.mesh} if 0 < len(resource.mesh) <= 63 else {}
    is_record = resource.kind == RECORD_KIND
    value = resource.spec.config.encode() if is_record else resource.spec.value()
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {
            "name": name,
            "namespace": namespace,
            "labels": {MIRROR: "true", **mesh},
            "annotations": {IDENTITY: msgspec.json.encode(identity).decode()},
        },
        "type": TYPES[resource.kind],
        "data": {"value": base64.b64encode(value).decode()},
    }


def names_for(key: ResourceKey) -> list[str]:
    """Return candidate names for a resource's backup Secret: its own name if Kubernetes allows it, then a hash."""
    unique = "raftmesh-" + hashlib.sha256("/".join(key).encode()).hexdigest()[:20]
    return [key.name, unique] if _NAME.fullmatch(key.name) and len(key.name) <= 253 else [unique]


def _is_kept(key: ResourceKey) -> bool:
    """Return whether a resource is of a type that is backed up in Kubernetes Secrets: a secret, or the cluster ID.

    Zones recognize their global control plane by that ID.
    """
    return key.kind in TYPES and (key.kind != RECORD_KIND or CLUSTER_ID.matches(key))


@dataclass
class Keys:
    """The key backup controller's cache of Kubernetes Secrets, by the key of the mesh resource that each holds.

    Attributes:
        others: The resources in Secrets that are not mirrors.
    """

    context: Context
    mirrors: dict[ResourceKey, Json] = field(default_factory=dict)
    others: dict[ResourceKey, Resource] = field(default_factory=dict)
    is_listed: bool = False

    def is_own(self, resource: Resource) -> bool:
        """Return whether a resource was created in this control plane, not synced from Kubernetes or another one."""
        mode = self.context.config.mode
        return resource.labels.get(ORIGIN, mode) == mode and not is_from_kubernetes(resource, mode)


def follow(keys: Keys, view: View, changes: Changes) -> Iterable[None]:
    """Schedule a backup to Kubernetes Secrets if a mesh secret or the cluster ID has changed in the Raft store."""
    return (None,) if any(map(_is_kept, changes.keys)) else ()


def resync(keys: Keys, view: View) -> Iterable[None]:
    """Schedule a reconciliation that lists the Kubernetes Secrets again."""
    keys.is_listed = False
    return (None,)


async def reconcile(keys: Keys, key: None, view: View, now: float) -> Result:
    """Back up the Raft store's secrets to Kubernetes Secrets; first restore missing ones if it is new or recovered."""
    pod = keys.context.services.get(Pod)
    try:
        if not keys.is_listed:
            await _list(keys, pod)
        if KEYS_RESTORED.stored(view, index_range(view)) is None:
            return _restoration(keys, view)
        await _mirror(keys, pod, view)
    except ApiFailure as failure:
        keys.is_listed = False
        raise RetryLater(f"keys are not kept in Kubernetes Secrets: {failure}") from failure
    return None


async def _list(keys: Keys, pod: Pod) -> None:
    keys.mirrors, keys.others = {}, {}
    for secret_type in TYPES.values():
        for secret in await pod.api.list(SECRET, pod.namespace, fields=f"type={secret_type}"):
            if (resource := resource_of(secret)) is None:
                log.warning("Secret %s cannot be read, and is ignored", secret["metadata"]["name"])
            elif MIRROR in (secret["metadata"].get("labels") or {}):
                keys.mirrors[resource.key] = secret
            elif keys.is_own(resource):
                keys.others[resource.key] = resource
    keys.is_listed = True


def _restoration(keys: Keys, view: View) -> Writes:
    """Return the next batch of Raft writes that restore missing secrets from their backups in Kubernetes Secrets.

    The last batch also marks the restoration as complete.
    """
    kept = keys.others | {secret.key: secret for secret in map(resource_of, keys.mirrors.values()) if secret}
    absent = list(lost_secrets(view, kept))
    resources = list(_first_batch(absent))
    if len(resources) == len(absent):
        resources.append(KEYS_RESTORED.resource(True, index_range(view)))
    return Writes.of(
        view,
        {resource.key: resource for resource in resources},
        "keys were restored from Kubernetes Secrets",
        is_progress=True,
        on_applied=keys.context.enqueue,
    )


def lost_secrets(view: View, kept: Mapping[ResourceKey, Resource]) -> Iterator[Resource]:
    """Yield the backed-up secrets that are missing from the Raft store, and revocation lists merged with backups."""
    for key, secret in sorted(kept.items()):
        stored = view.get(*key)
        if stored is None:
            yield secret
        elif is_revocation_list(stored):
            # The mirrors bring back the signing keys, so a backup's older list would let revoked users in again.
            merged = with_revocations(stored, secret)
            if merged is not stored:
                yield replace(stored, spec=merged.spec)


def _first_batch(resources: Iterable[Resource]) -> Iterator[Resource]:
    size = 0
    for resource in resources:
        yield resource
        if (size := size + len(put_of(resource).value)) > RESTORED_BYTES_MAX:
            return


async def _mirror(keys: Keys, pod: Pod, view: View) -> None:
    records = filter(None, [CLUSTER_ID.stored(view)])
    secrets = (secret for kind in ("Secret", "GlobalSecret") for secret in view.list(kind))
    wanted: Mapping[ResourceKey, Resource] = {
        stored.key: stored
        for stored in (*records, *secrets)
        if keys.is_own(stored)
        and (stored.key not in keys.others or keys.others[stored.key].spec != stored.spec)
    }
    for key, resource in wanted.items():
        if (present := keys.mirrors.get(key)) is None:
            keys.mirrors[key] = await _create(pod, resource)
            continue
        mirror = mirror_of(resource, pod.namespace, present["metadata"]["name"])
        if resource_of(mirror) != resource_of(present):
            mirror["metadata"]["resourceVersion"] = present["metadata"]["resourceVersion"]
            keys.mirrors[key] = await pod.api.replace(SECRET, mirror)
    for key in keys.mirrors.keys() - wanted.keys():
        if _is_handed_over(keys.mirrors[key]) and view.get(*key) is not None:
            continue  # the log has yet to become its owner
        name = keys.mirrors[key]["metadata"]["name"]
        # Without its label, it is the operator's now.
        found = await pod.api.get(SECRET, pod.namespace, name)
        if found is not None and MIRROR in (found["metadata"].get("labels") or {}):
            await pod.api.delete(SECRET, pod.namespace, name)
        del keys.mirrors[key]


async def _create(pod: Pod, resource: Resource) -> Json:
    *preferred, last = names_for(resource.key)
    for name in preferred:
        found = await pod.api.get(SECRET, pod.namespace, name)
        if found is None:
            last = name
        elif found.get("type") in _KINDS and resource_of(found) == resource_of(mirror_of(resource, "", name)):
            return found  # created by an earlier leader, or by a request whose response was lost
    return await pod.api.create(SECRET, mirror_of(resource, pod.namespace, last))


CONTROLLER = Controller(
    name="kubernetes-keys",
    state=Keys,
    follow=follow,
    resync=resync,
    resync_s=RESYNC_S,
    reconcile=reconcile,
    needs_current_view=True,
)
