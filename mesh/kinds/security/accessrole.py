"""AccessRole and AccessRoleBinding: which users may write which resources, as in Kong Mesh's RBAC.

A role is a list of rules, and a binding gives roles to users and groups. Both are of global scope and are
never copied between zones and Global: each control plane has its own (cp/auth/roles.py applies them).
"""

from __future__ import annotations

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
    """Required tags; `*` in a value matches any text. match: their names and values."""

    match: Tags | None = None


class RefMatch(Model):
    """An allowed targetRef; absent fields match any value.

    kind, name, namespace, labels, sectionName, tags: what the targetRef must have in this field.
    """

    kind: RefKind
    name: str | None = None
    namespace: str | None = None
    labels: Labels | None = None
    section_name: str | None = None
    tags: Tags | None = None


class RefSection(Model):
    """One entry of `to` or `from`."""

    target_ref: RefMatch | None = None


class TokenTag(Model):
    """A tag to which the token must be limited. name, value: of the tag."""

    name: str
    value: str


class DpTokenMatch(Model):
    """The proxy tokens that may be generated."""

    tags: tuple[TokenTag, ...] = ()


class Qualifier(Model):
    """A condition on the contents of a resource. Absent fields match anything."""

    target_ref: RefMatch | None = None
    to: RefSection | None = None
    from_: RefSection | None = msgspec.field(default=None, name="from")
    sources: TagMatch | None = None
    destinations: TagMatch | None = None
    selectors: TagMatch | None = None
    dp_token: DpTokenMatch | None = None


class Rule(Model):
    """Grants `access` to resources of `types` (empty: all) called `names` (empty: all), in `mesh`
    (empty: anywhere, `*`: in any mesh), when one of the qualifiers is met.

    access: the allowed operations. types: kinds of resources. names: only resources with these names. mesh: only
    those of this mesh.
    """

    access: tuple[AccessKind, ...]
    types: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    mesh: str = ""
    when: tuple[Qualifier, ...] = ()


class AccessRole(Model):
    """A set of rights, which AccessRoleBindings give to users and groups."""

    rules: tuple[Rule, ...] = ()


class Subject(Model):
    """A user, or all members of a group. type: which of the two. name: as in tokens."""

    type: Literal["User", "Group"]
    name: str


class AccessRoleBinding(Model):
    """Gives roles to users and groups. roles: names of AccessRoles."""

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
    parts = (
        qualifier.target_ref,
        qualifier.to,
        qualifier.from_,
        qualifier.sources,
        qualifier.destinations,
        qualifier.selectors,
        qualifier.dp_token,
    )
    if all(part is None for part in parts):
        yield FieldError(path, "qualifier cannot be empty")
    for name, section in (("to", qualifier.to), ("from", qualifier.from_)):
        if section is not None and section.target_ref is None:
            yield FieldError(f"{path}.{name}.targetRef", "must be set")
    token = qualifier.dp_token
    if token is not None:
        if not token.tags:
            yield FieldError(f"{path}.dpToken.tags", EMPTY)
        for number, tag in enumerate(token.tags):
            yield from _not_empty((tag.name,), f"{path}.dpToken.tags", suffix=".name", start=number)


def validate_binding(resource: Resource[AccessRoleBinding], reader: Reader) -> Errors:
    binding = resource.spec
    for number, subject in enumerate(binding.subjects):
        if not subject.name:
            yield FieldError(f"subjects[{number}].name", EMPTY)
    yield from _not_empty(binding.roles, "roles")


def _not_empty(texts: Iterable[str], path: str, *, suffix: str = "", start: int = 0) -> Errors:
    for number, text in enumerate(texts, start):
        if not text:
            yield FieldError(f"{path}[{number}]{suffix}", EMPTY)


ACCESS_ROLE = Kind(
    name="AccessRole",
    scope="global",
    path="access-roles",
    arg="access-role",
    singular="Access Role",
    plural="Access Roles",
    spec_type=AccessRole,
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
    arg="access-role-binding",
    singular="Access Role Binding",
    plural="Access Role Bindings",
    spec_type=AccessRoleBinding,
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
