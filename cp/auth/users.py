"""The user of a request: a name and its groups."""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache

SYSTEM = "mesh-system:"  # prefix of names that are reserved for the system
ADMIN_GROUP = "mesh-system:admin"
AUTHENTICATED = "mesh-system:authenticated"
UNAUTHENTICATED = "mesh-system:unauthenticated"


@dataclass(frozen=True, slots=True)
class User:
    """The user of a request. `str()` is its form in responses and logs."""

    name: str
    groups: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"{self.name}/{','.join(self.groups)}"

    def with_groups(self, *groups: str) -> User:
        return User(self.name, self.groups + groups)


ADMIN = User("mesh-system:admin", (ADMIN_GROUP, AUTHENTICATED))
ANONYMOUS = User("mesh-system:anonymous", (UNAUTHENTICATED,))


ONLY_MESH = "mesh-system:only-mesh:"
"""With the name of a mesh, the group that hides all other meshes from its members. It grants nothing."""


@lru_cache(maxsize=256)
def own_meshes(user: User) -> frozenset[str] | None:
    """Return the meshes to which a user is limited; None if there is no limit, as for administrators."""
    meshes = frozenset(group.removeprefix(ONLY_MESH) for group in user.groups if group.startswith(ONLY_MESH))
    # The empty name would stand for the resources outside all meshes.
    return meshes - {""} if meshes and ADMIN_GROUP not in user.groups else None


def sees_mesh(user: User, mesh: str) -> bool:
    """Return whether a mesh is within a user's limit. "" stands for the resources that belong to no mesh."""
    meshes = own_meshes(user)
    return meshes is None or mesh in meshes


def mesh_of(key: tuple[str, str, str]) -> str:
    """Return the mesh that a resource is, describes, or belongs to; "" for others."""
    kind, mesh, name = key
    return name if kind in ("Mesh", "MeshInsight") else mesh
