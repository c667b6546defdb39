"""Evaluate role-based access control: decide whether the rules of a user's AccessRoles allow an action.

A rule grants actions on resources by kind, name and mesh. Its optional `when` lists *qualifiers*, which are conditions
on the resource's spec. Anything that no rule grants is refused, and no rule takes a right away.

A policy's spec is evaluated in parts. A qualifier with `to` covers only entries of `to`, and one with `from` only
entries of `from`. The sections `rules` and `default` need a qualifier with neither. A route's backends count as entries
of `to`. A qualifier that names a field which the kind lacks is never met.

The semantics follow Kong Mesh's documentation, and the narrower reading where that is ambiguous or unsafe. So a role
never grants more than it does there.
"""

import glob
from collections.abc import Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import product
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
type Rules = tuple[Rule, ...]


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
    """A write of one resource.

    Attributes:
        before: The stored resource, or None if the write creates it.
        after: The new resource, or None if the write deletes it.
    """

    before: Resource | None
    after: Resource | None


# --- decisions ----------------------------------------------------------------------------


def may_write(rules: Rules, edit: Edit) -> bool:
    """Return whether RBAC rules allow a creation, update or deletion. An update needs rights to both versions."""
    if edit.before is None:
        access = "CREATE"
    elif edit.after is None:
        access = "DELETE"
    else:
        access = "UPDATE"
    # Without the check of the old version, a user could overwrite somebody else's resource.
    return all(_grants_content(rules, access, version) for version in edit if version is not None)


def may_read_secret(rules: Rules, kind: Kind, key: ResourceKey) -> bool:
    """Return whether RBAC rules allow reading a secret, which takes an unconditional right to write it.

    Args:
        key: The secret. An empty name asks for the right to list all of them.
    """
    return any(WRITES & set(rule.access) and not rule.when and _covers(rule, kind, key) for rule in rules)


def may_view(rules: Rules, access: str, kind: Kind, key: ResourceKey) -> bool:
    """Return whether an unconditional RBAC rule grants an inspection, such as VIEW_STATS, of a proxy or service."""
    return any(access in rule.access and not rule.when and _covers(rule, kind, key) for rule in rules)


def may_generate(
    rules: Rules, access: str, mesh: str = "", tags: Mapping[str, Sequence[str]] | None = None
) -> bool:
    """Return whether RBAC rules allow generating a token. A rule's resource kinds and names do not apply to tokens.

    Args:
        access: The permission for the type of token.
        mesh: The mesh of a proxy token.
        tags: The tag values that a proxy token allows.
    """
    for rule in rules:
        if access not in rule.access or rule.mesh not in ("", ANY_MESH, mesh):
            continue
        if not rule.when or any(_fits_token(qualifier, tags or {}) for qualifier in rule.when):
            return True
    return False


def may_access(rules: Rules, *accesses: str) -> bool:
    """Return whether any RBAC rule grants one of these actions, regardless of the resources to which it is limited."""
    return any(access in rule.access for rule in rules for access in accesses)


def may_everything(rules: Rules) -> bool:
    """Return whether a rule allows writing every resource, which includes the right to operate the cluster."""
    return any(
        set(rule.access) >= WRITES and not (rule.types or rule.names or rule.mesh or rule.when)
        for rule in rules
    )


def meshes_of(rules: Rules) -> frozenset[str] | None:
    """Return the meshes that RBAC rules are about; None if one of them covers more, or none names a mesh."""
    meshes: set[str] = set()
    for rule in rules:
        if rule.mesh not in ("", ANY_MESH):
            meshes.add(rule.mesh)
        elif rule.types == ("Mesh",) and rule.names:
            meshes.update(rule.names)
        elif set(rule.access) - {"VIEW_CONTROL_PLANE_METADATA"}:
            return None
    return frozenset(meshes) or None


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
    # A rule for meshes, even for all of them, must not cover cluster-wide resources such as roles.
    return kind.scope == "mesh" and rule.mesh in (ANY_MESH, key.mesh)


# --- content ------------------------------------------------------------------------------


def _meets(when: Sequence[Qualifier], kind: Kind, spec: Any, namespace: str) -> bool:
    """Return whether the `when` conditions of an RBAC rule together allow every part of a resource's spec.

    Args:
        namespace: The resource's namespace label, in which references without a namespace are resolved.
    """
    applicable = [
        qualifier
        for qualifier in when
        if _fits_kind(qualifier, kind)
        and _fits_ref(qualifier.target_ref, getattr(spec, "target_ref", None))
        and _fits_selectors(qualifier, spec)
    ]
    if not applicable:
        return False
    if any(qualifier.to is None and qualifier.from_ is None for qualifier in applicable):
        return True
    # These sections can affect any traffic, so a qualifier for certain peers does not cover them.
    if getattr(spec, "rules", None) or getattr(spec, "default", None) is not None:
        return False
    return _allows_peers(applicable, spec, namespace)


def _allows_peers(qualifiers: Sequence[Qualifier], spec: Any, namespace: str) -> bool:
    """Return whether RBAC conditions allow each destination and each source in a policy, and each pair of the two."""
    destinations = [_with_namespace(ref, namespace) for ref in _destinations(spec)]
    sources = [entry.target_ref for entry in getattr(spec, "from_", None) or ()]
    destination_matches = _matching_qualifiers(destinations, [qualifier.to for qualifier in qualifiers])
    source_matches = _matching_qualifiers(sources, [qualifier.from_ for qualifier in qualifiers])
    if not all(destination_matches) or not all(source_matches):
        return False
    # A qualifier with both `to` and `from` allows only that pair. Those with one section combine freely.
    one_sided = {
        index for index, qualifier in enumerate(qualifiers) if qualifier.to is None or qualifier.from_ is None
    }
    for for_destination, for_source in product(destination_matches, source_matches):
        is_allowed_as_pair = for_destination & for_source
        is_allowed_separately = for_destination & one_sided and for_source & one_sided
        if not (is_allowed_as_pair or is_allowed_separately):
            return False
    return True


def _destinations(spec: Any) -> Iterator[Any]:
    """Yield every destination that a policy refers to: the targets of `to`, and its route and mirror backends."""
    for entry in getattr(spec, "to", None) or ():
        yield entry.target_ref
        # Backends count because requests reach them with the identity of the caller, not of the route's author.
        for rule in getattr(entry, "rules", None) or ():
            for ref in _backends(rule.default):
                # A right to a service includes its subsets.
                yield replace(ref, kind="MeshService") if ref.kind == "MeshServiceSubset" else ref


def _backends(route: Any) -> Iterator[Any]:
    yield from route.backend_refs or ()
    for route_filter in getattr(route, "filters", None) or ():
        if route_filter.request_mirror:
            yield route_filter.request_mirror.backend_ref


def _with_namespace(ref: Any, namespace: str) -> Any:
    """Fill in the policy's namespace if a reference has a name but no namespace, as happens when it is resolved."""
    return replace(ref, namespace=namespace) if ref.name and not ref.namespace else ref


def _matching_qualifiers(refs: Iterable[Any], sections: Sequence[RefSection | None]) -> set[frozenset[int]]:
    """Return, for each targetRef, the indexes of the RBAC conditions that allow it. Equal results appear once.

    Args:
        sections: The `to` section of each condition, or the `from` section of each; None where it has none.
    """
    allowed = {index: section.target_ref for index, section in enumerate(sections) if section is not None}
    matches = set()
    for ref in refs:
        matches.add(frozenset(index for index, wanted in allowed.items() if _fits_ref(wanted, ref)))
    return matches


def _fits_kind(qualifier: Qualifier, kind: Kind) -> bool:
    """Return whether an RBAC condition can apply to a resource kind: the kind has every field that it constrains."""
    if qualifier.dp_token is not None or qualifier.sources or qualifier.destinations:
        return False
    if (qualifier.target_ref or qualifier.to or qualifier.from_) and not kind.is_policy:
        return False
    return (qualifier.to is None or kind.has_to) and (qualifier.from_ is None or kind.has_from)


def _fits_ref(wanted: RefMatch | None, ref: Any) -> bool:
    """Return whether a policy's targetRef stays within the target that an RBAC condition allows.

    Args:
        wanted: The allowed target, or None if any is allowed.
        ref: The targetRef, or None if the policy targets the whole mesh.
    """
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
    """Return whether a targetRef has the name or labels that RBAC requires, but another field redirects it."""
    if wanted.name is None and not wanted.labels:
        return False
    # Except for Dataplanes, only one of name and labels takes effect, and it may be the unchecked one.
    if ref.kind != "Dataplane" and ref.name and ref.labels and not (wanted.name and wanted.labels):
        return True
    tags = ref.tags or {}
    names_other_service = tags.get(SERVICE_TAG, ref.name) != ref.name
    names_other_mesh = MESH in tags and MESH not in (wanted.tags or {})
    return names_other_service or names_other_mesh


def _fits_selectors(qualifier: Qualifier, spec: Any) -> bool:
    if qualifier.selectors is None:
        return True
    selectors = getattr(spec, "selectors", None)
    if not selectors:
        return False
    return all(_has_all(qualifier.selectors.match, selector.match) for selector in selectors)


def _has_all(wanted: Mapping[str, str] | None, given: Mapping[str, str] | None) -> bool:
    """Return whether a selector matches all required tag patterns. Extra tags only narrow it, so they are allowed."""
    given = given or {}
    return all(name in given and _matches(value, given[name]) for name, value in (wanted or {}).items())


def _fits_token(qualifier: Qualifier, tags: Mapping[str, Sequence[str]]) -> bool:
    """Return whether a requested proxy token has exactly the tags that an RBAC condition lists, with allowed values."""
    patterns = _allowed_token_tags(qualifier, tags)
    # A missing tag would leave its value to the proxy. An additional one could match other owners' selectors.
    if not patterns or tags.keys() != patterns.keys():
        return False
    for name, values in tags.items():
        if not values:
            return False
        for value in values:
            if not any(_matches(pattern, value) for pattern in patterns[name]):
                return False
    return True


def _allowed_token_tags(qualifier: Qualifier, tags: Mapping[str, Sequence[str]]) -> dict[str, list[str]]:
    """Return the value patterns that an RBAC condition allows for each tag of a proxy token, including implied tags."""
    if qualifier.dp_token is None or not qualifier.dp_token.tags:
        return {}
    patterns: dict[str, list[str]] = {}
    for tag in qualifier.dp_token.tags:
        patterns.setdefault(tag.name, []).append(tag.value)
    # Either the service or the workload can become the proxy's identity, so a limit on one applies to the other.
    if WORKLOAD in tags and SERVICE_TAG in patterns:
        patterns.setdefault(WORKLOAD, patterns[SERVICE_TAG])
    if WORKLOAD in patterns:
        patterns.setdefault(SERVICE_TAG, patterns[WORKLOAD])
    # The protocol is no part of an identity.
    if PROTOCOL_TAG in tags:
        patterns.setdefault(PROTOCOL_TAG, ["*"])
    return patterns


def _matches(pattern: str, text: str) -> bool:
    """Return whether `text` matches a pattern in which `*` is a wildcard. No pattern causes backtracking."""
    return fnmatchcase(text, "*".join(map(glob.escape, pattern.split("*"))))
