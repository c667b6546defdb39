"""Whether policies and the MeshOpenTelemetryBackends that they refer to find each other.

Kuma writes this into the status of both. Here it is computed when they are read, so that a new policy does not change
again after its author wrote it.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from mesh.kinds.common import Condition
from mesh.kinds.policy_checks import defaults_of
from mesh.kinds.policy_structs import OtelCondition, PolicyStatus
from mesh.kinds.services.others import MeshOpenTelemetryBackendStatus
from mesh.reader import Reader
from mesh.registry import policies_with
from mesh.resource import Resource

BACKEND = "MeshOpenTelemetryBackend"
POLICIES = policies_with(lambda kind: kind.has_otel_backends)
KINDS = frozenset({BACKEND, *POLICIES})
"""The kinds whose status is computed."""

Labels = frozenset[tuple[str, str]]


def with_status(resource: Resource, reader: Reader) -> Resource:
    """Return a resource with its computed status; other kinds are returned unchanged."""
    if resource.kind == BACKEND:
        return replace(resource, status=MeshOpenTelemetryBackendStatus((_referenced(resource, reader),)))
    if resource.kind in POLICIES:
        return replace(resource, status=PolicyStatus((_resolved(resource, reader),)))
    return resource


def _referenced(backend: Resource, reader: Reader) -> Condition:
    own = frozenset(backend.labels.items())
    policies = (policy for kind in POLICIES for policy in reader.list(kind, backend.mesh))
    count = sum(labels <= own for policy in policies for labels in references(policy))
    if count:
        message = f"Referenced by {count} policy backend(s)"
        return Condition("ReferencedByPolicies", "True", "Referenced", message)
    message = "Not referenced by any observability policy"
    return Condition("ReferencedByPolicies", "False", "NotReferenced", message)


def _resolved(policy: Resource, reader: Reader) -> OtelCondition:
    wanted = set(references(policy))
    there = [frozenset(each.labels.items()) for each in reader.list(BACKEND, policy.mesh)] if wanted else []
    missing = sorted(_text(labels) for labels in wanted if not any(labels <= each for each in there))
    if missing:
        message = f"Unresolved MeshOpenTelemetryBackend references: {', '.join(missing)}"
        return OtelCondition("BackendRefsResolved", "False", "UnresolvedBackendRefs", message)
    message = "No MeshOpenTelemetryBackend references configured"
    if wanted:
        message = "All MeshOpenTelemetryBackend references are resolved"
    return OtelCondition("BackendRefsResolved", "True", "AllBackendRefsResolved", message)


def _text(labels: Labels) -> str:
    return "labels:" + ",".join(f"{name}={value}" for name, value in sorted(labels))


def references(policy: Resource) -> Iterator[Labels]:
    """Yield the labels by which a policy refers to backends, one set for each reference."""
    for config in defaults_of(policy.spec):
        for backend in getattr(config, "backends", None) or ():
            ref = backend.open_telemetry.backend_ref if backend.open_telemetry is not None else None
            if ref is not None and ref.labels:
                yield frozenset(ref.labels.items())
