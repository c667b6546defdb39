"""Decide which of a joining zone's resources Global stores. There is no I/O.

| on Global, the mesh | the zone may |
|---|---|
| does not exist | create it, with its CA and its MeshMultiZoneServices |
| is the untouched mesh `default`, and there is no other zone | replace it in the same way |
| exists | write nothing. Differences that would affect the zone's proxies are conflicts |

Token signing keys are never copied. The zone keeps its own, and also gets the public keys of Global.

Two CAs of `Mesh.mtls` are never merged, because a join token could then add a CA for every identity of an existing
mesh.
"""

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace

import msgspec

from cp.zones.enrollment.messages import Offer
from kds.link_status import permissions_of
from kds.rules.held_changes import name_of
from mesh.admission.defaults import ALL_POLICIES, default_mesh
from mesh.documents.codec import DEFAULT_MESH, decode, to_document
from mesh.documents.federation import KINDS_TO_RENAME
from mesh.kinds.mesh import Mesh
from mesh.kinds.proxies.pods import is_pod
from mesh.kinds.security.meshidentity import origin_of
from mesh.kinds.security.revoked_instances import revoked_instances
from mesh.kinds.security.rollout import RECORD, rollout_of
from mesh.naming import copy_name
from mesh.proxies.identity import identity_for, identity_rank, is_cluster_domain, selector_of
from mesh.proxies.initial_identity import initial_identity
from mesh.reader import Reader
from mesh.records import ENROLLED_ZONE, FORMER_TRUST_DOMAINS, GLOBAL_LINK
from mesh.redaction import secret_references
from mesh.resource import INITIAL_IDENTITY, Resource

_ACCEPT = "or accept Global's with --prefer global"
# Control planes set the labels of these domains, and give them a meaning.
_RESERVED_LABELS = ("kuma.io", "raftmesh.io")


@dataclass
class Review:
    """The resources that Global would write for a zone, and the reasons why that zone cannot join."""

    copies: list[Resource] = field(default_factory=list)
    conflicts: list[str] = field(default_factory=list)


def make_offer(reader: Reader, *, prefer_global: bool) -> Offer:
    """Collect the resources of a standalone zone that Global owns after the join."""
    # A zone that only replaces its token has its meshes from Global already.
    meshes = () if GLOBAL_LINK.stored(reader) else reader.list("Mesh")
    resources = [_with_protocol_selection(reader, mesh) for mesh in meshes]
    for mesh in meshes:
        for kind in ("Secret", *KINDS_TO_RENAME):
            resources += [stored for stored in reader.list(kind, mesh.name) if _is_part_of(mesh, stored)]
    return Offer(
        documents=tuple(to_document(_as_copy(resource)) for resource in resources),
        meshes_in_use=frozenset(mesh.name for mesh in meshes if _is_in_use(reader, mesh)),
        identity_ranks=dict(_identity_ranks(reader, meshes)),
        trust_domains=frozenset(
            trust.spec.trust_domain
            for trust in reader.list("MeshTrust")
            if origin_of(trust) and is_cluster_domain(trust.spec.trust_domain, trust.mesh)
        ),
        prefer_global=prefer_global,
    )


def _is_in_use(reader: Reader, mesh: Resource[Mesh]) -> bool:
    # A stopped proxy has no Dataplane, but must not return to a mesh that has lost its mTLS or constraints.
    return bool(reader.list("Dataplane", mesh.name)) or not _has_default_settings(mesh)


def _identity_ranks(reader: Reader, meshes: Sequence[Resource]) -> Iterator[tuple[str, tuple[int, str]]]:
    """Yield each mesh whose proxies all have a MeshIdentity, with the highest `identity_rank` among these."""
    for mesh in meshes:
        identities = [identity_for(reader, proxy) for proxy in reader.list("Dataplane", mesh.name)]
        # While all proxies are stopped, any identity may be theirs.
        identities = identities or list(reader.list("MeshIdentity", mesh.name))
        if identities and all(identities):
            yield mesh.name, max(map(identity_rank, filter(None, identities)))


def unfinished_rollouts(reader: Reader) -> Iterator[str]:
    """Yield a conflict for each rollout of a standalone zone, which could not change its Mesh after the join."""
    for mesh in reader.list("Mesh"):
        if rollout_of(reader, mesh.name) is not None:
            yield f"{describe(mesh)} has an unfinished rollout; see `raftmesh mesh rollout follow --mesh {mesh.name}`"


def revocation_notices(reader: Reader) -> Iterator[str]:
    """Yield a message for each instance that a standalone zone has revoked, which other zones do not learn."""
    for mesh in reader.list("Mesh"):
        for entry in revoked_instances(reader, mesh.name).values():
            instance = entry.instance
            words = [
                "raftmesh",
                "revoke",
                "dataplane",
                instance.name,
                "--mesh",
                mesh.name,
                "--zone",
                instance.zone,
            ]
            if instance.pod_uid:
                words += ["--pod-uid", instance.pod_uid]
            yield (
                "other zones accept a revoked instance until its certificate expires; "
                f"on Global, run `{shlex.join(words)}`"
            )


def review_offer(reader: Reader, zone: str, offer: Offer) -> Review:
    """Compare a zone's offer with Global's resources. Raises Invalid or BadRequest for a malformed document."""
    review = Review(conflicts=list(_domain_conflicts(reader, zone, offer)))
    resources = [_as_copy(decode(document)) for document in offer.documents]
    meshes = {resource.name: resource for resource in resources if resource.kind == "Mesh"}
    parts: dict[str, list[Resource]] = {name: [] for name in meshes}
    for resource in resources:
        if resource.mesh in meshes and _is_part_of(meshes[resource.mesh], resource):
            parts[resource.mesh].append(resource)
        elif resource.kind != "Mesh":
            review.conflicts.append(f"{describe(resource)} cannot be written with a join token")
    for name, mesh in meshes.items():
        stored = reader.get(*mesh.key)
        if not permissions_of(reader, zone).allows_mesh(name):
            remedy = f"delete it in the zone, or add it on Global with `raftmesh zone allow {zone} --mesh`"
            review.conflicts.append(f"zone {zone} is not allowed in the mesh {name}; {remedy}")
        elif stored is None or _is_untouched(reader, stored, zone):
            _add_copies(review, reader, [mesh, *parts[name]])
        else:
            review.conflicts += _mesh_conflicts(reader, mesh, offer)
            review.conflicts += _part_conflicts(reader, mesh, parts[name], offer)
    return review


def describe(resource: Resource) -> str:
    """Return "KIND MESH/NAME", or "KIND NAME" for a resource outside of meshes."""
    return f"{resource.kind} {name_of(resource.key)}"


def _as_copy(resource: Resource) -> Resource:
    """Return a resource without the labels, status and times that a control plane has given it."""
    # A zone that has left another Global still has that Global's hashed names.
    name = resource.display_name if resource.kind in KINDS_TO_RENAME else resource.name
    labels = {
        label: value
        for label, value in resource.labels.items()
        if label == INITIAL_IDENTITY or not label.partition("/")[0].endswith(_RESERVED_LABELS)
    }
    return Resource(resource.kind, resource.mesh, name, labels, resource.spec)


def _is_part_of(mesh: Resource[Mesh], resource: Resource) -> bool:
    """Return whether a resource in a mesh is copied to Global together with that mesh."""
    if resource.kind != "Secret":
        return resource.kind in KINDS_TO_RENAME
    # The control plane acts on these Secrets, so a reference from the Mesh must not bring them in.
    if resource.name == RECORD or resource.name.startswith("dataplane-token-"):
        return False
    if any(name == resource.name for _, name in secret_references(mesh)):
        return True
    ca_prefixes = (f"{mesh.name}.ca-builtin-", f"{mesh.name}.ca-external-")
    return mesh.spec.enabled_ca is not None and resource.name.startswith(ca_prefixes)


def _with_protocol_selection(reader: Reader, mesh: Resource) -> Resource:
    """Spell out the default `protocolSelection` of a mesh with pods, so that Global's cannot replace it unasked."""
    if mesh.spec.protocol_selection is not None or not any(map(is_pod, reader.list("Dataplane", mesh.name))):
        return mesh
    return replace(mesh, spec=msgspec.structs.replace(mesh.spec, protocol_selection="Declared"))


def _is_untouched(reader: Reader, mesh: Resource[Mesh], zone: str) -> bool:
    """Return whether a mesh is still as a new Global has created it, and no other zone can have received it."""
    if mesh.name != DEFAULT_MESH or mesh.created_ms != mesh.modified_ms:
        return False
    initial = initial_identity(reader, mesh.name)
    has_identity = any(identity is not initial for identity in reader.list("MeshIdentity", mesh.name))
    if has_identity or any(other.name != zone for other in reader.list("Zone")):
        return False
    return _has_default_settings(mesh)


def _has_default_settings(mesh: Resource[Mesh]) -> bool:
    settings = msgspec.structs.replace(
        mesh.spec, compatibility=None, mesh_services=None, protocol_selection=None
    )
    return bool(settings == default_mesh().spec)


def _add_copies(review: Review, reader: Reader, resources: Sequence[Resource]) -> None:
    for resource in resources:
        stored = reader.get(*resource.key)
        # Writing the Mesh also removes Global's initial identity, which would compete with that of the zone.
        if (
            stored is not None
            and INITIAL_IDENTITY not in stored.labels
            and not _differing_fields(resource, stored)
        ):
            continue
        if resource.kind == "Mesh":
            # The zone keeps its own policies, and may have deleted default ones on purpose.
            spec = msgspec.structs.replace(resource.spec, skip_creating_initial_policies=(ALL_POLICIES,))
            if stored is not None and spec.protocol_selection is None:
                spec = msgspec.structs.replace(spec, protocol_selection=stored.spec.protocol_selection)
            review.copies.append(replace(resource, spec=spec))
        elif stored is None:
            review.copies.append(resource)
        else:
            review.conflicts.append(f"{describe(resource)} differs on Global; delete one of the two")


def _domain_conflicts(reader: Reader, zone: str, offer: Offer) -> Iterator[str]:
    """Yield the trust domains that another zone has or had, as after both were restored from one backup."""
    zones = {*ENROLLED_ZONE.suffixes(reader), *FORMER_TRUST_DOMAINS.suffixes(reader)}
    for other in sorted(zones - {zone}):
        taken = set(FORMER_TRUST_DOMAINS.get(reader, other) or ())
        if enrolled := ENROLLED_ZONE.get(reader, other):
            taken.update(enrolled.trust_domains)
        for domain in sorted(offer.trust_domains & taken):
            yield (
                f"the trust domain {domain} belongs to zone {other}; move this cluster's proxies to another one "
                "with `raftmesh mesh migrate-identity --from NAME -f FILE`"
            )


def _mesh_conflicts(reader: Reader, mesh: Resource[Mesh], offer: Offer) -> Iterator[str]:
    """Yield the settings of an existing mesh that could interrupt the zone's traffic."""
    if offer.prefer_global or mesh.name not in offer.meshes_in_use:
        return
    stored = reader.get(*mesh.key)
    assert stored is not None
    if fields := _differing_fields(mesh, stored):
        yield f"{describe(mesh)} differs on Global in {', '.join(fields)}; make both equal, {_ACCEPT}"
    yield from _identity_conflicts(reader, mesh, offer.identity_ranks.get(mesh.name))


def _identity_conflicts(
    reader: Reader, mesh: Resource, rank_in_zone: tuple[int, str] | None
) -> Iterator[str]:
    """Yield the MeshIdentities of Global that could give the zone's proxies another CA and other SPIFFE IDs."""
    for identity in reader.list("MeshIdentity", mesh.name):
        if identity.origin == "zone" or identity.spec.provider is None or selector_of(identity) is None:
            continue
        copy = replace(identity, name=copy_name(identity))
        if rank_in_zone is None:
            remedy = f"first run `raftmesh mesh migrate-identity --mesh {mesh.name}` in the zone"
        elif identity_rank(copy) < rank_in_zone:
            remedy = (
                "first move them to an identity that selects by more labels, or by as many and has a name "
                f"that sorts before {copy.name!r}, with `raftmesh mesh migrate-identity --from NAME -f FILE`"
            )
        else:
            continue
        yield (
            f"Global has the {describe(identity)}, to which the zone's proxies would switch at once; "
            f"{remedy}, {_ACCEPT}"
        )


def _part_conflicts(reader: Reader, mesh: Resource, parts: Sequence[Resource], offer: Offer) -> Iterator[str]:
    """Yield the Secrets and MeshMultiZoneServices that an existing mesh lacks, or has in another version."""
    other_secrets = []
    for part in parts:
        stored = reader.get(*part.key)
        if part.kind == "Secret":
            # If Global lacks the Secret, its Mesh has another CA backend, which is reported as such.
            if stored is not None and stored.spec != part.spec:
                other_secrets.append(part.name)
        elif stored is None:
            yield f"{describe(part)} is missing on Global; apply it there, or delete it in the zone"
        elif stored.spec != part.spec and not offer.prefer_global:
            yield f"{describe(part)} differs on Global; make both equal, {_ACCEPT}"
    if other_secrets:
        yield (
            f"{describe(mesh)} has another CA on Global ({', '.join(other_secrets)}), but all zones must share "
            f"that of Mesh.mtls; run `raftmesh mesh migrate-identity --mesh {mesh.name}` in the zone and on Global, "
            "which gives each zone its own CA"
        )


def _differing_fields(offered: Resource, stored: Resource) -> list[str]:
    """Return the top-level fields in which two specs differ, except one that only matters at creation."""
    ours = msgspec.to_builtins(stored.spec)
    theirs = msgspec.to_builtins(offered.spec)
    names = (ours.keys() | theirs.keys()) - {"skipCreatingInitialPolicies"}
    # A zone omits this field only if it has no pods, so that no value changes anything for it.
    if "protocolSelection" not in theirs:
        names.discard("protocolSelection")
    elif theirs["protocolSelection"] == "Declared":
        ours.setdefault("protocolSelection", "Declared")
    return sorted(name for name in names if (ours.get(name) or None) != (theirs.get(name) or None))
