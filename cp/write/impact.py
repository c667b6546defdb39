"""Predict which proxies a transaction would change, and which of their Envoy resources, before it is written.

    derivation at view V --advance(V + transaction)--> deltas --advance(V)--> deltas back

A derivation computes the configuration of proxies, and records what each result has read. So moving it to the view with
the transaction applied, and back, costs in proportion to the transaction and not to the mesh. Comparing the deltas of
both directions tells whether each Envoy resource is added, changed or removed.

This module has its own derivation, so the one that serves proxies never sees uncommitted changes. It covers the proxies
of all meshes that were asked about, whichever replica they are connected to. The first request pays for a full
derivation, which is then kept for some time, and updated with later commits.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from cp.limits import IMPACT_IDLE_S, IMPACT_PROXIES_MAX
from cp.runtime.settings.federation import zone_name
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.write.plan import Plan
from mesh.analysis.analyzers.service_modes import doomed_services
from mesh.proxies.identity import zone_of_proxy
from mesh.proxies.types import INSIGHT_OF_KIND, TYPE_OF_KIND
from mesh.quarantine.substitutes import effective
from mesh.registry import KINDS, policies_with
from mesh.resource import Resource, ResourceKey
from mesh.view import Change, View
from raftstore.errors import Compacted
from raftstore.types import DeleteScope, Key
from xds.config_source import NodeInfo
from xds.envoy.explain.paths import Paths
from xds.envoy.proxies.derived_config import DerivedConfigSource, ProxyStream
from xds.types import Delta, Encoded

ResourceOp = Literal["add", "change", "remove"]
Name = tuple[str, str]  # type URL, name
Resources = Mapping[ResourceKey, Mapping[Name, Encoded | None]]
"""The changed Envoy resources, by proxy and name. The value is None where the resource does not exist."""
# The kinds, besides destinations, that can change which calls are possible.
_OF_PATHS = frozenset(
    (
        "Mesh",
        "Dataplane",
        "MeshGateway",
        "ZoneIngress",
        "ZoneEgress",
        "MeshZoneAddress",
        "MeshIdentity",
        "MeshTrust",
    )
).union(policies_with(lambda kind: kind.is_route or kind.decides_paths))


class ResourceChange(NamedTuple):
    """The addition, change or removal of one Envoy resource of a proxy."""

    type_url: str
    name: str
    op: ResourceOp


class ProxyChange(NamedTuple):
    """The effect of a transaction on one proxy.

    Attributes:
        op: "add" or "remove" if the proxy itself is created or deleted, and "change" if its configuration changes.
        resources: The Envoy resources that differ. It is empty for a deleted proxy.
    """

    key: ResourceKey
    op: ResourceOp
    resources: tuple[ResourceChange, ...]


class Impact(NamedTuple):
    """The predicted effect of a transaction on the configuration of proxies.

    Attributes:
        proxies: The affected proxies, sorted by key.
        left_out: The number of proxies that were not examined, because there are too many.
        paths: The paths that calls can take before and after the change. It is None unless they were requested and some
            proxy changes.
        resources: The changed Envoy resources, as they are before and after the change.
    """

    proxies: tuple[ProxyChange, ...]
    left_out: int
    paths: tuple[Paths, Paths] | None = None
    resources: tuple[Resources, Resources] = ({}, {})


@dataclass
class _Followed:
    """A proxy whose configuration the derivation tracks, and its changes since the last `take`."""

    stream: ProxyStream | None = None
    deltas: list[Delta] = field(default_factory=list)

    def notify(self, deltas: Sequence[Delta]) -> None:
        self.deltas += deltas

    def take(self) -> dict[Name, Encoded | None]:
        """Return and clear the accumulated changes: each Envoy resource by name, or None if it was removed."""
        resources: dict[Name, Encoded | None] = {}
        for delta in self.deltas:
            resources |= {(delta.type_url, resource.name): resource for resource in delta.upserts}
            resources |= dict.fromkeys(((delta.type_url, name) for name in delta.removed), None)
        self.deltas = []
        return resources


class Derivation:
    """The derived Envoy configuration of all proxies in some meshes, on which changes can be tried out.

    Its methods block, so `Impacts` calls them in a thread.
    """

    def __init__(self, view: View, config: Config, *, proxies_max: int = IMPACT_PROXIES_MAX) -> None:
        self.view = view
        self._zone = zone_name(config, view)
        self._proxies_max = proxies_max
        self._source = DerivedConfigSource(
            view,
            zone=self._zone,
            restrict_outbound=config.defaults.restrict_outbound,
            log_dirs=config.defaults.access_log_dirs,
        )
        self._meshes: set[str] = set()
        self._followed: dict[ResourceKey, _Followed] = {}

    def catch_up(self, view: View, keys: Iterable[ResourceKey]) -> None:
        """Update the derivation to a newer view.

        Args:
            keys: The resources that were written between the current view and the new one.
        """
        self._move(view, [(key, view.get(*key)) for key in keys])

    def impact(
        self,
        changes: Sequence[Change],
        meshes: Iterable[str],
        with_paths: bool = False,
        only: Sequence[ResourceKey] | None = None,
    ) -> Impact:
        """Return the effect of `changes` on the proxies of these meshes. The derivation stays at its current view.

        Args:
            with_paths: Whether to include the paths of calls before and after the change.
            only: The proxies to examine instead of whole meshes.
        """
        self._meshes.update(meshes if only is None else ())
        base = self.view
        left_out = self._follow(only)
        back = [(key, base.get(*key)) for key, _ in changes]
        after, _ = base.with_changes(base.index, changes)
        self._take_all()
        self._move(after, changes)
        forward = self._take_all()
        added = self._added(after, changes) if only is None else []
        paths = self._paths() if with_paths and forward else None
        self._move(base, back)
        backward = self._take_all()
        differences = _compared(forward, backward)
        gone = [
            ProxyChange(key, "remove", ()) for key, new in changes if new is None and key in self._followed
        ]
        return Impact(
            tuple(sorted([*differences, *added, *gone])),
            left_out,
            (self._paths(), paths) if paths else None,
            (backward, forward),
        )

    def paths(self, meshes: Iterable[str]) -> Paths:
        """Return the paths that calls can take from the proxies of these meshes, and of those examined earlier."""
        self._meshes.update(meshes)
        self._follow()
        return self._paths()

    def paths_of(self, proxies: Sequence[ResourceKey]) -> Paths:
        """Return the paths that calls can take between these proxies."""
        self._follow(proxies)
        return self._paths()

    def _paths(self) -> Paths:
        streams = (followed.stream for key, followed in self._followed.items() if key.kind == "Dataplane")
        return Paths(self._source.engine, (stream.proxy.query for stream in streams if stream is not None))

    def _move(self, view: View, changes: Sequence[Change]) -> None:
        _, differing = self.view.with_changes(view.index, changes)
        self._source.advance(view, differing)
        self.view = view

    def _follow(self, only: Sequence[ResourceKey] | None = None) -> int:
        """Track the proxies that exist in the current view, and return how many are left out because of the limit."""
        there = [*self.view.list("ZoneIngress"), *self.view.list("ZoneEgress")] if self._meshes else []
        there = [dataplane for dataplane in there if zone_of_proxy(dataplane) in ("", self._zone)]
        for mesh in sorted(self._meshes):
            there += self.view.list("Dataplane", mesh)
        if only is not None:
            there = [proxy for key in only if (proxy := self.view.get(*key)) is not None]
        wanted = {dataplane.key: dataplane for dataplane in there[: self._proxies_max]}
        for key in [key for key in self._followed if key not in wanted]:
            stream = self._followed.pop(key).stream
            if stream is not None:
                stream.close()
        for key, resource in wanted.items():
            if key not in self._followed:
                self._followed[key] = self._connected(resource, self.view)
        return len(there) - len(wanted)

    def _connected(self, resource: Resource, view: View) -> _Followed:
        followed = _Followed()
        followed.stream = self._source.connect(_node(resource, view), followed.notify)
        return followed

    def _added(self, view: View, changes: Sequence[Change]) -> list[ProxyChange]:
        """Return the proxies that the transaction itself creates, each with all the Envoy resources it would get."""
        added = []
        for key, new in changes:
            if new is None or key.kind not in TYPE_OF_KIND or key in self._followed:
                continue
            followed = self._connected(new, view)
            assert followed.stream is not None
            names = followed.stream.snapshot() or {}
            resources = [
                ResourceChange(url, name, "add") for url in sorted(names) for name in sorted(names[url])
            ]
            followed.stream.close()
            added.append(ProxyChange(key, "add", tuple(resources)))
        return added

    def _take_all(self) -> Resources:
        changed = ((key, followed.take()) for key, followed in self._followed.items())
        return {key: names for key, names in changed if names}


def node_metadata(view: View, proxy: ResourceKey) -> Mapping[str, Any]:
    """Return the node metadata that a proxy reported when it last connected to any replica."""
    insight = view.get(INSIGHT_OF_KIND[proxy.kind], proxy.mesh, proxy.name)
    return {} if insight is None else insight.spec.metadata or {}


def _node(resource: Resource, view: View) -> NodeInfo:
    metadata = dict(node_metadata(view, resource.key))
    metadata["dataplane.proxyType"] = TYPE_OF_KIND[resource.kind]
    return NodeInfo(f"{resource.mesh}.{resource.name}", metadata=metadata)


def _compared(forward: Resources, back: Resources) -> list[ProxyChange]:
    differences = []
    for key, names in forward.items():
        before = back.get(key, {})
        resources = [
            ResourceChange(*name, _op(before.get(name), after))
            for name, after in sorted(names.items())
            if _version(before.get(name)) != _version(after)
        ]
        if resources:
            differences.append(ProxyChange(key, "change", tuple(resources)))
    return differences


def _version(resource: Encoded | None) -> str | None:
    return None if resource is None else resource.version


def _op(before: Encoded | None, after: Encoded | None) -> ResourceOp:
    return "add" if before is None else "remove" if after is None else "change"


def changes_of(made: Plan) -> list[Change]:
    """Return each key that a plan writes, once, with its new resource, or with None if it is deleted."""
    keys: dict[ResourceKey, None] = {}
    for write in made.writes:
        if isinstance(write, DeleteScope):
            keys |= dict.fromkeys(stored.key for stored in made.base if write.scope.holds(Key(*stored.key)))
        else:
            keys[ResourceKey(*write.key)] = None
    return [(key, made.view.get(*key)) for key in keys]


def effective_changes(made: Plan) -> list[Change]:
    """Return a plan's changes without the writes that leave a resource's spec and labels as they are.

    The result also includes the generated MeshServices that a controller will delete because of a written Mesh.
    """
    changes = [(key, new) for key, new in changes_of(made) if _differs(made.base.get(*key), new)]
    meshes = (new for key, new in changes if key.kind == "Mesh" and new is not None)
    return changes + [(service.key, None) for mesh in meshes for service in doomed_services(made.view, mesh)]


def _differs(old: Resource | None, new: Resource | None) -> bool:
    if old is None or new is None:
        return old is not new
    return (old.spec, old.labels) != (new.spec, new.labels)


def may_end_calls(kind: str) -> bool:
    """Return whether a kind can change the paths of calls: their routes, endpoints, certificates or permissions."""
    return kind in _OF_PATHS or KINDS[kind].is_destination


def may_change_listeners(kind: str) -> bool:
    """Return whether writing a resource of this kind can change Envoy listeners, and so close their connections."""
    return may_end_calls(kind) or KINDS[kind].is_policy


def meshes_of(view: View, keys: Iterable[ResourceKey]) -> set[str]:
    """Return the meshes whose proxies a change of these keys may affect."""
    meshes = set()
    for key in keys:
        if key.kind == "Mesh":
            meshes.add(key.name)
        elif KINDS[key.kind].scope == "mesh":
            meshes.add(key.mesh)
        else:
            meshes |= {mesh.name for mesh in view.list("Mesh")}
    return meshes


class Impacts:
    """One worker's service for predicting the effect of writes. It caches a `Derivation` between requests."""

    def __init__(self, live: LiveView, config: Config) -> None:
        self._live = live
        self._config = config
        self._lock = asyncio.Lock()
        self._derivation: Derivation | None = None
        self._forget: asyncio.TimerHandle | None = None

    async def of(
        self,
        view: View,
        changes: Sequence[Change],
        *,
        with_paths: bool = False,
        only: Sequence[ResourceKey] | None = None,
    ) -> Impact:
        """Return the effect that `changes` would have on proxies. Errors of the derivation are passed on.

        Args:
            view: The state to which the changes apply. It must be a current or earlier state of the live view.
            with_paths: Whether to include the paths of calls before and after the change.
            only: The proxies to examine, instead of all in the affected meshes.
        """
        async with self._lock:
            if self._forget is not None:
                self._forget.cancel()
            try:
                derivation = await self._at(effective(view))
                meshes = meshes_of(view, (key for key, _ in changes))
                impact = await asyncio.to_thread(derivation.impact, changes, meshes, with_paths, only)
            except BaseException:
                self._derivation = None  # it may be halfway between two views
                raise
            self._forget = asyncio.get_running_loop().call_later(IMPACT_IDLE_S, self._drop)
            return impact

    def _drop(self) -> None:
        self._derivation = None

    async def _at(self, view: View) -> Derivation:
        """Return a derivation at `view`: the cached one if it can be updated, or else a new one."""
        kept = self._derivation
        keys = self._written_since(kept.view, view) if kept is not None else None
        if kept is not None and keys is not None:
            await asyncio.to_thread(functools.partial(kept.catch_up, view, keys))
            return kept
        self._derivation = Derivation(view, self._config)
        return self._derivation

    def _written_since(self, before: View, view: View) -> set[ResourceKey] | None:
        """Return the keys written between two views, or None if the cached derivation cannot be updated with them.

        That is the case if `view` is the older one, the history no longer reaches back to `before`, the zone's name has
        changed, or either view has failure records, which may quarantine resources.
        """
        if view.index < before.index or any(version.lookup("failure_record") for version in (before, view)):
            return None
        if zone_name(self._config, before) != zone_name(self._config, view):
            return None  # a derivation is for one zone
        try:
            commits = self._live.history.after(before.index)
        except Compacted:
            return None
        return {
            ResourceKey(*event.key)
            for commit in commits
            if commit.index <= view.index
            for event in commit.events
        }
