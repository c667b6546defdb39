"""What AccessRoles grant to a user: pure functions of the roles, the resource and its contents.

A rule grants an access to resources by kind, name and mesh; with `when`, only if the contents meet one of
its qualifiers. Everything that is not granted is refused: no rule revokes a right.

Contents are evaluated in parts. A qualifier with `to` covers only entries of `to`, and one with `from` only entries of
`from`; `rules` and `default` need a qualifier with neither. The backends of a route count as entries of `to`. A
qualifier that names a field which the kind does not have is never met. The semantics follow Kong Mesh's documentation
of its RBAC, and the narrower reading where that is ambiguous or unsafe (docs/adr/0015, 0061).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from cp.auth.users import User
from mesh.kinds.base import Kind
from mesh.kinds.security.accessrole import (
    ACCESS_ROLE,
    ACCESS_ROLE_BINDING,
    AccessRole,
    AccessRoleBinding,
    Qualifier,
    RefMatch,
    RefSection,
    Rule,
)
from mesh.reader import Reader
from mesh.registry import KINDS
from mesh.resource import MESH, PROTOCOL_TAG, SERVICE_TAG, WORKLOAD, Resource, ResourceKey

ROLE_KINDS = ("AccessRole", "AccessRoleBinding")
WRITES = frozenset({"CREATE", "UPDATE", "DELETE"})
ANY_MESH = "*"
Rules = tuple[Rule, ...]


def rules_of(reader: Reader, user: User) -> Rules:
    """Return the rules of all roles that are bound to the user, or to a group of the user."""
    names: dict[str, None] = {}
    for resource in ACCESS_ROLE_BINDING.list(reader):
        binding: AccessRoleBinding = resource.spec
        if any(_is_subject(subject.type, subject.name, user) for subject in binding.subjects):
            names |= dict.fromkeys(binding.roles)
    rules: list[Rule] = []
    for name in names:
        stored = ACCESS_ROLE.get(reader, "", name)
        if stored is not None:
            role: AccessRole = stored.spec
            rules += role.rules
    return tuple(rules)


def _is_subject(kind: str, name: str, user: User) -> bool:
    return name == user.name if kind == "User" else name in user.groups


class Edit(NamedTuple):
    """The change of one resource: `before` is None for a creation, `after` for a deletion."""

    before: Resource | None
    after: Resource | None


# --- decisions ----------------------------------------------------------------------------


def may_write(rules: Rules, edit: Edit) -> bool:
    """Return whether a resource may be created, deleted or changed in this way.

    A change requires the right to both the old and the new contents; otherwise it could take over a resource.
    """
    access = "CREATE" if edit.before is None else "DELETE" if edit.after is None else "UPDATE"
    contents = [content for content in edit if content is not None]
    return all(_grants_content(rules, access, content) for content in contents)


def may_read_secret(rules: Rules, kind: Kind, key: ResourceKey) -> bool:
    """Return whether a resource of a restricted kind may be read: this requires the right to write it.

    key: without a name for the whole list.
    """
    return any(WRITES & set(rule.access) and not rule.when and _covers(rule, kind, key) for rule in rules)


def may_view(rules: Rules, access: str, kind: Kind, key: ResourceKey) -> bool:
    """Return whether the configuration or statistics of a proxy may be read."""
    return any(access in rule.access and not rule.when and _covers(rule, kind, key) for rule in rules)


def may_generate(
    rules: Rules, access: str, mesh: str = "", tags: Mapping[str, Sequence[str]] | None = None
) -> bool:
    """Return whether a token may be generated. Kinds and names of a rule refer to resources, not to tokens.

    mesh, tags: of a proxy's token.
    """
    for rule in rules:
        if access not in rule.access or rule.mesh not in ("", ANY_MESH, mesh):
            continue
        if not rule.when or any(_fits_token(qualifier, tags or {}) for qualifier in rule.when):
            return True
    return False


def may_access(rules: Rules, *accesses: str) -> bool:
    """Return whether one of the accesses is granted for any resource."""
    return any(access in rule.access for rule in rules for access in accesses)


def may_everything(rules: Rules) -> bool:
    """Return whether a rule allows writing every resource, which includes the right to operate the cluster."""
    return any(
        set(rule.access) >= WRITES and not (rule.types or rule.names or rule.mesh or rule.when)
        for rule in rules
    )


def _grants_content(rules: Rules, access: str, resource: Resource) -> bool:
    kind = KINDS[resource.kind]
    return any(
        access in rule.access
        and _covers(rule, kind, resource.key)
        and (not rule.when or _meets(rule.when, kind, resource.spec, resource.namespace))
        for rule in rules
    )


def _covers(rule: Rule, kind: Kind, key: ResourceKey) -> bool:
    if rule.types and kind.name not in rule.types:
        return False
    if rule.names and key.name not in rule.names:
        return False
    if not rule.mesh:
        return True
    return kind.scope == "mesh" and rule.mesh in (ANY_MESH, key.mesh)


# --- content ------------------------------------------------------------------------------


def _meets(when: Sequence[Qualifier], kind: Kind, spec: Any, namespace: str) -> bool:
    """Whether the qualifiers cover every part of the contents of a resource with this namespace label."""
    fitting = [
        qualifier
        for qualifier in when
        if _fits_kind(qualifier, kind)
        and _fits_ref(qualifier.target_ref, getattr(spec, "target_ref", None))
        and _fits_selectors(qualifier, spec)
    ]
    if any(each.to is None and each.from_ is None for each in fitting):
        return True
    if not fitting or getattr(spec, "rules", None) or getattr(spec, "default", None) is not None:
        return False
    destinations = (_with_namespace(ref, namespace) for ref in _destinations(spec))
    to = _covered(destinations, [each.to for each in fitting])
    sources = _covered(
        (each.target_ref for each in getattr(spec, "from_", None) or ()), [each.from_ for each in fitting]
    )
    # A qualifier with both sections allows only that pair.
    alone = frozenset(at for at, each in enumerate(fitting) if each.to is None or each.from_ is None)
    return all((*to, *sources)) and all(
        outward & inward or (outward & alone and inward & alone) for outward in to for inward in sources
    )


def _destinations(spec: Any) -> Iterator[Any]:
    """The targets of `to`, and the backends to which its routes send or mirror requests, with the callers' identity."""
    for entry in getattr(spec, "to", None) or ():
        yield entry.target_ref
        for rule in getattr(entry, "rules", None) or ():
            mirrors = (each.request_mirror for each in getattr(rule.default, "filters", None) or ())
            for ref in (*(rule.default.backend_refs or ()), *(each.backend_ref for each in mirrors if each)):
                yield replace(ref, kind="MeshService") if ref.kind == "MeshServiceSubset" else ref


def _with_namespace(ref: Any, namespace: str) -> Any:
    """Return a reference as it is resolved: a name defaults to the policy's namespace label, which its author sets."""
    return replace(ref, namespace=namespace) if ref.name and not ref.namespace else ref


def _covered(refs: Iterable[Any], sections: Sequence[RefSection | None]) -> set[frozenset[int]]:
    """For each distinct reference, the positions of the sections that allow it."""
    return {
        frozenset(
            at for at, each in enumerate(sections) if each is not None and _fits_ref(each.target_ref, ref)
        )
        for ref in refs
    }


def _fits_kind(qualifier: Qualifier, kind: Kind) -> bool:
    """Whether the kind has every field that the qualifier names."""
    if qualifier.dp_token is not None or qualifier.sources or qualifier.destinations:
        return False
    if (qualifier.target_ref or qualifier.to or qualifier.from_) and not kind.is_policy:
        return False
    return (qualifier.to is None or kind.has_to) and (qualifier.from_ is None or kind.has_from)


def _fits_ref(wanted: RefMatch | None, ref: Any) -> bool:
    """Whether a targetRef is allowed. An absent one means the whole mesh."""
    if wanted is None:
        return True
    if ref is None:
        return wanted == RefMatch(kind="Mesh")
    return (
        wanted.kind == ref.kind
        and wanted.name in (None, ref.name)
        and wanted.namespace in (None, ref.namespace or "")
        and wanted.section_name in (None, ref.section_name)
        and _has_all(wanted.labels, ref.labels)
        and _has_all(wanted.tags, ref.tags)
        and not _is_overridden(wanted, ref)
    )


def _is_overridden(wanted: RefMatch, ref: Any) -> bool:
    """Whether a field that the qualifier leaves open replaces one that it requires, instead of narrowing it."""
    if wanted.name is None and not wanted.labels:
        return False
    tags = ref.tags or {}
    if ref.kind != "Dataplane" and ref.name and ref.labels and not (wanted.name and wanted.labels):
        return True
    return tags.get(SERVICE_TAG, ref.name) != ref.name or (MESH in tags and MESH not in (wanted.tags or {}))


def _fits_selectors(qualifier: Qualifier, spec: Any) -> bool:
    if qualifier.selectors is None:
        return True
    selectors = getattr(spec, "selectors", None)
    if not selectors:
        return False
    return all(_has_all(qualifier.selectors.match, selector.match) for selector in selectors)


def _has_all(wanted: Mapping[str, str] | None, given: Mapping[str, str] | None) -> bool:
    """Whether all wanted tags are given. More tags select fewer proxies, so they are allowed."""
    given = given or {}
    return all(name in given and _matches(value, given[name]) for name, value in (wanted or {}).items())


def _fits_token(qualifier: Qualifier, tags: Mapping[str, Sequence[str]]) -> bool:
    """Whether the token is limited to the values that the qualifier allows for each of its tags, and has no other
    tags: a proxy gets those of its token."""
    if qualifier.dp_token is None or not qualifier.dp_token.tags:
        return False
    allowed: dict[str, list[str]] = {}
    for tag in qualifier.dp_token.tags:
        allowed.setdefault(tag.name, []).append(tag.value)
    if WORKLOAD in tags and SERVICE_TAG in allowed:  # with a MeshIdentity, the workload is the proxy's name
        allowed.setdefault(WORKLOAD, allowed[SERVICE_TAG])
    if WORKLOAD in allowed:
        allowed.setdefault(SERVICE_TAG, allowed[WORKLOAD])
    if PROTOCOL_TAG in tags:
        allowed.setdefault(PROTOCOL_TAG, ["*"])
    return tags.keys() == allowed.keys() and all(
        bool(tags[name]) and all(any(_matches(each, value) for each in values) for value in tags[name])
        for name, values in allowed.items()
    )


def _matches(pattern: str, text: str) -> bool:
    """Whether `text` is the pattern, in which `*` stands for any text. Linear, whatever the pattern."""
    first, *rest = pattern.split("*")
    if not rest:
        return pattern == text
    last = rest.pop()
    if len(text) < len(first) + len(last) or not (text.startswith(first) and text.endswith(last)):
        return False
    at, end = len(first), len(text) - len(last)
    for part in rest:
        position = text.find(part, at, end)
        if position < 0:
            return False
        at = position + len(part)
    return True
