"""Connects the Asker of each proxy (demand.py) to the clock, to its plan, and to the memory of its workload."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass, field

from mesh.records.loading import Caller, Place
from xds.config_source import NodeInfo
from xds.envoy.limits import QUESTIONS_MAX, WAKE_S_MAX
from xds.envoy.plans.loading import Wish
from xds.envoy.proxies.connected_proxy import ConnectedProxy
from xds.envoy.proxies.demand import Asker, Pace
from xds.model.inputs.client import Demand, Stage
from xds.questions import Question


@dataclass(frozen=True)
class Demands:
    """For a source that serves real proxies.

    Attributes:
        now: Returns Unix seconds.
        after: Calls a function after some seconds.
        remember: Is told of the destinations that a proxy has asked for and may reach, with the times of its questions.
    """

    pace: Pace = field(default_factory=Pace)
    now: Callable[[], float] = time.time
    after: Callable[[float, Callable[[], None]], object] = lambda delay_s, call: None
    remember: Callable[[Caller, Mapping[Place, float]], object] = lambda caller, places: None

    def begin(self, proxy: ConnectedProxy, node: NodeInfo, *, is_wished: bool) -> Demand:
        """Take over from what the first stream of an Envoy presents. is_wished: what its plan will probably say."""
        is_wished = is_wished and len(node.questions) <= QUESTIONS_MAX
        if not node.resumed or node.is_on_demand is None:
            stage = Stage.ON_DEMAND if is_wished else Stage.ALL
        elif node.is_on_demand:
            stage = Stage.ON_DEMAND
        else:
            stage = Stage.HOLDING if is_wished else Stage.ALL
        proxy.asker = Asker(stage, self.pace, self.now(), is_new=not node.resumed)
        self.ask(proxy, node.questions, earlier=True)
        return proxy.asker.demand()

    def ask(
        self,
        proxy: ConnectedProxy,
        questions: Sequence[Question],
        known: Container[str] = (),
        *,
        earlier: bool = False,
    ) -> None:
        """Record the questions of a proxy. known: the addresses of destinations."""
        if proxy.asker is not None:
            proxy.asker.ask(questions, self.now(), known, earlier=earlier)

    def follow(self, proxy: ConnectedProxy, wish: Wish | None, again: Callable[[], None]) -> Demand:
        """Return what a proxy's plan must be derived for now. again: is called when time may have changed that."""
        asker, now = proxy.asker, self.now()
        assert asker is not None
        if wish is not None:
            asked = {place: asker.asked[each] for each, place in wish.asked if each in asker.asked}
            if asked:
                self.remember(wish.caller, asked)
        at = asker.advance(wish, now)
        demand = asker.demand()
        if demand != proxy.demand and not asker.is_new and (wait_s := asker.spend(now)):
            at, demand = now + wait_s, proxy.demand
        if math.isfinite(at) and min(at, now + WAKE_S_MAX) < proxy.wakes_at:
            proxy.wakes_at = at = min(at, now + WAKE_S_MAX)

            def wake() -> None:
                if proxy.wakes_at == at:
                    proxy.wakes_at = math.inf
                    again()

            self.after(max(at - now, 0.0), wake)
        return demand


@dataclass(frozen=True)
class Assumed:
    """In place of Demands, for a source that inspects. Without `demand`, a proxy has all that it could ask for."""

    demand: Demand | None = None

    def begin(self, proxy: ConnectedProxy, node: NodeInfo, *, is_wished: bool) -> Demand:
        return self.demand or Demand(Stage.HOLDING if is_wished else Stage.ALL)

    def ask(
        self,
        proxy: ConnectedProxy,
        questions: Sequence[Question],
        known: Container[str] = (),
        *,
        earlier: bool = False,
    ) -> None:
        return

    def follow(self, proxy: ConnectedProxy, wish: Wish | None, again: Callable[[], None]) -> Demand:
        return self.demand or Demand(Stage.ALL if wish is None else Stage.HOLDING)
