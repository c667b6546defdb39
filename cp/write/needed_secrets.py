"""The secrets that a write can disclose or use, and that its author must therefore be allowed to read (ADR 61).

The keys, files and environment of the proxies of a mesh count as its Secrets. What belongs to the
replicas counts as a GlobalSecret. The functions are the hooks of the phase AUTHORIZE (cp/write/hooks.py).
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

import msgspec

from cp.auth.roles import Edit
from cp.runtime.settings.data_source_files import named_files
from cp.runtime.settings.schema import Config
from mesh.kinds.security.meshidentity import sources_on_replicas
from mesh.policy.command_operators import restricted_in_spec
from mesh.proxies.local_addresses import is_local
from mesh.redaction import secret_references
from mesh.resource import Resource, ResourceKey

_OF_REPLICAS = ResourceKey("GlobalSecret", "", "")


class Needed(NamedTuple):
    """key: of a secret; without a name, all of its kind and mesh. reason: for the refusal."""

    key: ResourceKey
    reason: str


def of_patch(edit: Edit, config: Config) -> Iterator[Needed]:
    """Return what is needed to create, change or delete a MeshProxyPatch."""
    if (patch := edit.after or edit.before) is not None:
        yield Needed(_secret(patch), "a MeshProxyPatch can read the keys and files of proxies")


def of_opa(edit: Edit, config: Config) -> Iterator[Needed]:
    """Return what is needed to create or change a MeshOPA."""
    if edit.after is not None:
        yield Needed(_secret(edit.after), "Rego and agentConfig can read the keys and files of proxies")


def of_any_spec(edit: Edit, config: Config) -> Iterator[Needed]:
    """Return the Secrets that a resource refers to, and all of its mesh if it makes proxies read from their hosts."""
    if edit.after is None:
        return
    for field, name in secret_references(edit.after):
        yield Needed(_secret(edit.after, name), f'{field} refers to the Secret "{name}"')
    encoded = msgspec.json.encode(edit.after.spec)
    if b"%" not in encoded:
        return  # most specs need not be searched
    # One operator is enough, since all need the same right.
    for field, operator in islice(restricted_in_spec(msgspec.json.decode(encoded), "spec"), 1):
        reason = (
            f"{field}: {operator:.80} is not an allowed command operator, and others may read from the hosts of "
            "proxies; remove it, or write %% for a percent sign"
        )
        # The health checks of external services run on the ZoneEgress, which serves all meshes.
        yield Needed(_OF_REPLICAS if edit.after.kind == "MeshHealthCheck" else _secret(edit.after), reason)


def of_telemetry_backend(edit: Edit, config: Config) -> Iterator[Needed]:
    """Return what is needed to let proxies use their OTEL_* variables."""
    if edit.after is not None and (edit.after.spec.env is None or edit.after.spec.env.mode != "Disabled"):
        reason = "proxies would send the credentials in their OTEL_* variables there; set spec.env.mode to Disabled"
        yield Needed(_secret(edit.after), reason)


def of_identity(edit: Edit, config: Config) -> Iterator[Needed]:
    """Return what a MeshIdentity needs even if its sources are unchanged: the author chooses its trust domain."""
    if edit.after is not None:
        yield from map(_on_replicas, sources_on_replicas(edit.after))


def of_mesh(edit: Edit, config: Config) -> Iterator[Needed]:
    """Return what is needed to name a new file in a Mesh."""
    if edit.after is not None:
        known = set(named_files(edit.before).values()) if edit.before is not None else set()
        yield from (
            _on_replicas(field) for field, name in named_files(edit.after).items() if name not in known
        )


def of_external_service(edit: Edit, config: Config) -> Iterator[Needed]:
    """Return what is needed for an endpoint on the host of a ZoneEgress, which serves all meshes."""
    if edit.after is None:
        return
    port = config.bootstrap_server.params.admin_port
    for position, endpoint in enumerate(edit.after.spec.endpoints or ()):
        if is_local(endpoint.address):
            reason = (
                f"spec.endpoints[{position}].address is local to the host of the egress; "
                "use another address, or ask an administrator"
            )
            yield Needed(_OF_REPLICAS, reason)
        # Any name may resolve to loopback, and the admin interface can show the proxy's token.
        if endpoint.port == port:
            yield Needed(
                _OF_REPLICAS, f"port {port} may be the admin interface of an egress; use another port"
            )


def _secret(resource: Resource, name: str = "") -> ResourceKey:
    """A Secret of the mesh of a resource, which may be the Mesh itself."""
    return ResourceKey("Secret", resource.name if resource.kind == "Mesh" else resource.mesh, name)


def _on_replicas(field: str) -> Needed:
    """A file or variable of the replicas may hold the key of another mesh."""
    return Needed(_OF_REPLICAS, f"{field} refers to a file or variable of the replicas; use a Secret")
