"""Warns when a write leaves a mesh with mTLS but without a MeshTrafficPermission.

Then the proxies deny all requests between them with status 403, as in Kuma. Whoever enables mTLS seldom expects that,
so the response says it before the write (`plan`) and after it (`apply`), with a document that allows all traffic.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from mesh.analysis.analyzers import permissions, protocols
from mesh.analysis.diagnostic import CODES
from mesh.proxies.coverage import has_issuing_identity, has_mesh_ca
from mesh.resource import Resource, ResourceKey
from mesh.view import View

if TYPE_CHECKING:
    from cp.write.operations import Result

PERMISSION = "MeshTrafficPermission"
_OWN_DOMAIN = "; if a MeshIdentity sets spiffeID.trustDomain, use that as the prefix"


def denial_warning(result: Result, after: View, warned: set[str]) -> Iterator[str]:
    """Warn at the first result that enables mTLS or deletes the last permission. warned: meshes; it is added to."""
    kind, mesh = result.key.kind, result.key.mesh or result.key.name
    may_deny = result.resource is not None if kind in ("Mesh", "MeshIdentity") else kind == PERMISSION
    if may_deny and mesh not in warned and denies_everything(mesh, after):
        warned.add(mesh)
        yield format_warning(mesh) + (_OWN_DOMAIN if has_issuing_identity(after, mesh) else "")


def mismatch_warnings(results: Sequence[Result], after: View) -> dict[ResourceKey, list[str]]:
    """Return a warning for each policy that certificates cannot enforce as it is written: at the policy if
    it was written, otherwise at the first Mesh or MeshIdentity."""
    keys = [each.key for each in results if each.key.kind in permissions.KINDS]
    warnings: dict[ResourceKey, list[str]] = {}
    for mesh in {key.mesh or key.name for key in keys}:
        issuers = (
            key for key in keys if key.kind in ("Mesh", "MeshIdentity") and mesh == (key.mesh or key.name)
        )
        issuer, written = next(issuers, None), set(keys)
        own = None if issuer else [each for key in keys if key.mesh == mesh and (each := after.get(*key))]
        for policy, code, message in permissions.mismatches(after, mesh, own):
            cause = policy.key if policy.key in written else issuer
            if cause is not None:
                warnings.setdefault(cause, []).append(_sentence(policy, code, message))
    return warnings


def misfit_warnings(results: Sequence[Result], after: View) -> dict[ResourceKey, list[str]]:
    """Return a warning for each written setting that does not fit the traffic that its policy selects."""
    keys = (each.key for each in results if each.key.kind in protocols.KINDS)
    warnings: dict[ResourceKey, list[str]] = {}
    for misfit in protocols.misfits(after, (policy for key in keys if (policy := after.get(*key)))):
        warnings.setdefault(misfit.policy.key, []).append(_sentence(*misfit))
    return warnings


def _sentence(policy: Resource, code: str, message: str) -> str:
    return f'{policy.kind} "{policy.display_name}" {message}; {CODES[code][1]}'


def format_warning(mesh: str) -> str:
    """Return the consequence and the remedy, for the author of the write."""
    return (
        f"mTLS is enabled in mesh {mesh!r}, and it has no {PERMISSION}: its proxies deny all requests with status 403. "
        f"To allow all traffic within the mesh, apply {allow_all(mesh)}"
    )


def allow_all(mesh: str) -> str:
    """Return a document that allows all traffic within a mesh, as one line of YAML.

    Without a slash after the name, which kumactl refuses.
    """
    rule = f'{{default: {{allow: [{{spiffeID: {{type: Prefix, value: "spiffe://{mesh}"}}}}]}}}}'
    return f"{{type: {PERMISSION}, mesh: {mesh}, name: allow-all, spec: {{rules: [{rule}]}}}}"


def denies_everything(mesh: str, view: View) -> bool:
    """Return whether the mesh has mTLS, and nothing that allows traffic."""
    return (has_mesh_ca(view, mesh) or has_issuing_identity(view, mesh)) and not view.list(PERMISSION, mesh)
