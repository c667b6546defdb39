"""The part of a step that Kubernetes owns (ADR 107). The operator applies it there before the rest is written."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from mesh.documents.codec import decode
from mesh.documents.kubernetes import to_kubernetes
from mesh.documents.ownership import MIRROR, SOURCE_KIND, is_from_kubernetes, source_namespace, without_source
from mesh.kinds.security.rollout import Rollout
from mesh.redaction import redact_resource
from mesh.resource import ORIGIN, Resource, ResourceKey
from raftmesh.cli.errors import CommandError
from raftmesh.cli.identity.steps import MeshState, Wanted, next_step, operations, wanted_resources
from raftmesh.cli.output import render


def is_owned(state: MeshState, resource: Resource | None) -> bool:
    """Return whether a resource is a copy from the cluster of this control plane."""
    return resource is not None and is_from_kubernetes(resource, "global" if state.on_global else "zone")


def awaited(state: MeshState, wanted: Wanted) -> Wanted:
    """Return the resources that must be changed in Kubernetes, in their order, with the successors of copies."""

    def is_there(key: ResourceKey) -> bool:
        stored, document = state.view.get(*key), wanted[key] or {}
        return is_owned(state, stored) if stored else SOURCE_KIND in document.get("labels", ())

    return {key: each for key, each in wanted.items() if is_there(key) and operations(state, {key: each})}


def is_ahead(state: MeshState, rollout: Rollout) -> bool:
    """Return whether an operator has begun to apply the next step, for a command that has ended since."""
    later = next_step(rollout)
    differing = awaited(state, wanted_resources(state, rollout)).keys()
    return bool(later and differing) and differing.isdisjoint(awaited(state, wanted_resources(state, later)))


def instruction(state: MeshState, pending: Wanted) -> str:
    """Return what to do for the first of the awaited resources."""
    key, document = next(iter(pending.items()))
    resource = state.view.get(*key) if document is None else decode(document)
    assert resource is not None
    name = resource.name.removesuffix(f".{resource.namespace}")
    if document is None:
        return f"delete the {key.kind} {name} of the namespace {resource.namespace} in Kubernetes"
    shown = redact_resource(replace(resource, name=name, labels=without_source(resource.labels)))
    manifest = to_kubernetes(shown)
    if resource.namespace and not state.on_global:  # the system namespace of a zone with a Global requires it
        manifest["metadata"]["labels"][ORIGIN] = "zone"
    return "apply this in Kubernetes:\n---\n" + render(manifest, "yaml").rstrip()


def refuse_owned_secrets(state: MeshState, names: Iterable[str]) -> None:
    """Raise CommandError if Kubernetes owns one of these Secrets: a certificate and its key must change together."""
    stored = filter(None, (state.view.get("Secret", state.mesh, name) for name in names))
    if owned := [each for each in stored if is_owned(state, each)]:
        listed = " ".join(each.name for each in owned)
        raise CommandError(
            "the CA is in Secrets that Kubernetes owns; hand them over to the control plane, then run the command "
            f"again: kubectl label secret -n {source_namespace(owned[0])} {listed} {MIRROR}=true"
        )
