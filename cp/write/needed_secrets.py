"""The secrets that a write can disclose or use, and that its author must therefore be allowed to read (ADR 61).

The keys, files and environment of the proxies of a mesh count as its Secrets. What belongs to the
replicas counts as a GlobalSecret.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from cp.auth.roles import Edit
from cp.runtime.settings.data_source_files import named_files
from mesh.formats.log_formats import READS_HOST
from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.meshproxypatch import KIND as MESH_PROXY_PATCH
from mesh.kinds.security.meshidentity import sources_on_replicas
from mesh.kinds.services.meshexternalservice import MESH_EXTERNAL_SERVICE
from mesh.kinds.services.others import MESH_OPEN_TELEMETRY_BACKEND
from mesh.redaction import secret_references
from mesh.resource import Resource, ResourceKey

_OF_REPLICAS = ResourceKey("GlobalSecret", "", "")


class Needed(NamedTuple):
    """key: of a secret; without a name, all of its kind and mesh. reason: for the refusal."""

    key: ResourceKey
    reason: str


def needed_secrets(edit: Edit, admin_port: int) -> Iterator[Needed]:
    """The secrets that the author of a creation, change or deletion must be allowed to read.

    admin_port: the usual port of Envoy's admin interface, whose configuration dump can contain the proxy's token.
    """
    resource = edit.after or edit.before
    assert resource is not None
    mesh = resource.name if MESH.owns(resource) else resource.mesh
    of_mesh = ResourceKey("Secret", mesh, "")
    if MESH_PROXY_PATCH.owns(resource):
        yield Needed(of_mesh, "a MeshProxyPatch can read the keys and files of proxies")
    if edit.after is None:
        return
    for field, name in secret_references(resource):
        yield Needed(ResourceKey("Secret", mesh, name), f'{field} refers to the Secret "{name}"')
    yield from (Needed(of_mesh, reason) for reason in _reads_hosts(resource))
    for field in _on_replicas(edit.before, resource):
        yield Needed(_OF_REPLICAS, f"{field} refers to a file or variable of the replicas; use a Secret")
    if MESH_EXTERNAL_SERVICE.owns(resource) and any(
        each.port == admin_port for each in resource.spec.endpoints or ()
    ):
        # Whatever the address, which may be a name for loopback. A ZoneEgress serves all meshes.
        yield Needed(
            _OF_REPLICAS, f"port {admin_port} may be the admin interface of an egress; use another port"
        )


def _reads_hosts(resource: Resource) -> Iterator[str]:
    """How a resource makes proxies send something of their hosts to a server that it names."""
    spec = resource.spec
    if found := READS_HOST.search(msgspec.json.encode(spec).decode()):
        yield f"{found[0]}…)% reads from the hosts of proxies; remove it"
    if MESH_OPEN_TELEMETRY_BACKEND.owns(resource) and (spec.env is None or spec.env.mode != "Disabled"):
        yield "proxies would send the credentials in their OTEL_* variables there; set spec.env.mode to Disabled"


def _on_replicas(before: Resource | None, after: Resource) -> Iterator[str]:
    """The fields that name a file or variable of the replicas, which may hold the key of another mesh."""
    if (
        after.kind == "MeshIdentity"
    ):  # even if unchanged: the author chooses the trust domain for which it signs
        yield from sources_on_replicas(after)
    if after.kind == "Mesh":
        known = set(named_files(before).values()) if before is not None else set()
        yield from (field for field, name in named_files(after).items() if name not in known)
