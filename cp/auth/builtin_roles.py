"""The built-in roles: read-only, mesh owner and service owner (docs/security/roles.md, ADR 61).

A built-in role is a group with a reserved name. A token, a login or a client certificate can therefore carry it, and it
needs no AccessRole resource. A user who has one is limited to its rules, regardless of `access.type`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from cp.auth.roles import Rules
from cp.auth.users import ADMIN_GROUP, ONLY_MESH, User
from mesh.confinement.declarations import kinds_allowed_for
from mesh.confinement.effects import Owner
from mesh.kinds.security.accessrole import (
    AccessKind,
    DpTokenMatch,
    Qualifier,
    RefMatch,
    RefSection,
    Rule,
    TokenTag,
)
from mesh.kinds.services.service_key import ServiceKey
from mesh.resource import DISPLAY_NAME, ENV, K8S_NAMESPACE, SERVICE_TAG, WORKLOAD

PREFIX = "mesh-system:role:"
READ_ONLY, MESH_OWNER, SERVICE_OWNER = ROLES = ("read-only", "mesh-owner", "service-owner")
FORMS = f"{PREFIX}{READ_ONLY}, {PREFIX}{MESH_OWNER}:MESH or {PREFIX}{SERVICE_OWNER}:MESH:SERVICE"
SERVICE_SCOPE = (
    f"a service owner's policy must refer only to its service, by name or by labels that include {ENV}: universal "
    f"or its {K8S_NAMESPACE}"
)

# The control plane sets this label, so no pod or Kubernetes Service has this value.
_ON_MACHINES = {ENV: "universal"}
_NAME = r"[A-Za-z0-9][A-Za-z0-9_.-]{0,252}"  # in particular, no wildcard
_GROUP = re.compile(rf"{PREFIX}(?:{READ_ONLY}|{MESH_OWNER}:({_NAME})|{SERVICE_OWNER}:({_NAME}):({_NAME}))")
_WRITE: tuple[AccessKind, ...] = ("CREATE", "UPDATE", "DELETE")
_INSPECT: tuple[AccessKind, ...] = ("VIEW_CONFIG_DUMP", "VIEW_STATS", "VIEW_CLUSTERS")
_SETTINGS = Rule(access=("VIEW_CONTROL_PLANE_METADATA",))
# Policies for the calls to a service, which configure the proxies of its callers.
_FOR_CALLERS = kinds_allowed_for(Owner.SERVICE, as_producer=True)
_FOR_OWN_PROXIES = kinds_allowed_for(Owner.SERVICE)


def group_of(role: str, mesh: str, service: str) -> str:
    """Return the reserved group name for a built-in role, including the mesh and service if the role has them."""
    return PREFIX + ":".join((role, mesh, service)[: ROLES.index(role) + 1])


def is_limited(user: User) -> bool:
    """Return whether a user has a built-in role, and so no other rights. Administrators are never limited."""
    return ADMIN_GROUP not in user.groups and any(group.startswith(PREFIX) for group in user.groups)


def owns_a_service(user: User) -> bool:
    """Return whether the user has the role service-owner."""
    return any(group.startswith(f"{PREFIX}{SERVICE_OWNER}:") for group in user.groups)


def rules_of(user: User, *, reaches_pods: bool) -> Rules:
    """Return the RBAC rules of a user's built-in roles. A malformed role group grants nothing.

    Args:
        reaches_pods: Whether the policies of this control plane can select Kubernetes pods.
    """
    rules: list[Rule] = []
    for group in user.groups:
        match = _GROUP.fullmatch(group)
        if match is not None:
            owned_mesh, service_mesh, service = match.groups(default="")
            rules += _rules(owned_mesh or service_mesh, service, reaches_pods)
    return tuple(rules)


def group_errors(groups: Sequence[str]) -> Iterator[str]:
    """Yield an error for each malformed role or mesh limit in a user's groups, and for contradictory combinations."""
    roles = [group for group in groups if group.startswith(PREFIX)]
    for group in roles:
        if not _GROUP.fullmatch(group):
            yield f"{group[:100]!r} is not a role; use {FORMS}"
    limits = [group for group in groups if group.startswith(ONLY_MESH)]
    for group in limits:
        if not re.fullmatch(_NAME, group.removeprefix(ONLY_MESH)):
            yield f"{group[:100]!r} names no mesh; use {ONLY_MESH}MESH"
    if limits and ADMIN_GROUP in groups:
        yield f"{ADMIN_GROUP} cannot be limited to a mesh; use the role {MESH_OWNER}"
    if roles and (others := [group for group in groups if group not in (*roles, *limits)]):
        yield f"{others[0][:100]!r} cannot be combined with a role, to which its user is limited; remove one of them"


def _rules(mesh: str, service: str, reaches_pods: bool) -> Rules:
    common = (_SETTINGS, Rule(access=_INSPECT, mesh=mesh))
    if not mesh:
        return common
    if not service:
        in_mesh = Rule(access=(*_WRITE, "GENERATE_DATAPLANE_TOKEN", "TAP"), mesh=mesh)
        return (*common, in_mesh, Rule(access=_WRITE, types=("Mesh",), names=(mesh,)))
    return (*common, *_service_owner_rules(mesh, service, reaches_pods))


def _destinations(mesh: str, service: str) -> Iterator[RefMatch]:
    """Yield the targetRefs by which an owner may refer to its service.

    None of them can select a service with the same name in another namespace (ADR 137).
    """
    yield RefMatch(kind="MeshService", name=service, namespace="")
    # Even a zone without pods gets the Kubernetes Services of other zones.
    yield RefMatch(kind="MeshService", labels={DISPLAY_NAME: service, **_ON_MACHINES})
    key = ServiceKey.from_qualified_name(mesh, service)
    if key.namespace:
        yield RefMatch(kind="MeshService", labels={DISPLAY_NAME: key.name, K8S_NAMESPACE: key.namespace})


def _service_owner_rules(mesh: str, service: str, reaches_pods: bool) -> Rules:
    """Return a service owner's RBAC rules: policies for its proxies and for calls to it, proxy tokens, and tapping."""
    # A pod of any namespace may have a workload of the same name.
    workload = {WORKLOAD: service} | (_ON_MACHINES if reaches_pods else {})
    proxies = (
        RefMatch(kind="MeshService", name=service),
        RefMatch(kind="MeshServiceSubset", name=service),
        RefMatch(kind="MeshSubset", tags={SERVICE_TAG: service}),
        RefMatch(kind="Dataplane", labels=workload),
        RefMatch(kind="Dataplane", labels={SERVICE_TAG: service}),
    )
    own = tuple(Qualifier(target_ref=ref) for ref in proxies)
    calls = tuple(Qualifier(to=RefSection(target_ref=ref)) for ref in _destinations(mesh, service))
    service_tag = TokenTag(name=SERVICE_TAG, value=service)
    any_version = TokenTag(name="version", value="*")
    tokens = (
        Qualifier(dp_token=DpTokenMatch(tags=(service_tag,))),
        Qualifier(dp_token=DpTokenMatch(tags=(service_tag, any_version))),
    )
    return (
        Rule(access=_WRITE, types=_FOR_OWN_PROXIES, mesh=mesh, when=own),
        Rule(access=_WRITE, types=_FOR_CALLERS, mesh=mesh, when=calls),
        Rule(access=("GENERATE_DATAPLANE_TOKEN",), mesh=mesh, when=tokens),
        Rule(access=_WRITE, types=("MeshServiceProfile",), mesh=mesh, names=(service,)),
        Rule(access=("TAP",), mesh=mesh, names=(service,)),
    )
