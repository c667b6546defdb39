"""Find the secrets that a write can disclose or use, and that its author must therefore be allowed to read.

They follow from the declared effects of the written fields (mesh/confinement). Access to the keys, files or environment
of a mesh's proxies counts as reading its Secrets. Access to those of the replicas or of a ZoneEgress counts as reading
GlobalSecrets.
"""

from collections.abc import Iterator
from typing import NamedTuple

from cp.auth.roles import Edit
from cp.runtime.settings.schema import Config
from mesh.confinement import effects
from mesh.confinement.conditions import Context
from mesh.confinement.declarations import effect_of_kind
from mesh.confinement.uses import Use, uses_of
from mesh.documents.json_form import plain
from mesh.kinds.security.revoked_certificates import list_of_global
from mesh.kinds.security.revoked_instances import revocation_list_name
from mesh.redaction import secret_references
from mesh.resource import ResourceKey, differs
from mesh.signing_secrets import TOKEN_KEY


class Needed(NamedTuple):
    """A secret that the author of a write must be allowed to read.

    Attributes:
        key: The secret's key. With an empty name, it stands for all secrets of its kind and mesh.
        reason: The explanation that is added to the error if the author lacks this right.
    """

    key: ResourceKey
    reason: str


def needed_secrets(edit: Edit, config: Config, *, is_strict: bool = False) -> Iterator[Needed]:
    """Yield the secrets that an API user's write can disclose or use.

    Args:
        is_strict: Whether the strict security profile applies, in which only `access.trustedDomains` are trusted.
    """
    resource = edit.after or edit.before
    assert resource is not None
    mesh = resource.name if resource.kind == "Mesh" else resource.mesh
    if edit.after is not None:
        for field, name in secret_references(resource):
            yield Needed(ResourceKey("Secret", mesh, name), f'{field} refers to the Secret "{name}"')
    if _changes_revocation_list(edit):
        reason = (
            "only an administrator may edit a revocation list; use `raftmesh revoke` or `raftmesh readmit`"
        )
        yield Needed(ResourceKey("GlobalSecret", "", ""), reason)
    if resource.kind == "Secret" and any(
        name.startswith(TOKEN_KEY) for name in (resource.name, resource.display_name)
    ):
        reason = "a signing key can issue tokens without any limit; ask an administrator"
        yield Needed(ResourceKey("Secret", "", ""), reason)
    context = Context(
        reaches_egress=True,
        admin_port=config.bootstrap_server.params.admin_port,
        trusted_domains=config.access.trusted_domains if is_strict else ("*",),
    )
    for use in _uses_of_edit(edit, context):
        if kind := use.effect.secret_kind:
            yield Needed(ResourceKey(kind, mesh if kind == "Secret" else "", ""), use.reason)


def _changes_revocation_list(edit: Edit) -> bool:
    """Return whether a write could take back a revocation. Labels count, because they decide what zones receive."""
    if not differs(*edit):
        return False
    secrets = (resource for resource in edit if resource is not None and resource.kind == "Secret")
    return any(
        name in (secret.name, secret.display_name)
        for secret in secrets
        for name in (revocation_list_name(secret.mesh), list_of_global(secret.mesh).name)
    )


def _uses_of_edit(edit: Edit, context: Context) -> Iterator[Use]:
    """Yield the sensitive effects of an edit, except for those that only count when new and are already stored."""
    before, after = edit
    if after is None:
        # A patch may protect what another patch exposes, so deleting it has the same effect.
        if before is not None and effect_of_kind(before.kind) is effects.KEYS:
            yield Use(f"a {before.kind}", effects.KEYS)
        return
    stored_details = None
    for use in uses_of(after.kind, plain(after.spec), context):
        if before is not None and use.condition is not None and use.condition.only_if_new:
            if stored_details is None:
                stored_details = {old.detail for old in uses_of(before.kind, plain(before.spec), context)}
            if use.detail in stored_details:
                continue
        yield use
