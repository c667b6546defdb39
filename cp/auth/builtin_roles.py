"""The built-in roles: read-only, mesh owner, service owner and Prometheus (docs/security/roles.md).

A built-in role is a group with a reserved name. A token, a login or a client certificate can therefore carry it, and it
needs no AccessRole resource. A user who has one is limited to its rules, regardless of `access.type`.
The rules are in role_rules.py, which imports all kinds.
"""

import re
from collections.abc import Iterator, Sequence

from cp.auth.users import ADMIN_GROUP, ONLY_MESH, User
from mesh.resource import ENV, K8S_NAMESPACE

PREFIX = "mesh-system:role:"
ROLES = ("read-only", "mesh-owner", "service-owner", "prometheus")
READ_ONLY, MESH_OWNER, SERVICE_OWNER, PROMETHEUS = ROLES
FORMS = f"{PREFIX}{READ_ONLY}, {PREFIX}{PROMETHEUS}, {PREFIX}{MESH_OWNER}:MESH or {PREFIX}{SERVICE_OWNER}:MESH:SERVICE"
SERVICE_SCOPE = (
    f"a service owner's policy must refer only to its service, by name or by labels that include {ENV}: universal "
    f"or its {K8S_NAMESPACE}"
)
WRITERS = (
    "a write, and its plan or dry run, needs the right to write; "
    f"use a token with the role {MESH_OWNER} or {SERVICE_OWNER}"
)

_NAME = r"[A-Za-z0-9][A-Za-z0-9_.-]{0,252}"  # in particular, no wildcard
ROLE_GROUP = re.compile(
    rf"{PREFIX}(?:{READ_ONLY}|{PROMETHEUS}|{MESH_OWNER}:({_NAME})|{SERVICE_OWNER}:({_NAME}):({_NAME}))"
)


def group_of(role: str, mesh: str, service: str) -> str:
    """Return the reserved group name for a built-in role, including the mesh and service if the role has them."""
    scope = {MESH_OWNER: (mesh,), SERVICE_OWNER: (mesh, service)}.get(role, ())
    return PREFIX + ":".join((role, *scope))


def is_limited(user: User) -> bool:
    """Return whether a user has a built-in role, and so no other rights. Administrators are never limited."""
    return ADMIN_GROUP not in user.groups and any(group.startswith(PREFIX) for group in user.groups)


def owns_a_service(user: User) -> bool:
    """Return whether the user has the role service-owner."""
    return any(group.startswith(f"{PREFIX}{SERVICE_OWNER}:") for group in user.groups)


def group_errors(groups: Sequence[str]) -> Iterator[str]:
    """Yield an error for each malformed role or mesh limit in a user's groups, and for contradictory combinations."""
    roles = [group for group in groups if group.startswith(PREFIX)]
    for group in roles:
        if not ROLE_GROUP.fullmatch(group):
            yield f"{group[:100]!r} is not a role; use {FORMS}"
    limits = [group for group in groups if group.startswith(ONLY_MESH)]
    for group in limits:
        if not re.fullmatch(_NAME, group.removeprefix(ONLY_MESH)):
            yield f"{group[:100]!r} names no mesh; use {ONLY_MESH}MESH"
    if limits and ADMIN_GROUP in groups:
        yield f"{ADMIN_GROUP} cannot be limited to a mesh; use the role {MESH_OWNER}"
    if roles and (others := [group for group in groups if group not in (*roles, *limits)]):
        yield f"{others[0][:100]!r} cannot be combined with a role, to which its user is limited; remove one of them"
