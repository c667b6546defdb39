"""Update the inbound listeners that a service's instances share, without a derivation per instance.

A plan refers to such a listener through a *choice*: a query whose result is the listener's current query. A policy
changes only that result. The scheduler treats this like a changed group, so a listener never changes ahead of its
proxy's plan.
"""

from collections.abc import Callable, Iterable, Iterator

from xds.engine import Engine, Query
from xds.envoy.plans.sidecar import ProxyPlan
from xds.envoy.proxies.connected_proxy import ConnectedProxy
from xds.envoy.proxies.derived_layers import DerivedLayers
from xds.envoy.resources.backends import Item
from xds.envoy.resources.inbound import choice_of


def _items_of(plan: ProxyPlan | None) -> tuple[Item, ...]:
    return plan.items if plan is not None else ()


def choices_in(plan: ProxyPlan | None) -> list[Query]:
    """Return the distinct queries (choices) through which a plan refers to shared inbound listeners."""
    choices = (choice_of(item.query) for item in _items_of(plan))
    return list(dict.fromkeys(filter(None, choices)))


class Instances:
    """Tracks the proxies that share each inbound listener, and updates them together.

    Args:
        on_unused: Called with a listener's choice query when its last proxy has left.
    """

    def __init__(self, engine: Engine, layers: DerivedLayers, on_unused: Callable[[Query], None]) -> None:
        self._engine = engine
        self._layers = layers
        self._on_unused = on_unused
        self._followers: dict[Query, dict[ConnectedProxy, None]] = {}

    def __contains__(self, choice: Query) -> bool:
        return choice in self._followers

    def set_plan(self, proxy: ConnectedProxy, plan: ProxyPlan | None) -> None:
        """Give a proxy a plan and its own resources, or release them if the plan is None."""
        before, after = choices_in(proxy.plan), choices_in(plan)
        for choice in after:
            if choice not in self._followers:
                self._engine.watch(choice)
            self._followers.setdefault(choice, {})[proxy] = None
        proxy.plan = plan
        self._layers.set_items(proxy.own, self.resolved(_items_of(plan)))
        for choice in before:
            if choice not in after:
                self._leave(proxy, choice)

    def follow(self, choice: Query) -> None:
        """Update a shared inbound listener in all proxies that use it."""
        if (query := self._layers.value(choice)) is None:
            return
        for proxy in self._followers[choice]:
            # Its other listeners stay, because their next versions may not be derived yet.
            following = (item for item in _items_of(proxy.plan) if choice_of(item.query) == choice)
            self._layers.replace_items(proxy.own, [item._replace(query=query) for item in following])

    def resolved(self, items: Iterable[Item]) -> Iterator[Item]:
        """Yield plan items, with each reference to a shared inbound listener replaced by its current query."""
        for item in items:
            if (choice := choice_of(item.query)) is None:
                yield item
            # A choice fails only together with the plan, whose fallback follows no choice.
            elif (query := self._layers.value(choice)) is not None:
                yield item._replace(query=query)

    def _leave(self, proxy: ConnectedProxy, choice: Query) -> None:
        followers = self._followers[choice]
        del followers[proxy]
        if not followers:
            del self._followers[choice]
            self._layers.failures.pop(choice, None)
            self._engine.unwatch(choice)
            self._on_unused(choice)
