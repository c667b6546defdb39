"""Predict which proxies a transaction would change, and which of their Envoy resources, before it is written.

    derivation at view V --advance(V + transaction)--> deltas --advance(V)--> deltas back

A derivation computes the configuration of proxies, and records what each result has read. So moving it to the view with
the transaction applied, and back, costs in proportion to the transaction and not to the mesh. Comparing the deltas of
both directions tells whether each Envoy resource is added, changed or removed.

This module has its own derivation, so the one that serves proxies never sees uncommitted changes. It covers the proxies
that the transaction can affect (reach.py), whichever replica they are connected to, and derives only one of several
equal instances. After a write, it is kept for some time and updated with later commits, for the next write.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, groupby, islice
from operator import itemgetter
from typing import Any, Literal, NamedTuple

from cp.limits import IMPACT_IDLE_S
from cp.runtime.settings.federation import zone_name
from cp.runtime.settings.schema import Config
from cp.runtime.view.background import in_background
from cp.runtime.view.live import LiveView
from cp.write.plan import Plan
from cp.write.reach import Twins, reached_dataplanes, twins_among
from cp.write.sampling import can_sample, similar_among
from mesh.analysis.analyzers.service_modes import doomed_services
from mesh.formats.go_templates import TemplateError
from mesh.kinds.base import required
from mesh.kinds.security.meshidentity import MeshIdentityStatus
from mesh.proxies.identity import is_in_use, trust_domain, zone_of_proxy
from mesh.proxies.insights import recorded_metadata
from mesh.proxies.selection import telling_labels
from mesh.proxies.types import INSIGHT_OF_KIND, TYPE_OF_KIND
from mesh.quarantine.substitutes import effective
from mesh.registry import KINDS, ROUTE_KINDS, policies_with
from mesh.resource import Resource, ResourceKey, differs
from mesh.tasks.memory import release_free_memory
from mesh.view import Change, View
from mesh.work import pause_point
from raftstore.errors import Compacted
from raftstore.types import DeleteScope, Key
from xds.config_source import NodeInfo
from xds.engine import Query
from xds.envoy.explain.paths import Paths
from xds.envoy.proxies.derived_config import DerivedConfigSource, ProxyStream
from xds.types import Delta, Encoded

type ResourceOp = Literal["add", "change", "remove"]
type Name = tuple[str, str]  # type URL, name
type Resources = Mapping[ResourceKey, Mapping[Name, Encoded | None]]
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
# The kinds from which a proxy's SPIFFE ID is made.
_OF_IDENTITIES = ("MeshIdentity", "Dataplane")


class ResourceChange(NamedTuple):
    """The addition, change or removal of one Envoy resource of a proxy."""

    type_url: str
    name: str
    op: ResourceOp


class ProxyChange(NamedTuple):
    """The effect of a transaction on one proxy.

    Attributes:
        op: "add" or "remove" if the proxy itself is created or deleted, and "change" if its configuration changes.
        resources: The Envoy resources that differ. It is empty for a deleted proxy, and for one that is not listed.
    """

    key: ResourceKey
    op: ResourceOp
    resources: tuple[ResourceChange, ...]


class Impact(NamedTuple):
    """The predicted effect of a transaction on the configuration of proxies.

    Attributes:
        proxies: The affected proxies, sorted by key.
        paths: The paths that calls can take before and after the change. It is None unless some proxy or its
            identity may change.
        resources: The changed Envoy resources, as they are before and after the change. Of several equal
            instances, only one is included.
        is_sampled: Whether one proxy stands for those of other services, too. There are then no paths, and `resources`
            tells only whether any proxy drains, not which.
    """

    proxies: tuple[ProxyChange, ...]
    paths: tuple[Paths, Paths] | None = None
    resources: tuple[Resources, Resources] = ({}, {})
    is_sampled: bool = False


@dataclass
class _Followed:
    """A proxy whose configuration the derivation tracks, and its changes since the last `take`."""

    node: NodeInfo
    stream: ProxyStream | None = None
    deltas: list[Delta] = field(default_factory=list)

    def notify(self, deltas: Sequence[Delta]) -> None:
        pause_point()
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
    """The derived Envoy configuration of some proxies, on which changes can be tried out.

    Its methods block, so `Impacts` calls them in a thread.
    """

    def __init__(self, view: View, config: Config) -> None:
        self.view = view
        self._zone = zone_name(config, view)
        self._source = DerivedConfigSource(
            view,
            zone=self._zone,
            restrict_outbound=config.defaults.restrict_outbound,
            log_dirs=config.defaults.access_log_dirs,
        )
        self._twins: Twins = {}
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
        listed_max: int | None = None,
        sample_above: int | None = None,
    ) -> Impact:
        """Return the effect of `changes` on the proxies of these meshes. The derivation stays at its current view.

        Args:
            listed_max: For how many changed proxies of each mesh the Envoy resources are needed; None for all.
            sample_above: If more Dataplanes than this can be affected, the result may come from a sample of them.
        """
        changes = [(key, new and _once_ready(new, self._zone)) for key, new in changes]
        base = self.view
        back = [(key, base.get(*key)) for key, _ in changes]
        after, _ = base.with_changes(base.index, changes)
        reached = {mesh: reached_dataplanes(base, after, changes, mesh) for mesh in sorted(meshes)}
        if (
            sample_above is not None
            and sum(map(len, reached.values())) > sample_above
            and can_sample(changes)
        ):
            return self._sampled_impact(changes, after, reached, listed_max)
        twins = twins_among(chain(*reached.values()), base, after, {key for key, _ in changes})
        # Certificates are not derived here, so a caller can get another identity without a changed Envoy resource.
        may_rename = any(key.kind in _OF_IDENTITIES for key, _ in changes)
        self._follow({**twins, **self._zone_proxies(changes)})
        forward = self._move(after, changes)
        added = self._added(after, changes)
        paths = self._paths() if forward or may_rename else None
        backward = self._move(base, back)
        gone = [
            ProxyChange(key, "remove", ()) for key, new in changes if new is None and key in self._followed
        ]
        return Impact(
            tuple(sorted([*self._with_twins(_compared(forward, backward), listed_max), *added, *gone])),
            (self._paths(), paths) if paths else None,
            (backward, forward),
        )

    def _sampled_impact(
        self,
        changes: Sequence[Change],
        after: View,
        reached: Mapping[str, Sequence[Resource]],
        listed_max: int | None,
    ) -> Impact:
        """Derive only one of each set of similar proxies (sampling.py), and then those that are listed."""
        base = self.view
        back = [(key, base.get(*key)) for key, _ in changes]
        similar = self._zone_proxies(changes)
        for mesh, of_mesh in reached.items():
            similar |= similar_among(of_mesh, base, after, mesh)
        self._follow(similar)
        forward = self._move(after, changes)
        backward = self._move(base, back)
        proxies = self._with_twins(_compared(forward, backward), 0)
        listed = [
            required(self.view.get(*key))
            for key in _first_of_meshes((key for key, *_ in proxies), listed_max)
        ]
        dataplanes = (proxy for proxy in listed if proxy.kind == "Dataplane")
        others = {proxy.key: () for proxy in listed if proxy.kind != "Dataplane"}
        self._follow({**twins_among(dataplanes, base, after, set()), **others})
        differences = _compared(self._move(after, changes), self._move(base, back))
        detailed = {change.key: change for change in self._with_twins(differences, None)}
        proxies = [detailed.get(change.key, change) for change in proxies]
        return Impact(tuple(proxies), resources=(backward, forward), is_sampled=True)

    def paths(self, meshes: Iterable[str]) -> Paths:
        """Return the paths that calls can take from the proxies of these meshes."""
        dataplanes = (dataplane for mesh in sorted(meshes) for dataplane in self.view.list("Dataplane", mesh))
        return self._planned_paths(twins_among(dataplanes, self.view, self.view, set()))

    def paths_of(self, proxies: Sequence[ResourceKey]) -> Paths:
        """Return the paths that calls can take between these proxies."""
        return self._planned_paths({key: () for key in proxies if self.view.get(*key) is not None})

    def close(self) -> None:
        """Release the derived configurations. They have reference cycles, which a worker seldom collects."""
        self._follow({})
        vars(self._source.engine).clear()
        vars(self._source).clear()
        release_free_memory()

    def _zone_proxies(self, changes: Sequence[Change]) -> dict[ResourceKey, Sequence[Resource]]:
        """Return the ZoneIngresses and ZoneEgresses to derive for a change. They have no twins."""
        zone_proxies = [*self.view.list("ZoneEgress")]
        # An ingress applies no policy. Only routes add to its filter chains.
        if any(key.kind in ROUTE_KINDS or not KINDS[key.kind].is_policy for key, _ in changes):
            zone_proxies += self.view.list("ZoneIngress")
        return {proxy.key: () for proxy in zone_proxies if zone_of_proxy(proxy) in ("", self._zone)}

    def _with_twins(self, changes: Iterable[ProxyChange], listed_max: int | None) -> list[ProxyChange]:
        """Return the changes of derived proxies, and the same for each equal instance, sorted by key."""
        derived = {}
        for change in changes:
            derived[change.key] = change
            derived |= dict.fromkeys((twin.key for twin in self._twins[change.key]), change)
        proxies = {key: ProxyChange(key, "change", ()) for key in sorted(derived)}
        for key in _first_of_meshes(proxies, listed_max):
            pause_point()
            proxies[key] = derived[key] if key == derived[key].key else self._for_twin(derived[key], key)
        return list(proxies.values())

    def _for_twin(self, change: ProxyChange, twin: ResourceKey) -> ProxyChange:
        one, other = (required(self.view.get(*key)).spec.networking.address for key in (change.key, twin))
        resources = (_swapped(resource, one, other) for resource in change.resources)
        return ProxyChange(twin, change.op, tuple(sorted(resources)))

    def _paths(self) -> Paths:
        streams = (followed.stream for key, followed in self._followed.items() if key.kind == "Dataplane")
        return self._paths_in((stream.proxy.query for stream in streams if stream is not None), self._twins)

    def _planned_paths(self, twins: Twins) -> Paths:
        """Return the paths of some Dataplanes without following them, which would also encode their listeners."""
        return self._paths_in((self._source.plan_query(_node(key, self.view)) for key in twins), twins)

    def _paths_in(self, plans: Iterable[Query], twins: Twins) -> Paths:
        paths = Paths(self._source.engine, plans)
        for key, others in twins.items():
            if others and (derived := self.view.get(*key)) is not None:
                paths.add_twins(derived, others)
        return paths

    def _move(self, view: View, changes: Sequence[Change]) -> Resources:
        """Advance to another view, and return the Envoy resources that this changes."""
        for followed in self._followed.values():
            followed.deltas.clear()
        _, differing = self.view.with_changes(view.index, changes)
        self._source.advance(view, differing)
        self.view = view
        changed = ((key, followed.take()) for key, followed in self._followed.items())
        return {key: names for key, names in changed if names}

    def _follow(self, twins: Twins) -> None:
        """Derive these proxies of the current view from now on, and no others."""
        self._twins = twins
        wanted = {key: _node(key, self.view) for key in twins}
        # A proxy that has reconnected may have other features.
        for key in [key for key, followed in self._followed.items() if followed.node != wanted.get(key)]:
            stream = self._followed.pop(key).stream
            if stream is not None:
                stream.close()
        for key, node in wanted.items():
            if key not in self._followed:
                self._followed[key] = self._connected(node)

    def _connected(self, node: NodeInfo) -> _Followed:
        followed = _Followed(node)
        followed.stream = self._source.connect(node, followed.notify)
        return followed

    def _added(self, view: View, changes: Sequence[Change]) -> list[ProxyChange]:
        """Return the proxies that the transaction itself creates, each with all the Envoy resources it would get."""
        added = []
        for key, new in changes:
            if new is None or key.kind not in TYPE_OF_KIND or key in self._followed:
                continue
            followed = self._connected(_node(key, view))
            assert followed.stream is not None
            names = followed.stream.snapshot() or {}
            resources = [
                ResourceChange(url, name, "add") for url in sorted(names) for name in sorted(names[url])
            ]
            followed.stream.close()
            added.append(ProxyChange(key, "add", tuple(resources)))
        return added


def _first_of_meshes(keys: Iterable[ResourceKey], count: int | None) -> list[ResourceKey]:
    """Return the first `count` of some sorted keys of each kind and mesh, since a reader may see only some meshes."""
    return [key for _, of_mesh in groupby(keys, key=itemgetter(0, 1)) for key in islice(of_mesh, count)]


def _once_ready(resource: Resource, zone: str) -> Resource:
    """Return a new MeshIdentity as it will be moments later, when its proxies switch to it; others as they are."""
    if resource.kind != "MeshIdentity" or resource.spec.provider is None or is_in_use(resource):
        return resource
    try:
        return replace(resource, status=MeshIdentityStatus(trust_domain=trust_domain(resource, zone)))
    except TemplateError:
        return resource  # it will not become ready


def node_metadata(view: View, proxy: ResourceKey) -> Mapping[str, Any]:
    """Return the node metadata that a proxy reported when it last connected to any replica."""
    return recorded_metadata(view.get(INSIGHT_OF_KIND[proxy.kind], proxy.mesh, proxy.name))


def _node(proxy: ResourceKey, view: View) -> NodeInfo:
    metadata = dict(node_metadata(view, proxy))
    metadata["dataplane.proxyType"] = TYPE_OF_KIND[proxy.kind]
    return NodeInfo(f"{proxy.mesh}.{proxy.name}", metadata=metadata)


def _swapped(change: ResourceChange, one: str, other: str) -> ResourceChange:
    """Return a change with the addresses of two proxies exchanged in its listener's name."""
    for old, new in ((one, other), (other, one)):
        if old not in change.name:
            continue
        for form in (":{}:", ":[{}]:", "_{}:"):
            if form.format(old) in change.name:
                return change._replace(name=change.name.replace(form.format(old), form.format(new)))
    return change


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
    return [(key, made.reader.get(*key)) for key in keys]


def effective_changes(made: Plan) -> list[Change]:
    """Return a plan's changes without the writes that leave a resource's spec and labels as they are.

    The result also includes the generated MeshServices that a controller will delete because of a written Mesh.
    """
    changes = [(key, new) for key, new in changes_of(made) if _differs(made, made.base.get(*key), new)]
    meshes = (new for key, new in changes if key.kind == "Mesh" and new is not None)
    return changes + [(service.key, None) for mesh in meshes for service in doomed_services(made.view, mesh)]


def _differs(made: Plan, old: Resource | None, new: Resource | None) -> bool:
    if old is None or new is None or old.kind != "Dataplane":
        return differs(old, new)
    if old.spec != new.spec or old.display_name != new.display_name:
        return True
    # Otherwise, `sync --adopt` would derive the whole mesh for each batch of Dataplanes.
    return any(
        telling_labels(reader, old) != telling_labels(reader, new) for reader in (made.base, made.reader)
    )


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
    """One worker's service for predicting the effect of writes. It caches a `Derivation` between requests.

    Attributes:
        requests: The number of derivations that run or wait, including those whose callers have given up.
    """

    def __init__(self, live: LiveView, config: Config) -> None:
        self.requests = 0
        self._live = live
        self._config = config
        self._lock = asyncio.Lock()
        self._derivation: Derivation | None = None
        self._forget: asyncio.TimerHandle | None = None

    async def of(
        self,
        view: View,
        changes: Sequence[Change],
        listed_max: int | None = None,
        sample_above: int | None = None,
    ) -> Impact:
        """Return the effect that `changes` would have on proxies. Errors of the derivation are passed on.

        The computation continues if the caller is cancelled, so that the next request finds its results.

        Args:
            view: The state to which the changes apply. It must be a current or earlier state of the live view.
            listed_max, sample_above: See `Derivation.impact`.
        """
        return await asyncio.shield(self._impact(view, changes, listed_max, sample_above))

    def release(self) -> None:
        """Free the memory of the cached derivation, unless another request needs it."""
        if not self.requests:
            self._drop()

    async def _impact(
        self, view: View, changes: Sequence[Change], listed_max: int | None, sample_above: int | None
    ) -> Impact:
        self.requests += 1
        try:
            async with self._lock:
                if self._forget is not None:
                    self._forget.cancel()
                try:
                    derivation = await self._at(effective(view))
                    meshes = meshes_of(view, (key for key, _ in changes))
                    return await in_background(
                        self._live, derivation.impact, changes, meshes, listed_max, sample_above
                    )
                except BaseException:
                    self._derivation = None  # it may be halfway between two views
                    raise
                finally:
                    self._forget = asyncio.get_running_loop().call_later(IMPACT_IDLE_S, self._drop)
        finally:
            self.requests -= 1

    def _drop(self) -> None:
        derivation, self._derivation = self._derivation, None
        if derivation is not None:
            asyncio.get_running_loop().run_in_executor(None, derivation.close)

    async def _at(self, view: View) -> Derivation:
        """Return a derivation at `view`: the cached one if it can be updated, or else a new one."""
        kept = self._derivation
        keys = self._written_since(kept.view, view) if kept is not None else None
        if kept is not None and keys is not None:
            await in_background(self._live, kept.catch_up, view, keys)
            return kept
        self._drop()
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
