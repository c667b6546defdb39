"""Denials and TLS modes that do not have the effect that their text suggests (docs/adr/0064)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from mesh.proxies.coverage import has_issuing_identity, has_mesh_ca
from mesh.reader import Reader
from mesh.resource import Resource

PERMISSION = "MeshTrafficPermission"
KINDS = frozenset({PERMISSION, "MeshTLS", "MeshIdentity", "Mesh"})
"""The kinds on which the findings of this module depend."""


class Mismatch(NamedTuple):
    """code: of troubles.CODES. message: a predicate of the policy."""

    policy: Resource
    code: str
    message: str


def mismatches(reader: Reader, mesh: str) -> Iterator[Mismatch]:
    """The policies of a mesh that its certificates cannot enforce as they are written."""
    has_ca = has_mesh_ca(reader, mesh)
    has_ids = has_issuing_identity(reader, mesh)
    for policy in (*reader.list(PERMISSION, mesh), *reader.list("MeshTLS", mesh)):
        if policy.labels.get("kuma.io/effect") == "shadow":
            continue
        if not has_ca and not has_ids and _restricts(policy):
            yield Mismatch(policy, "policy-without-mtls", "has no effect, because its mesh has no mTLS")
        elif has_ids and policy.kind == PERMISSION:
            yield from _with_identities(policy)


def _restricts(policy: Resource) -> bool:
    spec = policy.spec
    if policy.kind == "MeshTLS":
        return any(each.default.mode == "Strict" for each in (*spec.rules, *spec.from_))
    return any(each.default.action == "Deny" for each in spec.from_) or any(
        rule.default.deny for rule in spec.rules
    )


def _with_identities(policy: Resource) -> Iterator[Mismatch]:
    spec = policy.spec
    actions = {each.default.action for each in spec.from_ if each.target_ref.kind != "Mesh"}
    if actions:
        effect = "it denies all of them" if "Deny" in actions else "it allows none of them"
        message = f"selects clients by tags, which the certificates of a MeshIdentity do not have: {effect}"
        yield Mismatch(policy, "permission-by-tags", message)
    denied = [
        each.spiffe_id.value for rule in spec.rules for each in rule.default.deny or () if each.spiffe_id
    ]
    old = [each for each in denied if each.startswith(f"spiffe://{policy.mesh}/")]
    if old and old == denied:
        message = (
            f"denies {old[0]}, an ID of Mesh.mtls: a client with a MeshIdentity is only denied while this zone "
            "knows its Dataplane or its MeshService"
        )
        yield Mismatch(policy, "denial-of-old-id", message)
