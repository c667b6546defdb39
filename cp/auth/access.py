"""Authorization: Kuma's static access, or the roles of Kong Mesh's RBAC (`access.type`).

`static`: most of the API is open to every client that may use it, as in Kuma; endpoints that create tokens or
return keys are restricted to the users and groups in the settings. In the strict security profile, so are writes.

`rbac`: every write, token and inspection of a proxy needs a role (cp/auth/roles.py). Roles are resources: the
rules of each user are cached, and the cache is dropped when a role or binding changes, on each replica at the
same index.

With either type, a user who has a ready role (cp/auth/ready_roles.py) has exactly its rules.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Literal

from cp.auth import ready_roles, roles
from cp.auth.proxy_binding import is_foreign_name
from cp.auth.rights import Right
from cp.auth.roles import ROLE_KINDS, Edit, Rules
from cp.auth.users import (
    ADMIN,
    ADMIN_GROUP,
    ANONYMOUS,
    AUTHENTICATED,
    SYSTEM,
    UNAUTHENTICATED,
    User,
    mesh_of,
    sees_mesh,
)
from cp.http_errors import Problem
from cp.limits import ACCESS_USERS_MAX
from cp.runtime.settings.api_server import StaticAccess, Subjects
from cp.runtime.settings.schema import Config
from cp.runtime.settings.security_profile import writes_need_role
from cp.runtime.view.live import LiveView
from mesh.confinement.conditions import Context
from mesh.confinement.effects import ALL_MESHES
from mesh.confinement.uses import uses_of
from mesh.documents.json_form import plain
from mesh.kinds.proxies.pods import claims_of_pods
from mesh.registry import KINDS, Kind
from mesh.resource import K8S_NAMESPACE, SERVICE_TAG, ResourceKey
from mesh.view import KIND, Changes, View
from raftstore.types import Commit

__all__ = [
    "ADMIN",
    "ADMIN_GROUP",
    "ANONYMOUS",
    "AUTHENTICATED",
    "UNAUTHENTICATED",
    "Access",
    "Edit",
    "User",
    "permits",
    "require",
]

_ROLE_EVENTS = frozenset((KIND, kind, None) for kind in ROLE_KINDS)

Token = Literal[
    "GENERATE_DATAPLANE_TOKEN", "GENERATE_USER_TOKEN", "GENERATE_ZONE_TOKEN", "GENERATE_ZONE_CP_TOKEN"
]
Look = Literal["VIEW_CONFIG_DUMP", "VIEW_STATS", "VIEW_CLUSTERS"]
# For each access: its name in error messages, and the setting that lists who has it.
_STATIC: dict[str, tuple[str, Callable[[StaticAccess], Subjects]]] = {
    "GENERATE_DATAPLANE_TOKEN": ("generate dataplane token", lambda static: static.generate_dp_token),
    "GENERATE_USER_TOKEN": ("generate user token", lambda static: static.generate_user_token),
    "GENERATE_ZONE_TOKEN": ("generate zone token", lambda static: static.generate_zone_token),
    "GENERATE_ZONE_CP_TOKEN": ("generate zone token", lambda static: static.generate_zone_token),
    "VIEW_CONFIG_DUMP": ("view config dump", lambda static: static.view_config_dump),
    "VIEW_STATS": ("view stats", lambda static: static.view_stats),
    "VIEW_CLUSTERS": ("view clusters", lambda static: static.view_clusters),
}
# Accesses that allow the request as such, where there are several.
_ROLES = {"GENERATE_ZONE_TOKEN": ("GENERATE_ZONE_TOKEN", "GENERATE_ZONE_CP_TOKEN")}
_METADATA = "access the configuration of the control plane"


def permits(subjects: Subjects, user: User) -> bool:
    """Return whether the user has the right, by name or by a group."""
    return user.name in subjects.users or any(group in subjects.groups for group in user.groups)


def require(subjects: Subjects, user: User, what: str) -> None:
    """Raises Problem (403): `what` completes "user … cannot"."""
    if not permits(subjects, user):
        raise access_denied(user, what)


def require_mesh(user: User, mesh: str) -> None:
    """Raise Problem (403) if the user is limited to other meshes. "" stands for all that belongs to no mesh."""
    if not sees_mesh(user, mesh):
        raise access_denied(user, "access anything outside its own meshes; name one of them, as with --mesh")


def access_denied(user: User, what: str) -> Problem:
    """Return the refusal, in Kuma's words."""
    return Problem(403, "Access Denied", f'user "{user}" cannot {what}')


def _check_within_mesh(user: User, edit: Edit) -> None:
    """Refuse a write of a resource that affects, or has affected, other meshes. Raises Problem (403)."""
    for resource in filter(None, edit):
        for use in uses_of(resource.kind, plain(resource.spec), Context()):
            if use.effect is ALL_MESHES:
                raise access_denied(user, f"write this {resource.kind}: {use.reason}")


def _check_no_pod_identity(user: User, edit: Edit, *, reaches_pods: bool) -> None:
    """Refuse a write that lets a machine's Dataplane pass for a pod. Raises Problem (403)."""
    if edit.after is None or edit.after.kind != "Dataplane":
        return
    for claim in claims_of_pods(edit.after):
        # Without Kubernetes, a service may be named like a pod's. A namespace would still count in other zones.
        if reaches_pods or claim.startswith(f"{K8S_NAMESPACE}="):
            raise access_denied(
                user, f"write this Dataplane: only pods may have the label or tag {claim:.300}; remove it"
            )


class Access:
    """Authorizes the requests of one worker. Each method raises Problem (403) if the user lacks the right."""

    def __init__(self, config: Config, live: LiveView) -> None:
        self._config = config
        self._static = config.access.static
        self._is_rbac = config.access.type == "rbac"
        self._reaches_pods = config.on_kubernetes or config.mode == "global"
        self._live = live
        self._rules: dict[User, Rules] = {}
        if self._is_rbac:
            live.subscribe(self._follow)

    def authorize_path(self, user: User, right: Right) -> None:
        """Authorize the use of a path, whatever the resource. Called before the request is read."""
        if right is Right.OPERATE:
            self.authorize_operation(user)
        elif right is Right.METADATA:
            self.authorize_settings(user)
        elif right is Right.WRITE:
            self._refuse_without_role(user)
            if self._by_roles(user) and not roles.may_access(self._rules_of(user), *roles.WRITES):
                raise access_denied(user, "access the resource")
        elif right is Right.TAP:
            self.authorize_tap(user)
        elif right.name in _STATIC:
            what, subjects = _STATIC[right.name]
            if not self._by_roles(user):
                require(subjects(self._static), user, what)
            elif not roles.may_access(self._rules_of(user), *_ROLES.get(right.name, (right.name,))):
                raise access_denied(user, what)

    def authorize_resource(self, user: User, kind: Kind, key: ResourceKey, edit: Edit | None = None) -> None:
        """Authorize a write of a resource, or, without `edit`, reading it."""
        require_mesh(user, mesh_of(key))
        if not self._by_roles(user):
            if kind.admin_only or (edit is not None and kind.name in ROLE_KINDS):
                require(self._static.admin_resources, user, f'access the resource of type "{kind.name}"')
            if edit is not None:
                self._refuse_without_role(user)
            return
        rules = self._rules_of(user)
        if edit is not None:
            if not roles.may_write(rules, edit):
                if kind.is_policy and ready_roles.owns_a_service(user):
                    raise access_denied(user, f"access the resource: {ready_roles.SERVICE_SCOPE}")
                raise access_denied(user, "access the resource")
            if ready_roles.is_limited(user):
                _check_within_mesh(user, edit)
                _check_no_pod_identity(user, edit, reaches_pods=self._reaches_pods)
        elif kind.admin_only and not roles.may_read_secret(rules, kind, key):
            raise access_denied(user, f'access the resource of type "{kind.name}"')

    def authorize_token(
        self,
        user: User,
        access: Token,
        mesh: str = "",
        tags: Mapping[str, Sequence[str]] | None = None,
        name: str = "",
    ) -> None:
        """Authorize generating such a token. mesh, tags, name: of a proxy's token."""
        require_mesh(user, mesh)
        what, subjects = _STATIC[access]
        if not self._by_roles(user):
            require(subjects(self._static), user, what)
        elif not roles.may_generate(self._rules_of(user), access, mesh, tags):
            raise access_denied(user, what)
        elif (
            name
            and ready_roles.is_limited(user)
            and not roles.may_generate(self._rules_of(user), access, mesh)
        ):
            # Services and policies can select a proxy by its name.
            service = (tags or {})[SERVICE_TAG][0]
            if not f"{name}-".startswith(f"{service}-"):
                raise access_denied(user, f'{what} for the name "{name}", which must begin with "{service}-"')
            if is_foreign_name(self._live.view, mesh, name, set((tags or {})[SERVICE_TAG])):
                raise access_denied(
                    user,
                    f'{what} for the name "{name}", which belongs to another service or is selected by a resource',
                )

    def authorize_user_token(self, user: User, wanted: User) -> None:
        """Authorize generating a token for `wanted`: it must not grant more than the user has.

        The user must be in all of its groups, as their rights may grow later; its name must not have rights that the
        user lacks.
        """
        self.authorize_token(user, "GENERATE_USER_TOKEN")
        if self.is_administrator(user):
            return
        if foreign := [group for group in wanted.groups if group not in user.groups]:
            raise access_denied(
                user, f'generate a token for the group "{foreign[0]}", of which it is not a member'
            )
        if wanted.name.startswith(SYSTEM):
            raise access_denied(
                user, f'generate a token for "{wanted.name}": the prefix {SYSTEM} is reserved'
            )
        if self._by_roles(user):
            own = self._rules_of(user)
            more = any(rule not in own for rule in self._rules_of(wanted))
        else:
            subjects = [getattr(self._static, name) for name in self._static.__struct_fields__]
            more = any(permits(each, wanted) and not permits(each, user) for each in subjects)
        if more:
            raise access_denied(user, f'generate a token for "{wanted.name}", which has more rights')

    def authorize_inspection(self, user: User, access: Look, proxy: ResourceKey) -> None:
        """Authorize inspecting a proxy, given by the key of its Dataplane or zone proxy."""
        require_mesh(user, proxy.mesh)
        what, subjects = _STATIC[access]
        if not self._by_roles(user):
            require(subjects(self._static), user, what)
        elif not roles.may_view(self._rules_of(user), access, KINDS[proxy.kind], proxy):
            raise access_denied(user, what)

    def authorize_tap(self, user: User, mesh: str = "", service: str = "") -> None:
        """Authorize seeing the requests of a service; without one, of some service."""
        what = f'tap the service "{service}"' if service else "tap services"
        if not self._by_roles(user):
            require(self._static.tap, user, what)
            return
        rules, key = self._rules_of(user), ResourceKey("MeshService", mesh, service)
        may_tap = (
            roles.may_view(rules, "TAP", KINDS[key.kind], key) if service else roles.may_access(rules, "TAP")
        )
        if not (may_tap or roles.may_everything(rules)):
            raise access_denied(user, what)

    def authorize_settings(self, user: User) -> None:
        """Authorize reading the settings of the control plane."""
        if not self._by_roles(user):
            require(self._static.control_plane_metadata, user, _METADATA)
        elif not roles.may_access(
            self._rules_of(user), "VIEW_CONTROL_PLANE_METADATA", "GENERATE_DATAPLANE_TOKEN"
        ):
            raise access_denied(user, _METADATA)

    def authorize_operation(self, user: User) -> None:
        """Authorize changing the cluster, and downloading a backup of it."""
        if not self.is_administrator(user):
            raise access_denied(user, "operate the cluster")

    def _refuse_without_role(self, user: User) -> None:
        if self._by_roles(user) or self.is_administrator(user):
            return
        if writes_need_role(self._config, self._live.view):
            raise access_denied(
                user, "write without a role; get a token from `raftmesh generate user-token --role`"
            )

    def _by_roles(self, user: User) -> bool:
        return self._is_rbac or ready_roles.is_limited(user)

    def is_administrator(self, user: User) -> bool:
        """Return whether the user may operate the cluster."""
        if self._by_roles(user):
            return roles.may_everything(self._rules_of(user))
        return permits(self._static.admin_resources, user)

    def _rules_of(self, user: User) -> Rules:
        user_rules = self._rules.get(user)
        if user_rules is None:
            if len(self._rules) >= ACCESS_USERS_MAX:
                self._rules.clear()
            if ready_roles.is_limited(user):
                user_rules = ready_roles.rules_of(user, reaches_pods=self._reaches_pods)
            else:
                user_rules = roles.rules_of(self._live.view, user)
            self._rules[user] = user_rules
        return user_rules

    def _follow(self, view: View, changes: Changes, commit: Commit | None) -> None:
        """Drop the cached rules when a role or binding has changed."""
        if not _ROLE_EVENTS.isdisjoint(changes.index_keys):
            self._rules.clear()
