"""Plans a canary: the writes of each step, and those that take all traffic from the new version. Pure.

A canary to a version writes the version split of its service (ADR 203). One to another service edits routes (ADR 101).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from cp.guards.changes import content_of
from cp.guards.routes import Routes
from cp.guards.splits import split_content
from cp.guards.versions import Versions, tags_of
from mesh.admission.labels import ControlPlane
from mesh.documents.codec import to_document
from mesh.proxies.unreachable import is_unreachable
from mesh.records.guards import Content
from mesh.records.version_splits import VersionSplit
from mesh.registry import policies_with
from mesh.view import View
from xds.model.inputs.versions import version_split


@dataclass(frozen=True)
class CanaryPlan:
    """The `steps` and the `retreat` of a GuardPlan, with warnings for the user."""

    steps: tuple[tuple[Content, ...], ...]
    retreat: tuple[Content, ...]
    warnings: tuple[str, ...]


def plan_canary(
    view: View, versions: Versions, shares: Sequence[int], control_plane: ControlPlane
) -> CanaryPlan:
    """Return the writes that give each of these percentages to the new version; no steps if nothing can be shifted.

    Raises:
        Problem: The new version does not exist, or is the only one.
    """
    versions.expect_new()
    routes = Routes(view, versions, control_plane)
    steps = [list(routes.at(share)) for share in shares]
    edited = dict.fromkeys(content.key for step in steps for content in step)
    without_new = {content.key: content for content in routes.at(0)}
    retreat = [without_new.get(key) or content_of(view, key) for key in edited]
    warnings = list(routes.warnings)
    if not versions.key:
        warnings += _lost_policies(view, versions)
    elif edited or not _is_promoted(view, versions):
        standby = _initial_standby(view, versions, routes.named_versions())
        for share, contents in zip((*shares, 0), (*steps, retreat), strict=True):
            contents.append(split_content(split_at(versions, share, standby), control_plane))
    return CanaryPlan(tuple(map(tuple, steps)) if retreat else (), tuple(retreat), tuple(warnings))


def split_at(versions: Versions, share: int, standby: Collection[tuple[str, str]]) -> VersionSplit:
    """Return the split that gives the new version `share` percent, and none to the versions on `standby`."""
    if share == 100:
        standby = versions.other_than({versions.value})
    elif share == 0:
        standby = {*standby, (versions.key, versions.value)}
    return VersionSplit(
        mesh=versions.mesh,
        service=versions.service,
        key=versions.key,
        value=versions.value,
        share=share,
        standby=tuple(sorted(standby)),
    )


def _is_promoted(view: View, versions: Versions) -> bool:
    """Return whether an earlier canary has given all traffic to the new version."""
    split = version_split(view, versions.mesh, versions.service)
    if split is None or (split.key, split.value, split.share) != (versions.key, versions.value, 100):
        return False
    return versions.other_than({versions.value}) <= set(split.standby)


def _initial_standby(view: View, versions: Versions, named: Collection[str]) -> set[tuple[str, str]]:
    """Return the versions that get no traffic now, and must not get any through this canary.

    Args:
        named: The versions to which routes have restricted the traffic so far.
    """
    if any(value in versions.instances and value != versions.value for value in named):
        return versions.other_than({*named, versions.value})
    earlier = version_split(view, versions.mesh, versions.service)
    if earlier is None:
        return set()
    standby: set[tuple[str, str]] = set()
    has_stable = False
    for value, dataplanes in versions.instances.items():
        for dataplane in dataplanes if value != versions.value else ():
            tags = tags_of(dataplane, versions.service)
            if not earlier.subset_of(tags).percent:
                standby.update(pair for pair in earlier.standby if tags.get(pair[0], "") == pair[1])
            elif not is_unreachable(view, *dataplane.key):
                has_stable = True
    # Without another instance, those on standby have become the stable version.
    return standby if has_stable else set()


def _lost_policies(view: View, versions: Versions) -> Iterator[str]:
    """Yield a warning for each policy that configures the cluster of the service, but not that of the other one."""
    for kind in policies_with(lambda kind: kind.configures_clusters):
        for policy in view.list(kind, versions.mesh):
            roles = {versions.role(to["targetRef"]) for to in to_document(policy)["spec"].get("to") or ()}
            if "whole" in roles and "new" not in roles:
                yield (
                    f'{kind} "{policy.display_name}" names {versions.service}, and does not apply to the '
                    f"service {versions.value}; add that to its `to`"
                )
