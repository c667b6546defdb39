"""What becomes of received copies: how they are stored, and which stored resources the sender decides about.

    owned(kind, reader)         the stored resources of a kind that a complete list of the sender may delete
    owns(stored)                whether the sender decides about a stored resource
    is_copy(stored)             whether it came from the sender; others are never deleted without the operator's consent
    stored_as(copy, stored)     the resource to store, why it is refused, or None if nothing changes
    charge(new, size, reader)   the last step before `new` is stored: why the sender may not have it, or None
    release(key, reader)        the sender no longer has a resource

kds/apply applies these rules to what arrived.
Source: what Kuma 2.14.3 and 3.0 send each other (tests/fixtures/kds).
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Protocol

import msgspec

from kds.budget import Budget
from kds.link_status import permissions_of
from kds.rules.held_changes import is_revocation_list, with_revocations
from kds.rules.outgoing import may_travel
from kds.rules.receiver import KINDS_REMOVED_IN_3_0, Refused
from kds.rules.zone_fields import FIELDS, label_error, name_error, stamp_copy
from mesh.formats.dns_names import is_1123_subdomain
from mesh.kinds.base import Kds
from mesh.kinds.mesh import Mesh, MeshServices
from mesh.naming import HASHED_NAME_CHARS_MAX
from mesh.reader import Reader
from mesh.records import CLUSTER_ID
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey, is_binding

MESH_FIELDS_3_0 = ("skip_creating_initial_policies",)
"""What a Mesh of Kuma 3.0 has."""
NAME_IN_USE = "this zone has another resource of that name; delete it there to get the one of Global"
_ZONE_TOKENS = "zone-token-"
_TO_ZONES = Kds.GLOBAL_TO_ZONES | Kds.TO_OTHER_ZONES


class IncomingRules(Protocol):
    """See the module. sends_meshes: the sender is where meshes are made."""

    sends_meshes: bool

    def owned(self, kind: str, reader: Reader) -> Iterator[Resource]: ...
    def owns(self, stored: Resource) -> bool: ...
    def is_copy(self, stored: Resource) -> bool: ...
    def stored_as(self, copy: Resource, stored: Resource | None) -> Resource | Refused | None: ...
    def charge(self, new: Resource, size: int, reader: Reader) -> Refused | None: ...
    def release(self, key: ResourceKey, reader: Reader) -> None: ...


class FromGlobal:
    """How a zone stores what it receives from Global.

    version: of a Global that runs Kuma, () for raftmesh or if unknown: a mesh of Kuma 3.0 does not say that it is one.
    """

    sends_meshes = True

    def __init__(self, version: tuple[int, ...] = ()) -> None:
        self.version = version

    def owned(self, kind: str, reader: Reader) -> Iterator[Resource]:
        """See the module."""
        return (stored for stored in reader.list(kind) if self.owns(stored) and not self._is_unknown(stored))

    def _is_unknown(self, stored: Resource) -> bool:
        """Whether a Global of Kuma 3.0 does not send such resources any more. It answers for their kinds as if they had
        been deleted, though the proxies of this zone may need them."""
        is_of_2_14 = stored.kind in KINDS_REMOVED_IN_3_0 or (
            stored.kind == "GlobalSecret" and stored.name.startswith(_ZONE_TOKENS)
        )
        return self.version >= (3,) and is_of_2_14

    def owns(self, stored: Resource) -> bool:
        """See the module. A zone with a Global cannot write some kinds: all resources of these are Global's."""
        kind = KINDS[stored.kind]
        is_of_global = stored.origin == "global" or not kind.writable_on_zone
        return bool(kind.kds & _TO_ZONES) and is_of_global and may_travel(stored)

    def is_copy(self, stored: Resource) -> bool:
        """See the module. Others were written here, before the zone joined."""
        return stored.origin == "global"

    def stored_as(self, copy: Resource, stored: Resource | None) -> Resource | Refused | None:
        """See the module. The zone computes the status itself."""
        kind = KINDS[copy.kind]
        if not kind.kds & _TO_ZONES:
            return Refused(copy.key, f"Global is not authoritative for the kind {copy.kind}")
        if error := _scope_error(copy):
            return Refused(copy.key, error)
        if not may_travel(copy):
            return Refused(copy.key, "is an internal record or key, which is local to each control plane")
        if copy.origin != "global" and kind.writable_on_zone:
            return Refused(copy.key, 'has no label "kuma.io/origin: global"')
        if isinstance(copy.spec, Mesh):
            copy = replace(copy, spec=self._with_kuma_version(copy.spec, stored))
        if stored is None or (CLUSTER_ID.matches(copy.key) and stored.origin != "global"):
            return copy  # also instead of the identity that the zone had before it joined
        if not self.owns(stored) and kind.is_policy and is_binding(copy.labels):
            return copy  # otherwise a zone's user could keep it out by taking its name first
        if not self.owns(stored) and is_revocation_list(copy):
            # The zone's own list gets the entries of Global, and passes to Global if it has no others.
            if (merged := with_revocations(copy, stored)) is not copy:
                return None if merged is stored else replace(stored, spec=merged.spec)
        # An equal resource passes to Global when a zone joins, but never a service or ingress of this zone.
        elif not self.owns(stored) and (stored.spec != copy.spec or Kds.GLOBAL_TO_ZONES not in kind.kds):
            return Refused(copy.key, NAME_IN_USE)
        new = replace(copy, status=stored.status)
        return None if (new.labels, new.spec) == (stored.labels, stored.spec) else new

    def charge(self, new: Resource, size: int, reader: Reader) -> Refused | None:
        """See the module. Global has no budget."""
        return None

    def release(self, key: ResourceKey, reader: Reader) -> None:
        """See the module."""

    def _with_kuma_version(self, mesh: Mesh, stored: Resource | None) -> Mesh:
        """The mesh with the Kuma version that it has here; Kuma does not know that field.

        Kuma 3.0 has no settings in a Mesh. What the zone's mesh had before, such as mTLS, is kept: nobody changed it.
        """
        if mesh.compatibility is not None:
            return mesh
        if self.version < (3,):
            version = stored.spec.compatibility if stored is not None else None
            return msgspec.structs.replace(mesh, compatibility=version)
        if stored is None:
            services = mesh.mesh_services or MeshServices(mode="Exclusive")
            return msgspec.structs.replace(mesh, compatibility="3.0", mesh_services=services)
        sent = {name: value for name in MESH_FIELDS_3_0 if (value := getattr(mesh, name))}
        # Other zones only know MeshServices; with this mode, the zone's proxies keep their other destinations, too.
        services = stored.spec.mesh_services or MeshServices(mode="Everywhere")
        kept: Mesh = msgspec.structs.replace(stored.spec, mesh_services=services, **sent)
        return kept


class FromZone:
    """How Global stores what it receives from a zone, on one connection (kds/rules/zone_fields.py).

    zone: the authenticated name of the sender. any_name: an administrator imports the copies under the names that
    another Global gave them.
    """

    sends_meshes = False

    def __init__(self, zone: str, *, any_name: bool = False) -> None:
        self.zone = zone
        self._any_name = any_name
        self._budget = Budget(
            zone, lambda reader: (each for kind in FIELDS for each in self.owned(kind, reader))
        )

    def owned(self, kind: str, reader: Reader) -> Iterator[Resource]:
        """See the module."""
        for key in reader.lookup("by_zone", kind, self.zone):
            stored = reader.get(*key)
            if stored is not None and self.owns(stored):
                yield stored

    def owns(self, stored: Resource) -> bool:
        """See the module. Resources that Global labelled with a zone are its own."""
        return stored.zone == self.zone and stored.origin == "zone"

    def is_copy(self, stored: Resource) -> bool:
        """See the module."""
        return self.owns(stored)

    def stored_as(self, copy: Resource, stored: Resource | None) -> Resource | Refused | None:
        """See the module."""
        if copy.kind not in FIELDS:
            return Refused(copy.key, f"zones are not authoritative for the kind {copy.kind}")
        if error := _scope_error(copy) or label_error(copy):
            return Refused(copy.key, error)
        new = stamp_copy(copy, self.zone)
        if stored is not None and not self.owns(stored) and not _has_priority(new, stored):
            return Refused(copy.key, f"the name belongs to {_owner(stored)}")
        if not self._any_name and (error := name_error(new)):
            return Refused(copy.key, error)
        if stored is not None and (new.labels, new.spec, new.status) == (
            stored.labels,
            stored.spec,
            stored.status,
        ):
            return None
        return new

    def charge(self, new: Resource, size: int, reader: Reader) -> Refused | None:
        """See the module."""
        if new.mesh and not permissions_of(reader, self.zone).allows_mesh(new.mesh):
            return Refused(
                new.key, f"the zone is not allowed in this mesh; see `raftmesh zone status {self.zone}`"
            )
        error = self._budget.charge(new, size, reader)
        return Refused(new.key, error) if error else None

    def release(self, key: ResourceKey, reader: Reader) -> None:
        """See the module."""
        self._budget.release(key, reader)


def _owner(stored: Resource) -> str:
    return f"zone {stored.zone}" if stored.origin == "zone" else "Global"


def _scope_error(copy: Resource) -> str:
    if KINDS[copy.kind].scope == "global":
        return f"mesh: must be empty, a {copy.kind} is in no mesh" if copy.mesh else ""
    return "" if is_1123_subdomain(copy.mesh.replace("_", "a")) else "mesh: must be the name of a mesh"


def _has_priority(new: Resource, stored: Resource) -> bool:
    """Whether a copy displaces that of another zone with the same name.

    Names are hashes, which a zone can steer with a namespace or with the end of a long name. The copy that had less
    freedom wins, so that no zone can take a name first. Between equals, the stored one stays.
    """
    if stored.origin != "zone" or not stored.zone or name_error(new):
        return False
    if name_error(stored):  # an earlier release accepted any name
        return True
    if _place(new) == _place(stored):  # such as zone `east` with namespace `2`, and zone `east2`
        return len(new.zone) > len(stored.zone)
    return _is_steerable(stored) and not _is_steerable(new)


def _place(copy: Resource) -> str:
    return copy.zone + copy.namespace


def _is_steerable(copy: Resource) -> bool:
    return bool(copy.namespace) or len(copy.display_name) > HASHED_NAME_CHARS_MAX
