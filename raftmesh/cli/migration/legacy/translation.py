"""Translates all legacy resources of a source, mesh by mesh."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from mesh.kinds.removed import REMOVED
from raftmesh.cli.migration.legacy import external, gateway_routes, inbound, routes, settings
from raftmesh.cli.migration.legacy.mesh import Difference, Document, OldMesh

_STEPS = (
    external.translate_external_services,
    routes.translate_routes,
    gateway_routes.translate_gateway_routes,
    settings.translate_outbound,
    settings.translate_traces,
    settings.translate_templates,
    inbound.translate_permissions,
    inbound.translate_rate_limits,
    inbound.translate_faults,
    external.report_virtual_outbounds,
)


class Translation(NamedTuple):
    """documents: what raftmesh needs, all of it valid. counts: the legacy resources of each kind that are in it."""

    documents: list[Document]
    counts: Counter[str]
    differences: list[Difference]


def translate(documents: Sequence[Document], legacy: Sequence[Document]) -> Translation:
    """Return the documents of a source with what replaces its legacy resources, as Kuma's API lists both."""
    by_mesh: dict[str, list[Document]] = defaultdict(list)
    for document in (*documents, *legacy):
        by_mesh[document.get("mesh", "")].append(document)
    meshes = {each["name"]: each for each in documents if each["type"] == "Mesh"}
    result = Translation([], Counter(), [])
    for name in sorted({each["mesh"] for each in legacy}):
        mesh = OldMesh(meshes.get(name, {"type": "Mesh", "name": name}), (*by_mesh[name], *by_mesh[""]))
        for step in _STEPS:
            step(mesh)
        newer = [each for each in by_mesh.pop(name) if each["type"] not in REMOVED]
        result.documents.extend([external.with_new_references(mesh, each) for each in newer])
        result.documents.extend(mesh.translations)
        result.counts.update(
            each["type"]
            for each in legacy
            if each["mesh"] == name and (each["type"], each["name"]) in mesh.sources
        )
        result.differences.extend(mesh.differences)
    result.documents[:0] = [each for others in by_mesh.values() for each in others]
    return result
