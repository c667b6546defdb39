"""Updates the default policies of an existing mesh, and keeps the edits of its users. Pure.

It is a three-way merge of the stored policies and the current defaults, with Kuma's defaults as the common ancestor.

An upgrade never does this by itself, because it changes what requests experience.
"""

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

import msgspec

from mesh.admission.defaults import RESPONSE_TIMEOUT, default_documents
from mesh.admission.kuma_defaults import kuma_default_policies
from mesh.documents.codec import decode
from mesh.documents.json_form import plain
from mesh.formats.durations import canonical
from mesh.kinds.mesh import Mesh
from mesh.policy.fallbacks import FALLBACKS, is_fallback_policy
from mesh.policy.initial import is_default_policy
from mesh.resource import Resource
from raftmesh_base.json_types import Json

_LISTS = ("to", "from", "rules")


class _Scope(NamedTuple):
    """The traffic that an entry configures. Kuma's versions divide the entries among policies differently."""

    kind: str
    is_gateway: bool
    is_outbound: bool


def _entries(kind: str, spec: Mapping[str, Any]) -> Iterator[tuple[_Scope, Json]]:
    is_gateway = list(spec.get("targetRef", {}).get("proxyTypes", ())) == ["Gateway"]
    for field in _LISTS:
        for entry in spec.get(field, ()):
            yield _Scope(kind, is_gateway, field == "to"), entry


def _configs(documents: Iterable[Json]) -> dict[_Scope, Json]:
    return {
        scope: entry["default"]
        for document in documents
        for scope, entry in _entries(document["type"], document["spec"])
    }


def _is_fallback(document: Json) -> bool:
    return is_fallback_policy(document["type"], document["mesh"], document["name"])


_OLD = _configs(kuma_default_policies(""))
_NEW = _configs(document for document in default_documents("", is_3_0=False) if not _is_fallback(document))
# The values of our own former defaults that cut slow responses.
_SILENCE_LIMIT = {"http": {"streamIdleTimeout": "24h"}}
_RETIRED: dict[_Scope, Json] = {
    _Scope("MeshRetry", is_gateway=False, is_outbound=True): {"http": {"perTryTimeout": RESPONSE_TIMEOUT}},
    _Scope("MeshTimeout", is_gateway=False, is_outbound=True): _SILENCE_LIMIT,
    _Scope("MeshTimeout", is_gateway=True, is_outbound=True): _SILENCE_LIMIT,
    _Scope("MeshTimeout", is_gateway=True, is_outbound=False): {"idleTimeout": "24h", **_SILENCE_LIMIT},
}
KINDS = sorted({scope.kind for scope in _NEW} | FALLBACKS.keys())


def _targets_mesh(part: Mapping[str, Any]) -> bool:
    """Return whether a spec is for all proxies, or an entry for all peers."""
    return part.get("targetRef", {}).get("kind", "Mesh") == "Mesh" and not part.get("matches")


def _default_entries(kind: str, spec: Mapping[str, Any]) -> Iterator[tuple[_Scope, Json]]:
    """Yield the entries of a default policy, without those that a user has added."""
    for scope, entry in _entries(kind, spec):
        if scope in _OLD and _targets_mesh(entry) and "default" in entry:
            yield scope, entry


def _is_default(policy: Resource) -> bool:
    """Return whether a policy is a default one that Kuma also creates, which excludes the fallback policies."""
    key = (policy.kind, policy.mesh, policy.display_name)
    return is_default_policy(*key) and not is_fallback_policy(*key)


def _normalized(value: Any) -> Any:
    """Return a value with its durations in one form, because Kuma stores 1h as 1h0m0s."""
    if isinstance(value, Mapping):
        return {name: _normalized(member) for name, member in value.items()}
    if isinstance(value, str):
        with contextlib.suppress(ValueError):
            return canonical(value)
    return value


def _count_equal(stored: Any, defaults: Any) -> int:
    if isinstance(stored, Mapping) and isinstance(defaults, Mapping):
        return sum(_count_equal(value, defaults.get(name)) for name, value in stored.items())
    return int(_normalized(stored) == _normalized(defaults))


def _has_implicit_conditions(retry: Json) -> bool:
    """Return whether a MeshRetry config retries HTTP without naming a condition, as Kuma's default does."""
    return "http" in retry and retry["http"].keys().isdisjoint({"retryOn", "retriableResponseHeaders"})


def is_outdated(policy: Resource) -> bool:
    """Return whether a policy is a default one that has more of Kuma's values than of the current ones.

    A single value does not tell: the user of a new mesh may choose a timeout of 15 s, too.
    """
    if not _is_default(policy):
        return False
    entries = list(_default_entries(policy.kind, plain(policy.spec)))
    # Kuma's MeshRetry is harmful because it names no retry conditions, whatever else a user has changed.
    if policy.kind == "MeshRetry" and any(_has_implicit_conditions(entry["default"]) for _, entry in entries):
        return True
    old = sum(_count_equal(entry["default"], _OLD[scope]) for scope, entry in entries)
    new = sum(_count_equal(entry["default"], _NEW[scope]) for scope, entry in entries)
    return old > new


def updated_defaults(mesh: Resource[Mesh], policies: Sequence[Resource]) -> list[Resource]:
    """Return the default policies that are outdated or missing, as they should be written.

    Args:
        policies: The mesh's policies of KINDS, without the copies from zones.
    """
    defaults = [policy for policy in policies if _is_default(policy)]
    updates = []
    for policy in defaults:
        updated = without_retired(_updated(mesh, policy, policies) if is_outdated(policy) else policy)
        if updated.spec != policy.spec:
            updates.append(updated)

    names = {(policy.kind, policy.display_name) for policy in policies}
    covered = {scope for policy in defaults for scope, _ in _entries(policy.kind, plain(policy.spec))}
    for document in default_documents(mesh.name, is_3_0=mesh.spec.is_3_0):
        # Only a kind that is named counts as a choice. Migrations and exports write "*" into every Mesh.
        is_skipped = document["type"] in mesh.spec.skip_creating_initial_policies
        if is_skipped or (document["type"], document["name"]) in names:
            continue
        if _is_fallback(document):
            updates.append(decode(document))  # it overrides no policy of a user
        elif covered.issuperset(_configs([document])):
            continue
        elif created := _created(mesh, decode(document), policies):
            updates.append(created)
    return updates


def _updated(mesh: Resource[Mesh], policy: Resource, policies: Sequence[Resource]) -> Resource:
    spec = plain(policy.spec)
    for scope, entry in _default_entries(policy.kind, spec):
        outranked = list(_outranked(mesh, policy, scope, policies))
        entry["default"] = _merged(_OLD[scope], entry["default"], _NEW[scope], outranked)
    return replace(policy, spec=msgspec.convert(spec, type(policy.spec)))


def without_retired(policy: Resource) -> Resource:
    """Return a default policy with the current values in place of those that were once our defaults."""
    spec = plain(policy.spec)
    for scope, entry in _default_entries(policy.kind, spec):
        _replace_retired(entry["default"], _RETIRED.get(scope, {}), _NEW[scope])
    return replace(policy, spec=msgspec.convert(spec, type(policy.spec)))


def _replace_retired(stored: Json, retired: Json, new: Json) -> None:
    """Change each value of a stored config that is a retired default to the current one, or remove it."""
    for name in stored.keys() & retired.keys():
        if isinstance(retired[name], Mapping):
            _replace_retired(stored[name], retired[name], new[name])
        elif _normalized(stored[name]) != _normalized(retired[name]):
            continue
        elif name in new:
            stored[name] = new[name]
        else:
            del stored[name]


def _created(mesh: Resource[Mesh], policy: Resource, policies: Sequence[Resource]) -> Resource | None:
    """Return a default policy without the fields that users have set elsewhere; None if no field is left."""
    spec = plain(policy.spec)
    for scope, entry in _default_entries(policy.kind, spec):
        entry["default"] = _merged({}, {}, _NEW[scope], list(_outranked(mesh, policy, scope, policies)))
    for field in spec.keys() & _LISTS:
        spec[field] = [entry for entry in spec[field] if entry["default"]]
    if not any(_entries(policy.kind, spec)):
        return None
    return replace(policy, spec=msgspec.convert(spec, type(policy.spec)))


def _outranked(
    mesh: Resource[Mesh], default: Resource, scope: _Scope, policies: Sequence[Resource]
) -> Iterator[Json]:
    """Yield the configs of users that a default policy overrides by name in Kuma zones, and during an upgrade."""
    # For services that are known by tags, even an entry for one service loses by the name of its policy.
    has_tags = mesh.spec.mesh_services_mode != "Exclusive"
    proxy_type = "Gateway" if scope.is_gateway else "Sidecar"
    for policy in policies:
        if policy.kind != default.kind or _is_default(policy) or policy.display_name < default.display_name:
            continue
        spec = plain(policy.spec)
        proxy_types = spec.get("targetRef", {}).get("proxyTypes") or [proxy_type]
        is_disjoint = (
            default.spec.target_ref and default.spec.target_ref.proxy_types and proxy_type not in proxy_types
        )
        if is_disjoint or not _targets_mesh(spec):
            continue
        for other, entry in _entries(policy.kind, spec):
            if other.is_outbound == scope.is_outbound and (has_tags or _targets_mesh(entry)):
                yield entry.get("default", {})


def _merged(old: Json, stored: Json, new: Json, outranked: Sequence[Json]) -> Json:
    """Return a stored config with the changes from `old` to `new`, except where a user has made a choice."""
    merged = {}
    for name in stored | new:
        value = stored.get(name)
        others = [config[name] for config in outranked if name in config]
        if value is None and name in old:
            continue  # the user has removed it
        if isinstance(new.get(name), Mapping):
            value = _merged(old.get(name, {}), value or {}, new[name], others) or None
        elif value is None and others:
            continue  # a new field would override the user's own policy
        elif _normalized(value) == _normalized(old.get(name)):
            value = new.get(name)
        if value is not None:
            merged[name] = value
    return merged
