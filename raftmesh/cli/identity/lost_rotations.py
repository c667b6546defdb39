"""Let a restored Global catch up with the rotations of MeshIdentities that its backup lacks (ADR 239).

Zones delete the key of a retired CA, so they cannot return to it. Global therefore adopts the MeshIdentity that they
use, which changes nothing for any proxy. This module does no I/O.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from mesh.documents.codec import decode
from mesh.kinds.security.meshidentity import MANAGER, bundled_of, generated_names
from mesh.naming import kri_of
from mesh.resource import MANAGED_BY, ORIGIN, ZONE
from raftmesh.api.confirmations import HeldChange
from raftmesh.api.transactions import Delete, Put
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import label_of

Document = dict[str, Any]


class LostRotation(NamedTuple):
    """A rotation that the zones have made and Global has forgotten.

    Attributes:
        retired: The name of the MeshIdentity in the backup.
        current: The name of its successor.
        operations: The transaction that repeats the result of the rotation on Global.
    """

    mesh: str
    retired: str
    current: str
    operations: Sequence[Put | Delete]


def lost_rotations(
    identities: Sequence[Document], trusts: Sequence[Document], held: Sequence[HeldChange]
) -> Iterator[LostRotation]:
    """Yield the lost rotations of one mesh.

    Args:
        identities: The mesh's MeshIdentities on Global.
        trusts: Its MeshTrusts, including those in which the zones have published their CAs.
        held: The changes that the zones hold.

    Raises:
        CommandError: Zones would get a CA that the others do not trust, and Global cannot prevent it.
    """
    of_global = [identity for identity in identities if label_of(identity, ORIGIN) != "zone"]
    known = {identity["name"] for identity in of_global}
    for identity in of_global:
        bundled = bundled_of(decode(identity))
        # The backup has the key of a provided CA.
        if bundled is None or bundled.ca is not None:
            continue
        published = _published_cas(identity, trusts)
        successors = sorted(published.keys() - known)
        if not successors:
            continue
        subject = f"mesh {identity['mesh']!r}: MeshIdentity {identity['name']!r} was rotated after the backup"
        if len(successors) > 1 or identity["name"] in published:
            raise CommandError(
                f"{subject}, but not all zones report the same successor; "
                "wait until all have connected, or use --force"
            )
        (current,) = successors
        if _may_be_provided(current, held):
            raise CommandError(
                f"{subject}, perhaps to a provided CA; "
                f"apply MeshIdentity {current!r} and its Secrets again, or use --force"
            )
        operations = list(_repeat(identity, current, published[current], trusts))
        yield LostRotation(identity["mesh"], identity["name"], current, operations)


def _published_cas(identity: Document, trusts: Sequence[Document]) -> dict[str, list[Document]]:
    """Return the zones' MeshTrusts for a MeshIdentity and its numbered successors, by the name of the identity."""
    stem = re.sub(r"-[0-9]+$", "", identity["name"])
    prefix = kri_of(decode(identity)).removesuffix(f"{identity['name']}_")
    pattern = re.compile(rf"{re.escape(prefix)}({re.escape(stem)}(-[0-9]+)?)_")
    published: dict[str, list[Document]] = {}
    for trust in trusts:
        origin = (trust.get("status") or {}).get("origin") or {}
        match = pattern.fullmatch(origin.get("kri", ""))
        if match and label_of(trust, ORIGIN) == "zone":
            published.setdefault(match[1], []).append(trust)
    return published


def _may_be_provided(identity: str, held: Sequence[HeldChange]) -> bool:
    """Return whether zones may have got the CA of an identity from Global, in which case they hold its deletion."""
    certificate, _ = generated_names(identity)
    secrets = [change for change in held if change.kind == "Secret"]
    return any(change.omitted or certificate in " ".join(change.diff) for change in secrets)


def _repeat(
    identity: Document, current: str, published: Sequence[Document], trusts: Sequence[Document]
) -> Iterator[Put | Delete]:
    mesh = identity["mesh"]
    bundled = identity["spec"]["provider"]["bundled"] | {"meshTrustCreation": "Enabled"}
    spec = identity["spec"] | {"provider": {"type": "Bundled", "bundled": bundled}}
    yield Put({"type": "MeshIdentity", "mesh": mesh, "name": current, "spec": spec}, if_version=0)
    yield Delete("MeshIdentity", mesh, identity["name"])
    domains = {trust["name"]: trust["spec"]["trustDomain"] for trust in trusts}
    for trust in published:
        zone = label_of(trust, ZONE)
        retired = f"{identity['name']}-of-{zone}"
        # A zone gains no trust by this: its CA only replaces the one that Global has shared for the same domain.
        if domains.get(retired) == trust["spec"]["trustDomain"]:
            shared = {field: trust["spec"][field] for field in ("trustDomain", "caBundles")}
            head = {"type": "MeshTrust", "mesh": mesh, "name": f"{current}-of-{zone}"}
            yield Put(head | {"labels": {MANAGED_BY: MANAGER}, "spec": shared})
            yield Delete("MeshTrust", mesh, retired)
