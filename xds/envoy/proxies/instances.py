"""Lets the instances of a service follow their shared inbound listeners, without a derivation for each (ADR 256).

A plan names such a listener by a choice, which derives the listener's current query. A policy changes only the result
of the choice. The scheduler treats that like a changed group, so a listener never changes ahead of its proxy's plan.
"""

from __future__ import annotations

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
    """Return the distinct choices that a plan's listeners follow."""
    choices = (choice_of(item.query) for item in _items_of(plan))
    return list(dict.fromkeys(filter(None, choices)))


class Instances:
    """The proxies that follow each choice.

    Args:
        on_unused: Is called with a choice that has lost its last proxy.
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
        """Give the current listener of a choice to its proxies."""
        for proxy in self._followers[choice]:
            # Its other listeners stay, because their next versions may not be derived yet.
            changed = self.resolved(item for item in _items_of(proxy.plan) if choice_of(item.query) == choice)
            self._layers.set_items(proxy.own, (*changed, *proxy.own.items.values()))

    def resolved(self, items: Iterable[Item]) -> Iterator[Item]:
        """Yield the items with the shared listeners that they stand for now."""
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
