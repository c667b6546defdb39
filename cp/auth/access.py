"""Authorize API requests, by lists of users in the settings or by roles, as `access.type` selects.

With `static`, most of the API is open to every accepted client, as in Kuma. Endpoints that create tokens or return
keys are restricted to the users and groups in the settings. In the strict security profile, so are writes.

With `rbac`, every write, token and proxy inspection needs a role (cp/auth/roles.py). Roles are resources. Each user's
rules are cached until a role or a binding changes.

With either type, a user who has a built-in role, such as read-only, has exactly the rights of that role.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import replace
from typing import Literal

from cp.auth import builtin_roles, role_rules, roles
from cp.auth.proxy_binding import is_foreign_name
from cp.auth.rights import Right
from cp.auth.roles import ROLE_KINDS, Edit, Rules
from cp.auth.users import SYSTEM, User, mesh_of, sees_mesh
from cp.http_errors import Problem
from cp.limits import ACCESS_DECISIONS_MAX, ACCESS_USERS_MAX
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

_ROLE_EVENTS = frozenset((KIND, kind, None) for kind in ROLE_KINDS)

type Token = Literal[
    "GENERATE_DATAPLANE_TOKEN", "GENERATE_USER_TOKEN", "GENERATE_ZONE_TOKEN", "GENERATE_ZONE_CP_TOKEN"
]
type Look = Literal["VIEW_CONFIG_DUMP", "VIEW_STATS", "VIEW_CLUSTERS"]
# For each access: its name in error messages, and the setting that lists who has it.
_STATIC: dict[str, tuple[str, Callable[[StaticAccess], Subjects]]] = {
    "GENERATE_DATAPLANE_TOKEN": ("generate dataplane token", lambda static: static.generate_dp_token),
    "GENERATE_USER_TOKEN": ("generate user token", lambda static: static.generate_user_token),
    "GENERATE_ZONE_TOKEN": ("generate zone token", lambda static: static.generate_zone_token),
    "GENERATE_ZONE_CP_TOKEN": ("generate zone token", lambda static: static.generate_zone_token),
    "VIEW_CONFIG_DUMP": ("view config dump", lambda static: static.view_config_dump),
    "VIEW_STATS": ("view stats", lambda static: static.view_stats),
    "VIEW_CLUSTERS": ("view clusters", lambda static: static.view_clusters),
    "METADATA": (
        "access the configuration of the control plane",
        lambda static: static.control_plane_metadata,
    ),
}
# The routes for which any one of several permissions suffices.
_ALTERNATIVES = {
    "GENERATE_ZONE_TOKEN": ("GENERATE_ZONE_TOKEN", "GENERATE_ZONE_CP_TOKEN"),
    "METADATA": ("VIEW_CONTROL_PLANE_METADATA", "GENERATE_DATAPLANE_TOKEN"),
}


def permits(subjects: Subjects, user: User) -> bool:
    """Return whether an allow list from the settings contains the user, or one of the user's groups."""
    return user.name in subjects.users or any(group in subjects.groups for group in user.groups)


def require_mesh(user: User, mesh: str) -> None:
    """Raise an HTTP 403 error if the user is limited to other meshes. The mesh "" means cluster-wide resources."""
    if not sees_mesh(user, mesh):
        raise access_denied(user, "access anything outside its own meshes; name one of them, as with --mesh")


def access_denied(user: User, what: str) -> Problem:
    """Return the HTTP 403 error "user … cannot <what>", worded as Kuma words it."""
    return Problem(403, "Access Denied", f'user "{user}" cannot {what}')


def _check_profile_name(user: User, edit: Edit) -> None:
    """Check that no label redirects a MeshServiceProfile, since an owner's right to it goes by its name."""
    profile = edit.after
    if profile is None or profile.kind != "MeshServiceProfile":
        return
    if profile.namespace or profile.display_name != profile.name:
        raise access_denied(
            user, "give a MeshServiceProfile a namespace or display name; name it after its service"
        )


def _check_within_mesh(user: User, edit: Edit) -> None:
    """Raise an HTTP 403 error if the old or the new version of a written resource affects other meshes."""
    for resource in filter(None, edit):
        for use in uses_of(resource.kind, plain(resource.spec), Context()):
            if use.effect is ALL_MESHES:
                raise access_denied(user, f"write this {resource.kind}: {use.reason}")


def _check_no_pod_identity(user: User, edit: Edit, *, reaches_pods: bool) -> None:
    """Raise an HTTP 403 error if a written Dataplane has labels or tags with which it could pose as a Kubernetes pod.

    Args:
        reaches_pods: Whether this control plane runs on Kubernetes or is the global one. If not, only a namespace is
            refused.
    """
    if edit.after is None or edit.after.kind != "Dataplane":
        return
    for claim in claims_of_pods(edit.after):
        # Without Kubernetes, a service may be named like a pod's. A namespace would still count in other zones.
        if reaches_pods or claim.startswith(f"{K8S_NAMESPACE}="):
            raise access_denied(
                user, f"write this Dataplane: only pods may have the label or tag {claim:.300}; remove it"
            )


class Access:
    """Authorizes API requests. Each `authorize_` method raises an HTTP 403 error if the user lacks the right."""

    def __init__(self, config: Config, live: LiveView) -> None:
        self._config = config
        self._static = config.access.static
        self._is_rbac = config.access.type == "rbac"
        self._reaches_pods = config.on_kubernetes or config.mode == "global"
        self._live = live
        self._rules: dict[User, Rules] = {}
        self._decisions: dict[tuple[User, Hashable], bool] = {}
        if self._is_rbac:
            live.subscribe(self._follow)

    def with_role_meshes(self, user: User) -> User:
        """Return an authenticated user together with the meshes to which the user's roles are limited."""
        meshes = roles.meshes_of(self._rules_of(user)) if self._by_roles(user) else None
        return user if meshes is None else replace(user, role_meshes=meshes)

    def authorize_discovery(self, user: User) -> None:
        """Check that the user may list the proxies that Prometheus scrapes."""
        if builtin_roles.PREFIX + builtin_roles.PROMETHEUS not in user.groups:
            self.authorize_path(user, Right.READ)

    def authorize_path(self, user: User, right: Right) -> None:
        """Check that the user has the right that an API route declares, for at least some resource.

        This runs before the request body is read. The handler then authorizes the specific resource.
        """
        if builtin_roles.is_limited(user) and not self._rules_of(user):
            raise access_denied(user, "use the API with this role")
        if right is Right.OPERATE:
            if not self.is_administrator(user):
                raise access_denied(user, "operate the cluster")
        elif right is Right.WRITE:
            self._refuse_without_role(user)
            if self._by_roles(user) and not roles.may_access(self._rules_of(user), *roles.WRITES):
                if builtin_roles.is_limited(user):
                    raise access_denied(user, f"access the resource: {builtin_roles.WRITERS}")
                raise access_denied(user, "access the resource")
        elif right is Right.TAP:
            self.authorize_tap(user)
        elif right.name in _STATIC:
            accesses = _ALTERNATIVES.get(right.name, (right.name,))
            self._require(user, right.name, lambda rules: roles.may_access(rules, *accesses))

    def _require(self, user: User, access: str, is_granted: Callable[[Rules], bool]) -> None:
        """Check an access by the user's rules if roles decide, and otherwise by its allow list in the settings."""
        what, subjects = _STATIC[access]
        is_allowed = (
            is_granted(self._rules_of(user))
            if self._by_roles(user)
            else permits(subjects(self._static), user)
        )
        if not is_allowed:
            raise access_denied(user, what)

    def authorize_resource(self, user: User, kind: Kind, key: ResourceKey, edit: Edit | None = None) -> None:
        """Check that the user may read or write one resource.

        Args:
            edit: The resource before and after a write, or None for a read.
        """
        require_mesh(user, mesh_of(key))
        if edit is None:
            self._authorize_read(user, kind, key)
        elif self._by_roles(user):
            self._authorize_write_by_roles(user, kind, edit)
        else:
            # Roles have no effect now, but would grant rights as soon as RBAC is turned on.
            if (kind.admin_only or kind.name in ROLE_KINDS) and not self.is_administrator(user):
                raise access_denied(user, f'access the resource of type "{kind.name}"')
            self._refuse_without_role(user)

    def _authorize_read(self, user: User, kind: Kind, key: ResourceKey) -> None:
        if not kind.admin_only or self.is_administrator(user):
            return
        if not (self._by_roles(user) and roles.may_read_secret(self._rules_of(user), kind, key)):
            raise access_denied(user, f'access the resource of type "{kind.name}"')

    def _authorize_write_by_roles(self, user: User, kind: Kind, edit: Edit) -> None:
        if not roles.may_write(self._rules_of(user), edit):
            if kind.is_policy and builtin_roles.owns_a_service(user):
                raise access_denied(user, f"access the resource: {builtin_roles.SERVICE_SCOPE}")
            raise access_denied(user, "access the resource")
        if builtin_roles.is_limited(user):
            # Rules limit where an owner may write. These checks limit the effect on other owners.
            _check_within_mesh(user, edit)
            _check_profile_name(user, edit)
            _check_no_pod_identity(user, edit, reaches_pods=self._reaches_pods)

    def authorize_token(
        self,
        user: User,
        access: Token,
        mesh: str = "",
        tags: Mapping[str, Sequence[str]] | None = None,
        name: str = "",
    ) -> None:
        """Check that the user may generate a token.

        Args:
            access: The permission for the type of token.
            mesh: The mesh of a proxy token.
            tags: The tag values that a proxy token allows.
            name: The proxy name in a proxy token, or "" if it is valid for any name.
        """
        require_mesh(user, mesh)
        self._require(user, access, lambda rules: roles.may_generate(rules, access, mesh, tags))
        is_limited = builtin_roles.is_limited(user)
        owns_only_services = is_limited and not roles.may_generate(self._rules_of(user), access, mesh)
        if name and owns_only_services:
            self._authorize_proxy_name(user, mesh, name, (tags or {})[SERVICE_TAG])

    def _authorize_proxy_name(self, user: User, mesh: str, name: str, services: Sequence[str]) -> None:
        """Check that a service owner names a proxy after its own service, since policies can select proxies by name."""
        what = f'generate dataplane token for the name "{name}"'
        prefix = f"{services[0]}-"
        if not f"{name}-".startswith(prefix):
            raise access_denied(user, f'{what}, which must begin with "{prefix}"')
        # The prefix is not enough: `web-admin-1` begins with `web-`, but may belong to the service `web-admin`.
        if is_foreign_name(self._live.view, mesh, name, set(services)):
            raise access_denied(
                user, f"{what}, which belongs to another service or is selected by a resource"
            )

    def authorize_user_token(self, user: User, wanted: User) -> None:
        """Check that `user` may generate a token for the user `wanted`, and gains no rights by doing so."""
        self.authorize_token(user, "GENERATE_USER_TOKEN")
        if self.is_administrator(user):
            return
        # Even a group without rights is refused, because it may be given some later.
        for group in wanted.groups:
            if group not in user.groups:
                raise access_denied(
                    user, f'generate a token for the group "{group}", of which it is not a member'
                )
        if wanted.name.startswith(SYSTEM):
            raise access_denied(
                user, f'generate a token for "{wanted.name}": the prefix {SYSTEM} is reserved'
            )
        # Rights can also be granted to a user name.
        if self._has_more_rights(wanted, than=user):
            raise access_denied(user, f'generate a token for "{wanted.name}", which has more rights')

    def _has_more_rights(self, user: User, *, than: User) -> bool:
        if self._by_roles(than):
            known_rules = self._rules_of(than)
            return any(rule not in known_rules for rule in self._rules_of(user))
        allow_lists = [getattr(self._static, name) for name in self._static.__struct_fields__]
        return any(permits(subjects, user) and not permits(subjects, than) for subjects in allow_lists)

    def authorize_inspection(self, user: User, access: Look, proxy: ResourceKey) -> None:
        """Check that the user may read a proxy's Envoy config dump, statistics or clusters, as `access` selects."""
        require_mesh(user, proxy.mesh)
        self._require(user, access, lambda rules: roles.may_view(rules, access, KINDS[proxy.kind], proxy))

    def authorize_tap(self, user: User, mesh: str = "", service: str = "") -> None:
        """Check that the user may watch a service's live requests. Without `service`, any one service suffices."""
        rules = self._rules_of(user) if self._by_roles(user) else None
        key = ResourceKey("MeshService", mesh, service)
        if rules is None:
            may_tap = permits(self._static.tap, user)
        elif service:
            may_tap = roles.may_view(rules, "TAP", KINDS[key.kind], key) or roles.may_everything(rules)
        else:
            may_tap = roles.may_access(rules, "TAP") or roles.may_everything(rules)
        if not may_tap:
            raise access_denied(user, f'tap the service "{service}"' if service else "tap services")

    def _refuse_without_role(self, user: User) -> None:
        if self._by_roles(user) or self.is_administrator(user):
            return
        if writes_need_role(self._config, self._live.view):
            raise access_denied(
                user, "write without a role; get a token from `raftmesh generate user-token --role`"
            )

    def _by_roles(self, user: User) -> bool:
        """Return whether roles decide this user's rights, rather than the allow lists in the settings."""
        return self._is_rbac or builtin_roles.is_limited(user)

    def is_administrator(self, user: User) -> bool:
        """Return whether the user has full rights, by the setting `adminResources` or by an unrestricted role."""
        if self._by_roles(user):
            return roles.may_everything(self._rules_of(user))
        return permits(self._static.admin_resources, user)

    def remembered(self, user: User, question: Hashable, decide: Callable[[], bool]) -> bool:
        """Return a costly decision about a user's rights, which is made again only after a role has changed."""
        decisions = self._decisions  # a thread must not add an outdated decision to the next dictionary
        decision = decisions.get((user, question))
        if decision is None:
            if len(decisions) >= ACCESS_DECISIONS_MAX:
                decisions.clear()
            decision = decisions[user, question] = decide()
        return decision

    def _rules_of(self, user: User) -> Rules:
        user_rules = self._rules.get(user)
        if user_rules is None:
            if len(self._rules) >= ACCESS_USERS_MAX:
                self._rules.clear()
            if builtin_roles.is_limited(user):
                user_rules = role_rules.rules_of(user, reaches_pods=self._reaches_pods)
            else:
                user_rules = roles.rules_of(self._live.view, user)
            self._rules[user] = user_rules
        return user_rules

    def _follow(self, view: View, changes: Changes, commit: Commit | None) -> None:
        """Drop the cached rules when a role or binding has changed."""
        if not _ROLE_EVENTS.isdisjoint(changes.index_keys):
            self._rules.clear()
            self._decisions = {}
