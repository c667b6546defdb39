"""Derive each connected proxy's configuration and its changes, for the ADS server.

    worker --advance(view, changes)--> DerivedConfigSource --on_change(deltas)--> stream of each affected proxy

A proxy's plan lists its resources, and the source watches both. When the engine reports changed results, the layers
that hold them are updated and their proxies are notified. A changed plan's new resources are derived first
(precompute.py), and then applied together. A proxy that connects, or whose own Dataplane changes, does not queue behind
a mesh-wide change.

The order and the pace of this work are decided in scheduler.py.

When a proxy's last stream closes, its results are kept until `linger` (the loop's call_later) calls back. Most proxies
reconnect immediately, which then costs nothing.
"""

import contextlib
import logging
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from mesh.reader import Reader
from mesh.records.loading import is_on_demand
from xds.config_source import NodeInfo, OnChange, StreamRefused
from xds.demand_requests import OnDemandRequest
from xds.engine import DerivationFailed, Engine, Query
from xds.engine.derivation import Key
from xds.engine.pending_views import Changes
from xds.engine.turns import SHARED, Breakers
from xds.envoy.limits import PROXIES_MAX
from xds.envoy.plans.fallback import current_permissions, with_permissions
from xds.envoy.plans.sidecar import ProxyPlan, sidecar_plan
from xds.envoy.proxies.connected_proxy import ConnectedProxy
from xds.envoy.proxies.demand import Origin
from xds.envoy.proxies.demands import Assumed, Demands
from xds.envoy.proxies.derived_layers import DerivedLayers
from xds.envoy.proxies.instances import Instances, choices_in
from xds.envoy.proxies.node_metadata import client_of
from xds.envoy.proxies.plan_queries import key_of, name_of, plan_of
from xds.envoy.proxies.precompute import ConfigTooLarge, Precomputation
from xds.envoy.proxies.proxy_secrets import ProxySecrets
from xds.envoy.proxies.resource_layers import Change
from xds.envoy.proxies.scheduler import Later, Scheduler, Work
from xds.model.identity.provider import IdentityProvider, NoIdentities
from xds.model.inputs.client import Client, Demand
from xds.model.loading import directory
from xds.types import Delta, Snapshot

log = logging.getLogger(__name__)


class ProxyStream:
    """One stream of a proxy: the handle that `connect` returns to the ADS server."""

    def __init__(self, source: DerivedConfigSource, proxy: ConnectedProxy, on_change: OnChange) -> None:
        self._source = source
        self.proxy = proxy
        self.on_change = on_change
        self.open = True

    def snapshot(self) -> Snapshot | None:
        """All resources that the proxy should have now; None while its Dataplane is unknown to this worker."""
        return None if self.proxy.is_awaited else self.proxy.snapshot

    def ask(self, requests: Sequence[OnDemandRequest]) -> None:
        """Load the destinations that the proxy has requested on demand."""
        if self.open:
            self._source.ask(self.proxy, requests)

    def pending_secrets(self) -> Collection[str]:
        """Return the names of the secrets that are being issued."""
        return self.proxy.pending_secrets()

    def close(self) -> None:
        """Release the proxy when its stream has ended. Idempotent."""
        if self.open:
            self.open = False
            self._source.disconnect(self)
            self.on_change = lambda deltas: None  # breaks the reference cycle between server and source


def demand_of(handle: object) -> Demand:
    """Return the loading stage and on-demand requests of the proxy behind a stream handle."""
    return handle.proxy.demand if isinstance(handle, ProxyStream) else Demand()


def _with_pinned_items(proxy: ConnectedProxy, plan: ProxyPlan) -> ProxyPlan:
    """Return the plan with the proxy's own resources pinned to their current queries, ignoring later policies."""
    return plan._replace(items=tuple(proxy.own.items.values()))


class DerivedConfigSource:
    """Derives the configuration of each proxy. Implements xds.config_source.ConfigSource.

    Args:
        later: Schedules the next slice of work. Without it, all work is done synchronously.
        linger: Schedules the cleanup of a disconnected proxy. Without it, cleanup is immediate.
        breakers: Set if the source serves one of several meshes on an event loop; see mesh_sources.py.
        mesh: The mesh that it serves in that case.
        neighbours: Returns the sources of all those meshes, which share the proxy limit.
        demands: Drives on-demand loading. By default, a proxy gets every destination that it could request.
    """

    def __init__(
        self,
        view: Reader,
        *,
        identities: IdentityProvider | None = None,
        later: Later | None = None,
        linger: Later | None = None,
        zone: str = "",
        shadow: bool = False,
        restrict_outbound: bool | None = None,
        log_dirs: tuple[str, ...] = (),
        breakers: Breakers | None = None,
        mesh: str = SHARED,
        neighbours: Callable[[], Collection[DerivedConfigSource]] | None = None,
        demands: Demands | None = None,
    ) -> None:
        self._demands = demands or Assumed()
        self.engine = Engine(view, breakers, mesh)
        self._layers = DerivedLayers(self.engine)
        self._instances = Instances(self.engine, self._layers, self._dequeue)
        self._secrets = ProxySecrets(identities or NoIdentities(), self._layers, self._notify)
        self._neighbours = neighbours or (lambda: (self,))
        self._halts = later is not None
        self._linger = linger
        # Proxies without a stream that are kept for a while; each with the number of its last disconnect.
        self._lingering: dict[ConnectedProxy, int] = {}
        self._disconnects = 0
        self._zone = zone
        self._awaits_named_view = False
        self._shadow = shadow
        self.restrict_outbound = restrict_outbound
        self.log_dirs = log_dirs
        # Proxies by their plan query, which changes with their on-demand requests, and by their stable `identity`.
        self._proxies: dict[Query, ConnectedProxy] = {}
        self._identified: dict[Query, ConnectedProxy] = {}
        # Proxies by the key of their Dataplane.
        self._by_dataplane: dict[Key, dict[ConnectedProxy, None]] = {}
        self._scheduler = Scheduler(
            self.engine, self._layers, later, Work(self._plans_of, self._dispatch, self._apply, self._notify)
        )
        self._precomputation = Precomputation(self.engine)
        # The plans that cannot be derived, by the query for the permissions of their proxies.
        self._failed_plans: dict[Query, Query] = {}

    def __len__(self) -> int:
        """Return the number of proxies, including recently disconnected ones."""
        return len(self._proxies)

    # --- ConfigSource ----------------------------------------------------------------------------

    def connect(self, node: NodeInfo, on_change: OnChange) -> ProxyStream:
        """Register a proxy's xDS stream, and return its handle.

        The first snapshot is available immediately if the Dataplane is known and one slice of work is enough (or there
        is no `later`). Otherwise `on_change` is called when it is ready.

        Raises:
            StreamRefused: This worker has reached its proxy limit, or the zone is being renamed.
            ConfigTooLarge: A plan exceeds its size limit, and the source is now unusable. `advance` can also raise
                this. With `later`, the mesh is halted instead.
        """
        if self._awaits_named_view:
            raise StreamRefused("UNAVAILABLE", "the zone has just been given its name; reconnect")
        query, client = self._identify(node)
        proxy = self._identified.get(query)
        if proxy is None:
            if not self._make_room():
                raise StreamRefused(
                    "RESOURCE_EXHAUSTED",
                    f"replica: {PROXIES_MAX} proxies are connected, the maximum; connect to another replica",
                )
            proxy = self._identified[query] = ConnectedProxy(query)
            proxy.query = proxy.query_for(self._first_demand(proxy, node, client))
            self._proxies[proxy.query] = proxy
            self._by_dataplane.setdefault(key_of(query), {})[proxy] = None
            self._scheduler.prioritize(proxy.query)
            if self._scheduler.apply_at_once(proxy.query):
                self._layers.pending.pop(proxy, None)
            self._scheduler.schedule()
        elif proxy.streams:
            self.ask(proxy, node.on_demand_requests, origin=Origin.EARLIER_STREAMS)
        else:
            self._reconnect(proxy, self._first_demand(proxy, node, client))
        self._lingering.pop(proxy, None)
        stream = ProxyStream(self, proxy, on_change)
        proxy.streams[stream] = None
        return stream

    def _identify(self, node: NodeInfo) -> tuple[Query, Client]:
        mesh, _, name = node.id.partition(".")
        client = client_of(
            node,
            zone=self._zone,
            shadow=self._shadow,
            restrict_outbound=self.restrict_outbound,
            log_dirs=self.log_dirs,
        )
        return plan_of(node)(mesh, name, client), client

    def rename_zone(self, zone: str, view: Reader, changes: Changes) -> None:
        """Advance to the first view in which the zone has a new name. The caller has ended all streams.

        A plan for one name and a view with the other would take all local services for remote ones. So the plans are
        dropped first, and no proxy can connect until the engine has that view.
        """
        for proxy in list(self._proxies.values()):
            for stream in list(proxy.streams):
                stream.close()
        for proxy in list(self._lingering):
            self._forget(proxy)
        self._zone = zone
        self._awaits_named_view = True
        self.advance(view, changes)
        self.when_derived(self._admit_proxies)

    def _admit_proxies(self) -> None:
        self._awaits_named_view = False

    def _make_room(self) -> bool:
        """Return whether another proxy fits within the limit, evicting a disconnected one if necessary."""
        sources = self._neighbours()
        return sum(map(len, sources)) < PROXIES_MAX or any(source._forget_oldest() for source in sources)

    def _forget_oldest(self) -> bool:
        oldest = next(iter(self._lingering), None)
        if oldest is not None:
            self._forget(oldest)
        return oldest is not None

    def disconnect(self, stream: ProxyStream) -> None:
        """Remove a stream. After a proxy's last stream, its unshared results are dropped following a grace period."""
        proxy = stream.proxy
        proxy.streams.pop(stream, None)
        if proxy.streams:
            return
        self._disconnects += 1
        self._lingering[proxy] = number = self._disconnects
        if self._linger is None:
            self._forget(proxy)
        else:
            self._linger(lambda: self._forget(proxy) if self._lingering.get(proxy) == number else None)

    def _forget(self, proxy: ConnectedProxy) -> None:
        del self._lingering[proxy]
        del self._proxies[proxy.query], self._identified[proxy.identity]
        of_dataplane = self._by_dataplane[key_of(proxy.query)]
        del of_dataplane[proxy]
        if not of_dataplane:
            del self._by_dataplane[key_of(proxy.query)]
        self._layers.pending.pop(proxy, None)
        self._dequeue(proxy.query)
        for query in filter(None, (proxy.watched, *proxy.outdated)):
            self.engine.unwatch(query)
        self._layers.failures.pop(proxy.query, None)
        self._end_fallback(proxy)
        self._instances.set_plan(proxy, None)
        for query in list(proxy.groups):
            self._release_group(proxy, query)
        self._secrets.set_identities(proxy, ())
        proxy.own.users.clear()
        proxy.secrets.users.clear()
        self._scheduler.schedule()

    # --- destinations on demand --------------------------------------------------------------------

    def _first_demand(self, proxy: ConnectedProxy, node: NodeInfo, client: Client) -> Demand:
        view = self.engine.view
        dataplane = view.get(*key_of(proxy.identity)) if proxy.identity.derivation is sidecar_plan else None
        wants_on_demand = client.can_ask and dataplane is not None and is_on_demand(view, dataplane)
        return self._demands.begin(proxy, node, wants_on_demand=wants_on_demand)

    def _reconnect(self, proxy: ConnectedProxy, demand: Demand) -> None:
        """Resume serving a recently disconnected proxy. Its Envoy may have restarted or used another replica since."""
        if demand != proxy.demand:
            proxy.is_awaited = True
            self._set_demand(proxy, demand)
        elif proxy.plan is not None and proxy.subscription is not None and not proxy.is_awaited:
            proxy.subscription.is_new = False
            self._follow_demand(proxy)
        self._scheduler.schedule()

    def ask(
        self,
        proxy: ConnectedProxy,
        requests: Sequence[OnDemandRequest],
        *,
        origin: Origin = Origin.CURRENT_STREAM,
    ) -> None:
        """Record a proxy's on-demand requests and update its plan. Requests that arrive meanwhile are batched."""
        known: Collection[str] = ()
        if proxy.subscription is not None and proxy.subscription.may_be_scanning(len(requests)):
            with suppress(DerivationFailed):
                known = self.engine.get(directory, key_of(proxy.identity)[1], self._zone).places
        self._demands.ask(proxy, requests, known, origin=origin)
        self._wake(proxy)

    def _wake(self, proxy: ConnectedProxy) -> None:
        if self._proxies.get(proxy.query) is proxy:
            self._follow_demand(proxy)
            self._scheduler.schedule()

    def _follow_demand(self, proxy: ConnectedProxy) -> None:
        if proxy.plan is not None and not self._scheduler.has_priority(proxy.query):
            demand = self._demands.follow(proxy, proxy.plan.desired_mode, partial(self._wake, proxy))
            self._set_demand(proxy, demand)

    def _set_demand(self, proxy: ConnectedProxy, demand: Demand) -> bool:
        """Queue a new plan if the proxy's loading stage or on-demand requests have changed, and return whether so."""
        if demand == proxy.demand:
            return False
        self._dequeue(proxy.query)
        self._layers.failures.pop(proxy.query, None)
        self._end_fallback(proxy)
        del self._proxies[proxy.query]
        proxy.query = proxy.query_for(demand)
        self._proxies[proxy.query] = proxy
        self._scheduler.prioritize(proxy.query)
        return True

    def _requeue_for_loading_mode(self, proxy: ConnectedProxy, plan: ProxyPlan | None) -> bool:
        """Requeue a new Envoy's first plan if it was derived for the wrong loading mode. Returns whether it was."""
        if plan is None or proxy.subscription is None or not proxy.subscription.is_new:
            return False
        demand = self._demands.follow(proxy, plan.desired_mode, partial(self._wake, proxy))
        return self._set_demand(proxy, demand)

    # --- inspection ------------------------------------------------------------------------------

    def plan_query(self, node: NodeInfo) -> Query:
        """Return the query of the plan that a proxy would get. Unlike `connect`, this encodes no Envoy resource."""
        identity, client = self._identify(node)
        proxy = ConnectedProxy(identity)
        query = proxy.query_for(self._first_demand(proxy, node, client))
        with suppress(DerivationFailed):
            if (plan := self.engine.result(query)) is not None:
                return proxy.query_for(self._demands.follow(proxy, plan.desired_mode, lambda: None))
        return query

    def certificate_names(self, key: Key) -> set[str]:
        """Return the names of the secrets with the certificates that are issued to a connected proxy."""
        return {
            identity.identity_secret
            for proxy in self._by_dataplane.get(key, ())
            for identity in proxy.identities
        }

    # --- updating --------------------------------------------------------------------------------

    def advance(self, view: Reader, changes: Changes) -> None:
        """Move to a newer view; see `Scheduler.advance`."""
        self._scheduler.advance(view, changes)

    def resume(self) -> None:
        """Resume deriving configuration after the mesh was halted."""
        self._scheduler.resume()

    def when_derived(self, call: Callable[[], object]) -> None:
        """Call a function once the newest view is derived; see `Scheduler.when_derived`."""
        self._scheduler.when_derived(call)

    @property
    def settled(self) -> bool:
        """Whether everything is derived from the newest view, and all proxies are notified."""
        return self._scheduler.settled

    @property
    def failures(self) -> Mapping[Query, str]:
        """Derivations that failed, with the error. Their previous results stay in effect."""
        return self._layers.failures

    def _plans_of(self, keys: Iterable[Key]) -> Iterator[Query]:
        return (proxy.query for key in keys for proxy in self._by_dataplane.get(key, ()))

    def _dispatch(self, changed: Iterable[Query]) -> None:
        """Apply recomputed Envoy resources to the proxies' configurations.

        A change to the set of resources that a proxy or a shared group has is queued for the scheduler.
        """
        for query in changed:
            if query in self._proxies:
                applied = self._proxies[query].plan
                is_new = applied is None and self._scheduler.has_priority(query)
                if not is_new and self._layers.value(query) is not applied:
                    self._scheduler.enqueue_plan(query)
            elif query in self._failed_plans:
                self._scheduler.enqueue_plan(self._failed_plans[query])
            elif query in self._layers.groups or query in self._instances:
                self._scheduler.enqueue_group(query)
            elif self._layers.holds(query) and self._layers.value(query) is None:
                self._layers.deleted[query] = None
            else:
                self._layers.refresh(query)

    def _apply(self, query: Query, until: float) -> bool:
        """Derive the new resources of a changed plan or group, then apply it. Returns False if work remains.

        Args:
            until: The engine's derivation count at which to pause.
        """
        proxy = self._proxies.get(query)
        # The plan is not watched earlier, because the engine's update runs new nodes before all others.
        if proxy is not None and proxy.watched != query:
            self.engine.watch(query)
            if proxy.watched is not None:
                proxy.outdated.append(proxy.watched)
            proxy.watched = query
        if not self.engine.prepare(query):
            return False
        value = self._layers.value(query)
        if proxy is not None and self._requeue_for_loading_mode(proxy, value):
            return True
        try:
            if value is not None and not self._precomputation.advance(query, value, self._needs, until):
                return False
        except ConfigTooLarge as error:
            if not self._halts:
                raise
            self.engine.halt(str(error))
            return False
        if query in self._instances:
            self._instances.follow(query)
            self._dequeue(query)
        elif proxy is None:
            self._layers.regroup(query)
            self._dequeue(query)
        else:
            self._replan(proxy)
            self._dequeue(query)
            self._applied(proxy)
        return True

    def _applied(self, proxy: ConnectedProxy) -> None:
        """Release a proxy's former plans, and process the on-demand requests that have arrived meanwhile."""
        while proxy.outdated:
            self.engine.unwatch(proxy.outdated.pop())
        if proxy.is_awaited:
            proxy.is_awaited = False
            self._layers.pending.setdefault(proxy, [])
        if proxy.subscription is not None and proxy.plan is not None:
            proxy.subscription.is_new = False
        self._follow_demand(proxy)

    def _dequeue(self, query: Query) -> None:
        self._scheduler.dequeue(query)
        self._precomputation.end(query)

    def _needs(self, value: ProxyPlan | Query | Iterable[Any]) -> Iterable[Query]:
        """Return the queries that must be derived before a plan, a shared listener or a group is applied."""
        if isinstance(value, ProxyPlan):
            return self._needs_of_plan(value)
        return (value,) if isinstance(value, Query) else self._needs_of_items(value)

    def _needs_of_plan(self, plan: ProxyPlan) -> Iterator[Query]:
        """The resources and groups of a plan that no other proxy has, with the resources of those groups."""
        yield from choices_in(plan)
        yield from self._needs_of_items(self._instances.resolved(plan.items))
        for group in plan.groups:
            if group not in self._layers.groups:
                yield group
                with contextlib.suppress(DerivationFailed):
                    yield from self._needs_of_items(self.engine.result(group))

    def _needs_of_items(self, items: Iterable[Any]) -> Iterator[Query]:
        return (item.query for item in items if not self._layers.holds(item.query))

    def _notify(self) -> None:
        for proxy, deltas in self._layers.take_pending().items():
            for stream in list(proxy.streams):
                if stream.open:
                    self._notify_stream(stream, deltas)

    def _notify_stream(self, stream: ProxyStream, deltas: list[Delta]) -> None:
        """Notify one stream; its failure must not affect the others."""
        try:
            stream.on_change(deltas)
        except Exception:
            log.exception("proxy %s: sending an xDS update failed", name_of(stream.proxy.query))

    # --- plans ------------------------------------------------------------------------

    def _release_group(self, proxy: ConnectedProxy, query: Query) -> None:
        if self._layers.release_group(proxy, query):
            self._dequeue(query)

    def _replan(self, proxy: ConnectedProxy) -> None:
        """Apply a changed plan. A proxy whose Dataplane does not exist any more keeps its configuration."""
        plan = self._layers.value(proxy.query)
        if proxy.query in self.failures and proxy.plan is not None:
            plan = self._fallback(proxy, _with_pinned_items(proxy, proxy.plan))
        else:
            self._end_fallback(proxy)
        if plan is None and proxy.plan is not None:
            self._instances.set_plan(proxy, _with_pinned_items(proxy, proxy.plan))
        if plan is None or plan is proxy.plan:
            return
        regrouped = list(proxy.groups) != list(plan.groups)
        before = {name for layer in proxy.groups.values() for name in layer.items} if regrouped else set()
        self._instances.set_plan(proxy, plan)
        for query in plan.groups:
            if query not in proxy.groups:
                self._layers.join_group(proxy, query)
        for query in [query for query in proxy.groups if query not in plan.groups]:
            self._release_group(proxy, query)
        proxy.groups = {query: proxy.groups[query] for query in plan.groups}
        self._secrets.set_identities(proxy, plan.identities)
        first = proxy.snapshot is None
        if regrouped or first:
            proxy.restack()
        if first:
            self._layers.pending.setdefault(proxy, [])
        elif regrouped:
            self._notify_of_groups(proxy, before)

    def _fallback(self, proxy: ConnectedProxy, last: ProxyPlan) -> ProxyPlan:
        """Return a proxy's last good plan with current permissions, for use while its plan cannot be derived."""
        if proxy.query.derivation is not sidecar_plan:
            return last  # permissions do not apply at a ZoneIngress or ZoneEgress
        if proxy.current_permissions is None:
            proxy.current_permissions = Query(current_permissions, proxy.identity.args)
            self._failed_plans[proxy.current_permissions] = proxy.query
            self.engine.watch(proxy.current_permissions)
        return with_permissions(last, self._layers.value(proxy.current_permissions) or {})

    def _end_fallback(self, proxy: ConnectedProxy) -> None:
        if proxy.current_permissions is not None:
            del self._failed_plans[proxy.current_permissions]
            self._layers.failures.pop(proxy.current_permissions, None)
            self.engine.unwatch(proxy.current_permissions)
            proxy.current_permissions = None

    def _notify_of_groups(self, proxy: ConnectedProxy, before: set[tuple[str, str]]) -> None:
        """Notify a proxy whose set of groups changed: any name in the old or the new groups may be affected."""
        assert proxy.snapshot is not None
        after = {name for layer in proxy.groups.values() for name in layer.items}
        change = Change()
        for type_url, name in sorted(before | after):
            resource = proxy.snapshot[type_url].get(name)
            if resource is None:
                change.removed[type_url, name] = None
            else:
                change.upserts[type_url, name] = resource
        self._layers.pending.setdefault(proxy, []).extend(change.deltas())
