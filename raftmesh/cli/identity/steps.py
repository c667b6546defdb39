"""The transaction of each step of a rollout (mesh/kinds/security/rollout.py). Pure.

A step is described by the resources that it needs, not by changes. So it can be written from any state, and to abort is
to exchange the old side and the new one.
"""

from __future__ import annotations

import base64
from collections.abc import Iterator
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from mesh.documents.codec import decode, to_document
from mesh.documents.ownership import SOURCE_KIND
from mesh.formats.go_templates import TemplateError
from mesh.kinds.security.meshidentity import MANAGER, origin_of
from mesh.kinds.security.rollout import RECORD, Issuer, Rollout, Step
from mesh.naming import kri_of
from mesh.proxies.identity import trust_domain
from mesh.resource import MANAGED_BY, Resource, ResourceKey
from mesh.view import View
from raftmesh.cli.errors import CommandError

Document = dict[str, Any]
Wanted = dict[ResourceKey, Document | None]
"""Resources in the order in which they are written; None: absent."""

_COMPUTED = ("creationTime", "modificationTime", "kri", "status")


class MeshState(NamedTuple):
    """What was read of a mesh. zone: of the control plane, "" on Global."""

    view: View
    mesh: str
    zone: str

    @property
    def on_global(self) -> bool:
        return not self.zone

    @property
    def resource(self) -> Resource:
        """The Mesh."""
        resource = self.view.get("Mesh", "", self.mesh)
        assert resource is not None
        return resource

    def all(self, kind: str) -> list[Resource]:
        """Return the resources of a kind in the mesh."""
        return list(self.view.list(kind, self.mesh))

    def zone_of(self, resource: Resource) -> str:
        """Return the zone of a proxy."""
        return self.zone or resource.zone

    def at(self, rollout: Rollout, step: Step) -> MeshState:
        """Return the state as a step would leave it, without what controllers add."""
        wanted = wanted_resources(self, replace(rollout, step=step))
        changes = [(key, decode(document) if document else None) for key, document in wanted.items()]
        return self._replace(view=self.view.with_changes(self.view.index, changes)[0])


def next_step(rollout: Rollout) -> Rollout | None:
    """Return the rollout at its next step; None after the last."""
    later = rollout.steps[rollout.steps.index(rollout.step) + 1 :]
    return replace(rollout, step=later[0]) if later else None


def abort_step(rollout: Rollout) -> Rollout:
    """Return the step that leads back to the old issuer. Raises CommandError once that is gone."""
    if rollout.has_dropped:
        raise CommandError("--abort: the old issuer is already dropped; run the command without it to finish")
    step: Step = "issue" if rollout.step == "issue" else "drop"
    return replace(rollout, old=rollout.new, new=rollout.old, step=step, aborted=True)


def wanted_resources(state: MeshState, rollout: Rollout | None) -> Wanted:
    """Return the resources of a step, with its record; for None, the end of the rollout."""
    if rollout is None:
        return dict([_secret(state, RECORD, None)])
    old, new = rollout.old, rollout.new
    issuing, idle = (old, new) if rollout.step in ("prepare", "trust") else (new, old)
    kept = Issuer() if rollout.has_dropped else idle
    wanted: Wanted = {}
    if old.backend != new.backend:
        wanted[state.resource.key] = _with_backend(state.resource, issuing.backend or kept.backend)
    for identity in issuing.identities:
        wanted |= _of_identity(state, identity, identity, is_announced=not rollout.has_dropped)
    for identity in idle.identities:
        unselecting = None if rollout.has_dropped else _without(identity, "selector")
        wanted |= _of_identity(state, identity, unselecting, is_announced=not rollout.has_dropped)
    secrets = {**dict.fromkeys(idle.secrets), **kept.secrets, **issuing.secrets}
    secrets[RECORD] = base64.b64encode(msgspec.json.encode(rollout)).decode()
    return wanted | dict(_secret(state, name, data) for name, data in secrets.items())


def operations(state: MeshState, resources: Wanted) -> list[Document]:
    """The operations of `POST /transactions` for those that differ, on condition of the versions that were read."""
    result: list[Document] = []
    for key, document in resources.items():
        stored = state.view.get(*key)
        guard = (
            {"ifVersion": 0} if stored is None else {"ifVersion": stored.version} if stored.version else {}
        )
        if document is None and stored is not None:
            result.append({"op": "delete", "type": key.kind, "mesh": key.mesh, "name": key.name, **guard})
        elif document is not None and (stored is None or stored.spec != decode(document).spec):
            result.append({"op": "put", "resource": document, **guard})
    return result


def undone(state: MeshState, rollout: Rollout) -> list[str]:
    """The resources that are not as a written step needs them: somebody applied older ones, or a zone has joined."""
    needed = wanted_resources(state, rollout).items()
    checked = {key: each for key, each in needed if key.kind != "MeshTrust" or rollout.step != "prepare"}
    documents = (each.get("resource", each) for each in operations(state, checked))
    return [f'{each["type"]} "{each["name"]}"' for each in documents]


def document_of(resource: Resource) -> Document:
    """Return a stored resource as a user would write it, in plain JSON values."""
    document = msgspec.json.decode(msgspec.json.encode(to_document(resource)))
    return {field: value for field, value in document.items() if field not in _COMPUTED}


def announcer_name(identity: str) -> str:
    """Return the name of the MeshIdentity without provider that makes clients accept the IDs of another one."""
    return f"{identity}-announced"


def zone_trusts(state: MeshState, identity: Resource) -> Iterator[Resource]:
    """Yield the MeshTrusts that zones wrote for an identity. A zone only speaks for its own trust domain."""
    for trust in state.all("MeshTrust"):
        try:
            domain = trust_domain(identity, state.zone_of(trust))
        except TemplateError:
            continue
        if origin_of(trust) == kri_of(identity) and trust.spec.trust_domain == domain:
            yield trust


def shared_trusts(state: MeshState, identity: Resource) -> Wanted:
    """Global's copies of those, which all zones get."""
    wanted: Wanted = {}
    for trust in zone_trusts(state, identity) if state.on_global else ():
        key = ResourceKey("MeshTrust", state.mesh, f"{identity.name}-of-{trust.zone}")
        spec = {field: document_of(trust)["spec"][field] for field in ("trustDomain", "caBundles")}
        wanted[key] = _head(key) | {"labels": {MANAGED_BY: MANAGER}, "spec": spec}
    return wanted


def _of_identity(
    state: MeshState, identity: Document, written: Document | None, *, is_announced: bool
) -> Wanted:
    """An identity as it is written, its announcer, and Global's copies of its MeshTrusts."""
    key = ResourceKey("MeshIdentity", state.mesh, identity["name"])
    stored, announcer = state.view.get(*key), key._replace(name=announcer_name(key.name))
    wanted: Wanted = {key: written, announcer: None}
    if is_announced:
        wanted[announcer] = _without(identity, "provider") | _head(announcer)
        if SOURCE_KIND in identity.get(
            "labels", ()
        ):  # the announcer of a copy from Kubernetes belongs to the log
            wanted[announcer] = {**_head(announcer), "spec": _without(identity, "provider")["spec"]}
    if written is not None:
        return wanted | (shared_trusts(state, stored) if stored is not None else {})
    copies = (each for each in state.all("MeshTrust") if each.labels.get(MANAGED_BY) == MANAGER)
    return wanted | {
        each.key: None for each in copies if state.on_global and each.name.startswith(f"{key.name}-of-")
    }


def _without(identity: Document, field: str) -> Document:
    return identity | {"spec": {name: value for name, value in identity["spec"].items() if name != field}}


def _with_backend(mesh: Resource, backend: Document | None) -> Document:
    """The Mesh with this backend enabled. Without one, the former stays listed, for the way back."""
    document = document_of(mesh)
    enabled = (
        {"enabledBackend": backend["name"], "backends": [backend]} if backend else {"enabledBackend": ""}
    )
    return document | {"mtls": document.get("mtls", {}) | enabled}


def _secret(state: MeshState, name: str, data: str | None) -> tuple[ResourceKey, Document | None]:
    key = ResourceKey("Secret", state.mesh, name)
    return key, None if data is None else _head(key) | {"data": data}


def _head(key: ResourceKey) -> Document:
    return {"type": key.kind, "mesh": key.mesh, "name": key.name}
