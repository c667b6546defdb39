"""Keep resource layers in sync with the engine's results, and collect the deltas for their proxies.

engine --changed results--> DerivedLayers --deltas--> proxies that use a layer
"""

import logging
from collections.abc import Iterable, Mapping
from typing import Any

from xds.ecds.split import with_own_fields
from xds.engine import DerivationFailed, Engine, Query
from xds.engine.edges import Edges, with_edge, without_edge
from xds.envoy.plans.patched import patched_resource
from xds.envoy.policies import meshtls
from xds.envoy.proxies.connected_proxy import ConnectedProxy
from xds.envoy.proxies.resource_layers import Change, Layer, Name
from xds.envoy.resources.backends import Item
from xds.model.identity import permissions
from xds.model.inbound import Inbound
from xds.model.transparent_proxy import Passthrough
from xds.model.zone_proxy import ZoneListener
from xds.types import Delta, Encoded, Snapshot

log = logging.getLogger(__name__)


def _access(query: Query) -> object:
    """Return a comparable value for the settings that control access to a listener; None for other resources."""
    inner: Any = query.args[0] if query.derivation is patched_resource else query
    match inner.args[0] if inner.args else None:
        case Inbound() as inbound:
            return inbound.security, dict(inbound.rules).get(permissions.KIND), meshtls.permissive(inbound)
        case Passthrough() as passthrough:
            return passthrough.ports, passthrough.closed
        case ZoneListener() as listener:
            return {chain.permissions for chain in listener.chains}
    return None


class DerivedLayers:
    """Keeps resource layers in sync with the engine's results, and collects the deltas for their proxies.

    Attributes:
        groups: The layers that proxies share, by the query for their items.
        pending: The unsent deltas, by proxy.
        deleted: Resources that no longer exist. Their removal is deferred, because pending plans may refer to them.
        failures: The error of each failed derivation. Its previous result stays in effect, unless a listener would keep
            admitting clients by outdated rules.
    """

    def __init__(self, engine: Engine) -> None:
        self.groups: dict[Query, Layer] = {}
        self.pending: dict[ConnectedProxy, list[Delta]] = {}
        self.deleted: dict[Query, None] = {}
        self.failures: dict[Query, str] = {}
        self._engine = engine
        # Result -> (layer, name) pairs that hold it.
        self._held: dict[Query, Edges[tuple[Layer, Name]]] = {}

    def holds(self, query: Query) -> bool:
        """Return whether any layer contains the resource that this query derives."""
        return query in self._held

    def take_pending(self) -> dict[ConnectedProxy, list[Delta]]:
        """Return and clear the unsent deltas of all proxies."""
        pending, self.pending = self.pending, {}
        return pending

    def announce(self, layer: Layer, change: Change) -> None:
        """Queue a layer's change as deltas for every proxy that uses the layer."""
        deltas = change.deltas()
        if deltas:
            for proxy in layer.users:
                self.pending.setdefault(proxy, []).extend(deltas)

    def value(self, query: Query) -> Any:
        """A result, or None if its derivation failed; `failures` then has the error."""
        try:
            value = self._engine.result(query)
        except DerivationFailed as failed:
            if query not in self.failures:
                log.error(
                    "generating xDS resources failed, so proxies keep the previous ones: %s",
                    failed.summary,
                )
            self.failures[query] = failed.summary
            return None
        self.failures.pop(query, None)
        return value

    def refresh(self, query: Query) -> None:
        """Update a changed resource in all layers that hold it."""
        holders = self._held.get(query)
        resource = self.value(query) if holders else None
        if query in self.failures:
            return
        for layer, name in list(holders or ()):
            change = Change()
            self._put(layer, name, resource, change)
            self.announce(layer, change)

    def set_items(self, layer: Layer, items: Iterable[Any]) -> None:
        """Make a layer consist of `items`: hold the added ones, release the removed ones, notify its proxies."""
        self._exchange(layer, *layer.plan(items))

    def replace_items(self, layer: Layer, items: Iterable[Item]) -> None:
        """Like `set_items`, but keep the layer's items with other names."""
        self._exchange(layer, *layer.replace(items))

    def _exchange(self, layer: Layer, added: Mapping[Name, Item], removed: Mapping[Name, Item]) -> None:
        change = Change()
        for name, item in added.items():
            query = item.query
            is_first = not self.holds(query)
            self._hold(layer, name, query)
            resource = self.value(query)
            if is_first:
                # Its first value counts as a change, with which all holders would be refreshed once more.
                self._engine.mark_seen(query)
            if query not in self.failures:
                self._put(layer, name, resource, change)
            elif name in removed and _access(removed[name].query) != _access(query):
                log.error(
                    "xDS resource %s is removed from proxies, because its permissions cannot be updated",
                    name[1],
                )
                self._put(layer, name, None, change)
        for name, item in removed.items():
            if name not in added or added[name].query != item.query:
                self._release(layer, name, item.query)
            if name not in layer.items and layer.drop(name):
                change.removed[name] = None
        self.announce(layer, change)

    def _put(self, layer: Layer, name: Name, resource: Encoded | None, change: Change) -> None:
        """Set the resource of a name in a layer; None means that it does not exist."""
        if resource is None:
            if layer.drop(name):
                change.removed[name] = None
            return
        if (own := layer.items[name].own) is not None:
            resource = with_own_fields(resource, own)
        if layer.put(name, resource):
            change.upserts[name] = resource

    def _hold(self, layer: Layer, name: Name, query: Query) -> None:
        holders = self._held.get(query, ())
        if not holders:
            self._engine.watch(query)
        self._held[query] = with_edge(holders, (layer, name))

    def _release(self, layer: Layer, name: Name, query: Query) -> None:
        holders = self._held[query] = without_edge(self._held[query], (layer, name))
        if not holders:
            del self._held[query]
            self.deleted.pop(query, None)
            self.failures.pop(query, None)
            self._engine.unwatch(query)

    def regroup(self, query: Query) -> None:
        """Update a group whose items have changed."""
        items = self.value(query)
        if items is not None:
            self.set_items(self.groups[query], items)

    def join_group(self, proxy: ConnectedProxy, query: Query) -> None:
        """Subscribe a proxy to a shared resource group, creating the group's layer on first use."""
        layer = self.groups.get(query)
        if layer is None:
            layer = self.groups[query] = Layer()
            self._engine.watch(query)
            self.regroup(query)
        if self.failures and proxy.snapshot is not None:
            self._keep_failed(layer, proxy.snapshot)
        layer.users[proxy] = None
        proxy.groups[query] = layer

    def _keep_failed(self, layer: Layer, previous: Snapshot) -> None:
        """Keep a proxy's resources when it joins a group in which their derivation has failed.

        They are copied from its last snapshot.
        """
        change = Change()
        for (type_url, name), item in layer.items.items():
            if item.query in self.failures and name not in layer.resources.get(type_url, ()):
                self._put(layer, (type_url, name), previous[type_url].get(name), change)
        self.announce(layer, change)

    def release_group(self, proxy: ConnectedProxy, query: Query) -> bool:
        """Unsubscribe a proxy from a shared resource group. Returns whether the group was dropped as unused."""
        layer = proxy.groups.pop(query)
        layer.users.pop(proxy, None)
        if layer.users:
            return False
        self.set_items(layer, ())
        del self.groups[query]
        self.failures.pop(query, None)
        self._engine.unwatch(query)
        return True
