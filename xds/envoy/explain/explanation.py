"""Explain a configuration value: its causes, the commit that set it, and the policies that have no effect on it.

Pure, but slow (it derives the configuration repeatedly): the API calls it in a separate thread.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from mesh.policy.matching.proxy import Proxy
from mesh.registry import POLICY_KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import Change, View
from xds.envoy.explain.causes import Needed, Part, Probe, find_needed, ordered_parts
from xds.envoy.explain.dependencies import explain
from xds.envoy.explain.json_diff import diff
from xds.envoy.explain.json_paths import ABSENT, Path
from xds.envoy.explain.unused_policies import PassedOver, find_unused, verdicts
from xds.envoy.limits import CANDIDATES_MAX, COMMITS_TRIED_MAX, PASSED_OVER_MAX

PATHS_SHOWN_MAX = 20


@dataclass(frozen=True, slots=True)
class Undone:
    """A past commit's log index, and the changes that revert it."""

    index: int
    changes: Sequence[Change]


@dataclass(frozen=True, slots=True)
class Since:
    """The commit that set a configuration value.

    Attributes:
        exact: False if that commit is older than the examined history. The value was then already set before `index`.
    """

    index: int
    exact: bool


@dataclass(frozen=True, slots=True)
class Cause:
    """A mesh resource that determines an explained configuration value.

    Attributes:
        rules: The responsible policy entries, such as "to[0]".
        without: The value without this cause; ABSENT if it would be unset.
        paths: If a whole Envoy resource is explained, JSON pointers to the values that would differ.
    """

    resource: Resource
    rules: tuple[str, ...]
    without: Any
    paths: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Why:
    """The explanation of one value in a proxy's Envoy configuration.

    Attributes:
        value: The value at `path`; ABSENT if it is unset.
        not_selected: The policies that have no effect on the value, with the reasons.
        complete: False if there may be more causes than are listed.
    """

    path: Path
    value: Any
    since: Since
    causes: tuple[Cause, ...]
    not_selected: tuple[PassedOver, ...]
    derivations: tuple[str, ...]
    complete: bool


def why(view: View, probe: Probe, proxy: Proxy, past: Iterable[Undone], *, shadow: bool = False) -> Why:
    """Explain a configuration value by its causes, the commit that set it, and the policies without effect.

    Args:
        probe: Identifies the value. The proxy must have the probed Envoy resource.
        past: The retained commits, newest first.
    """
    decided = verdicts(view, proxy, shadow=shadow)
    explanation = explain(probe.engine, probe.plan, probe.type_url, probe.name)
    assert explanation is not None, "the resource exists"
    policies = _policy_causes(view, probe, [policy for policy, _ in decided.chosen])
    others = find_needed(
        probe.without, probe.value, _non_policy_candidates(view, explanation.keys, explanation.index_keys)
    )
    parts = (*reversed(policies.parts), *others.parts)
    causes = tuple(_cause(view, probe, key, parts) for key in dict.fromkeys(part.key for part in parts))
    passed = (
        *find_unused(view, probe, proxy, decided.chosen, policies.parts)[:PASSED_OVER_MAX],
        *decided.passed,
    )
    used = {part.key for part in policies.parts}
    return Why(
        probe.path,
        probe.value,
        _since(view, probe, past),
        causes,
        tuple(unused for unused in passed if unused.rule or unused.policy.key not in used),
        explanation.derivations,
        policies.complete and others.complete,
    )


def _policy_causes(view: View, probe: Probe, selected: Sequence[Resource]) -> Needed:
    """Find the policies that determine the value. Those for other proxies rarely do, so they are removed first."""
    mine = {policy.key for policy in selected}
    mesh = str(probe.plan.args[0])
    parts = [
        Part(policy.key)
        for kind in POLICY_KINDS
        for policy in view.list(kind, mesh)
        if policy.key not in mine
    ]
    return find_needed(probe.without, probe.value, parts + ordered_parts(view, selected), probe.causes_max)


def _non_policy_candidates(
    view: View, keys: Iterable[tuple[str, str, str]], index_keys: Iterable[Any]
) -> list[Part]:
    """Return the candidate causes other than policies: the resources that were read, individually or in a list."""
    distinct = dict.fromkeys(ResourceKey(*key) for key in keys)
    for index, *rest in index_keys:
        if index == "kind":
            distinct.update(dict.fromkeys(resource.key for resource in view.list(*rest)))
    present = [key for key in distinct if key.kind not in POLICY_KINDS and view.get(*key) is not None]
    return [Part(key) for key in present[:CANDIDATES_MAX]]


def _cause(view: View, probe: Probe, key: ResourceKey, parts: Sequence[Part]) -> Cause:
    resource = view.get(*key)
    assert resource is not None, "causes are in the view"
    own = [part for part in parts if part.key == key]
    rules = tuple(sorted(part.rule for part in own if part.rule))
    if probe.path:
        return Cause(resource, rules, probe.without(own))
    there = probe.whole(own)
    paths = [] if there is ABSENT else [operation["path"] for operation in diff(probe.document, there)]
    return Cause(resource, rules, there, tuple(dict.fromkeys(paths))[:PATHS_SHOWN_MAX])


def _since(view: View, probe: Probe, past: Iterable[Undone]) -> Since:
    """Revert commits, newest first, until the value changes. The probe cannot be used afterwards."""
    oldest = view.index
    for tried, commit in enumerate(past):
        if tried == COMMITS_TRIED_MAX:
            break
        if not probe.step_back(commit.changes):
            return Since(commit.index, exact=True)
        oldest = commit.index
    return Since(oldest, exact=False)
