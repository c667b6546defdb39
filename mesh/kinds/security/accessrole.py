"""AccessRole and AccessRoleBinding: role-based access control for the API, in the format of Kong Mesh.

A role is a list of rules, and a binding grants roles to users and groups. Both have global scope and are never synced
between zones and Global: each control plane has its own. cp/auth/roles.py enforces them.
"""

from collections.abc import Iterable
from typing import Literal

import msgspec

from mesh.errors import FieldError
from mesh.kinds.base import Kds, Kind, Labels, Model, Tags
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import RefKind
from mesh.reader import Reader
from mesh.resource import Resource

AccessKind = Literal[
    "CREATE",
    "UPDATE",
    "DELETE",
    "GENERATE_DATAPLANE_TOKEN",
    "GENERATE_USER_TOKEN",
    "GENERATE_ZONE_TOKEN",
    "GENERATE_ZONE_CP_TOKEN",
    "VIEW_CONFIG_DUMP",
    "VIEW_STATS",
    "VIEW_CLUSTERS",
    "VIEW_CONTROL_PLANE_METADATA",
    "TAP",
]


class TagMatch(Model):
    """A condition on the tags in a resource's selectors.

    Attributes:
        match: The tags that a selector must have. `*` in a value matches any text.
    """

    match: Tags | None = None


class RefMatch(Model):
    """A pattern for the targetRefs that the rule allows. A field that is absent matches any value.

    Attributes:
        kind: The kind that the targetRef must have.
        name: The name that the targetRef must have.
        namespace: The namespace that the targetRef must have.
        labels: The labels that the targetRef must have. It may have further ones.
        section_name: The `sectionName` that the targetRef must have.
        tags: The tags that the targetRef must have. It may have further ones.
    """

    kind: RefKind
    name: str | None = None
    namespace: str | None = None
    labels: Labels | None = None
    section_name: str | None = None
    tags: Tags | None = None


class RefSection(Model):
    """A condition on the entries of a policy's `to` or `from` list."""

    target_ref: RefMatch | None = None


class TokenTag(Model):
    """A tag or label that the token must be limited to.

    Attributes:
        name: The name of the tag or label.
        value: The allowed value, or `*` for any.
    """

    name: str
    value: str


class DpTokenMatch(Model):
    """A condition on the proxy tokens that may be generated.

    Attributes:
        tags: The tags and labels of an allowed token. The list must cover all that the token has.
    """

    tags: tuple[TokenTag, ...] = ()


class Qualifier(Model):
    """A condition on the contents of a resource or token. All fields that are set must match.

    Attributes:
        target_ref: The pattern for a policy's top-level `targetRef`.
        to: The pattern for the entries of a policy's `to`, and for the backends and mirrors of a route.
        from_: The pattern for the entries of a policy's `from`.
        sources: Accepted for compatibility. It never matches, because no kind has `sources`.
        destinations: Accepted for compatibility. It never matches, because no kind has `destinations`.
        selectors: The pattern for the `selectors` of a MeshGateway.
    """

    target_ref: RefMatch | None = None
    to: RefSection | None = None
    from_: RefSection | None = msgspec.field(default=None, name="from")
    sources: TagMatch | None = None
    destinations: TagMatch | None = None
    selectors: TagMatch | None = None
    dp_token: DpTokenMatch | None = None


class Rule(Model):
    """A permission to perform some operations on some resources.

    Attributes:
        access: The operations that the rule allows.
        types: The resource kinds that the rule covers. If it is empty, all kinds, including secrets and roles.
        names: The resource names that the rule covers. If it is empty, all names.
        mesh: The mesh that the rule covers, or `*` for any mesh. If it is empty, the rule also covers resources that
            belong to no mesh.
        when: Conditions on the contents, of which at least one must match. If it is empty, any contents are allowed.
    """

    access: tuple[AccessKind, ...]
    types: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    mesh: str = ""
    when: tuple[Qualifier, ...] = ()


class AccessRole(Model):
    """A set of permissions, which AccessRoleBindings grant to users and groups."""

    rules: tuple[Rule, ...] = ()


class Subject(Model):
    """A user or a group that receives the roles.

    Attributes:
        type: Whether the subject is a single user or all members of a group.
        name: The name of the user or group, as it appears in user tokens.
    """

    type: Literal["User", "Group"]
    name: str


class AccessRoleBinding(Model):
    """A grant of AccessRoles to users and groups.

    Attributes:
        roles: The names of the AccessRoles to grant.
    """

    subjects: tuple[Subject, ...] = ()
    roles: tuple[str, ...] = ()


EMPTY = "cannot be empty"


def validate_role(resource: Resource[AccessRole], reader: Reader) -> Errors:
    role = resource.spec
    for number, rule in enumerate(role.rules):
        path = f"rules[{number}]"
        if not rule.access:
            yield FieldError(f"{path}.access", EMPTY)
        yield from _not_empty(rule.types, f"{path}.types")
        yield from _not_empty(rule.names, f"{path}.names")
        for at, qualifier in enumerate(rule.when):
            yield from _qualifier(qualifier, f"{path}.when[{at}]")


def _qualifier(qualifier: Qualifier, path: str) -> Errors:
    if qualifier == Qualifier():
        yield FieldError(path, "qualifier cannot be empty")
    for name, section in (("to", qualifier.to), ("from", qualifier.from_)):
        if section is not None and section.target_ref is None:
            yield FieldError(f"{path}.{name}.targetRef", "must be set")
    token = qualifier.dp_token
    if token is not None:
        if not token.tags:
            yield FieldError(f"{path}.dpToken.tags", EMPTY)
        for number, tag in enumerate(token.tags):
            if not tag.name:
                yield FieldError(f"{path}.dpToken.tags[{number}].name", EMPTY)


def validate_binding(resource: Resource[AccessRoleBinding], reader: Reader) -> Errors:
    binding = resource.spec
    for number, subject in enumerate(binding.subjects):
        if not subject.name:
            yield FieldError(f"subjects[{number}].name", EMPTY)
    yield from _not_empty(binding.roles, "roles")


def _not_empty(texts: Iterable[str], path: str) -> Errors:
    for number, text in enumerate(texts):
        if not text:
            yield FieldError(f"{path}[{number}]", EMPTY)


ACCESS_ROLE = Kind(
    name="AccessRole",
    scope="global",
    path="access-roles",
    spec_type=AccessRole,
    selectors=("rules",),
    wrapped=False,
    in_kumactl=False,
    kds=Kds.WRITABLE_ON_GLOBAL | Kds.WRITABLE_ON_ZONE,
    validate=validate_role,
    example="""
        # Allow changes to the timeouts and retries of the mesh default. Roles need `access.type: rbac`.
        name: tuner
        rules:
        - types: [MeshTimeout, MeshRetry]
          mesh: default
          access: [CREATE, UPDATE, DELETE]
    """,
)

ACCESS_ROLE_BINDING = Kind(
    name="AccessRoleBinding",
    scope="global",
    path="access-role-bindings",
    spec_type=AccessRoleBinding,
    selectors=("subjects",),
    wrapped=False,
    in_kumactl=False,
    kds=Kds.WRITABLE_ON_GLOBAL | Kds.WRITABLE_ON_ZONE,
    validate=validate_binding,
    example="""
        # Give the role admin to the members of the group platform.
        name: platform
        subjects:
        - {type: Group, name: platform}
        roles: [admin]
    """,
)
