"""The rights of the user who sent a request, for code that knows nothing of HTTP."""

from dataclasses import dataclass

from cp.auth.access import Access
from cp.auth.roles import Edit
from cp.auth.users import User, mesh_of, sees_mesh
from cp.http_errors import Problem
from mesh.records import is_split
from mesh.records.guards import Guard
from mesh.registry import KINDS, Kind
from mesh.resource import ResourceKey


@dataclass(frozen=True, slots=True)
class Requester:
    """An authenticated user. Each method uses the roles that the user has at the time of the call."""

    user: User
    access: Access

    def allowed(self, kind: Kind, key: ResourceKey, edit: Edit | None = None) -> None:
        """Raise Problem if the user may not read a resource, or, with `edit`, may not make that change."""
        self.access.authorize_resource(self.user, kind, key, edit)

    def may_see(self, key: ResourceKey) -> bool:
        """Return whether the user may read a resource."""
        try:
            self.allowed(KINDS[key.kind], key)
        except Problem:
            return False
        return True

    def may_see_proxies(self, mesh: str) -> bool:
        """Return whether the user may read all Dataplanes of a mesh, and so their traffic."""
        return self.may_see(ResourceKey("Dataplane", mesh, ""))

    def mesh_in_scope(self, mesh: str) -> bool:
        """Return whether the user may know that a mesh exists. The mesh "" means cluster-wide resources."""
        return sees_mesh(self.user, mesh)

    def in_scope(self, key: tuple[str, str, str]) -> bool:
        """Return whether the user may know that a resource exists."""
        return self.mesh_in_scope(mesh_of(key))

    def guard_in_scope(self, guard: Guard) -> bool:
        """Return whether the user may know of everything that a guard watches, since its message may name any of it."""
        keys = (guarded.key for guarded in guard.resources if not is_split(guarded.key))
        return all(map(self.mesh_in_scope, guard.meshes)) and all(map(self.in_scope, keys))
