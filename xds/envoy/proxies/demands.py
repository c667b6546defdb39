"""Connect each proxy's subscription state (demand.py) to the clock, its plan, and its learned destinations."""

import math
import time
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass, field

from mesh.records.loading import Caller, Place
from xds.config_source import NodeInfo
from xds.demand_requests import OnDemandRequest
from xds.envoy.limits import ON_DEMAND_REQUESTS_MAX, WAKE_S_MAX
from xds.envoy.plans.loading import DesiredMode
from xds.envoy.proxies.connected_proxy import ConnectedProxy
from xds.envoy.proxies.demand import LoadingTimes, Origin, SubscriptionState
from xds.model.inputs.client import Demand, Stage


@dataclass(frozen=True)
class Demands:
    """Drives on-demand loading for connected proxies: records their requests, and advances their loading stages.

    Attributes:
        now: Returns Unix seconds.
        after: Calls a function after some seconds.
        remember: Records a workload's requested and reachable destinations as learned, with the request times.
    """

    times: LoadingTimes = field(default_factory=LoadingTimes)
    now: Callable[[], float] = time.time
    after: Callable[[float, Callable[[], None]], object] = lambda delay_s, call: None
    remember: Callable[[Caller, Mapping[Place, float]], object] = lambda caller, places: None

    def begin(self, proxy: ConnectedProxy, node: NodeInfo, *, wants_on_demand: bool) -> Demand:
        """Rebuild a proxy's subscription state from the resources that its first stream presents.

        Args:
            wants_on_demand: Whether the proxy is expected to be configured for on-demand loading.
        """
        wants_on_demand = wants_on_demand and len(node.on_demand_requests) <= ON_DEMAND_REQUESTS_MAX
        if not node.resumed or node.is_on_demand is None:
            stage = Stage.ON_DEMAND if wants_on_demand else Stage.ALL
        elif node.is_on_demand:
            stage = Stage.ON_DEMAND
        else:
            stage = Stage.HOLDING if wants_on_demand else Stage.ALL
        proxy.subscription = SubscriptionState(stage, self.times, self.now(), is_new=not node.resumed)
        self.ask(proxy, node.on_demand_requests, origin=Origin.EARLIER_STREAMS)
        return proxy.subscription.demand()

    def ask(
        self,
        proxy: ConnectedProxy,
        requests: Sequence[OnDemandRequest],
        known: Container[str] = (),
        *,
        origin: Origin = Origin.CURRENT_STREAM,
    ) -> None:
        """Record a proxy's on-demand requests.

        Args:
            known: The addresses of existing destinations, which are exempt from the limit of virtual IP requests.
        """
        if proxy.subscription is not None:
            proxy.subscription.record(requests, self.now(), known, origin=origin)

    def follow(
        self, proxy: ConnectedProxy, desired_mode: DesiredMode | None, again: Callable[[], None]
    ) -> Demand:
        """Advance a proxy's subscription state, and return the loading stage and requests for its next plan.

        Args:
            again: Called when a timer expires after which the result may differ.
        """
        subscription, now = proxy.subscription, self.now()
        assert subscription is not None
        if desired_mode is not None:
            asked = {
                place: subscription.active[request]
                for request, place in desired_mode.asked
                if request in subscription.active
            }
            if asked:
                self.remember(desired_mode.caller, asked)
        at = subscription.advance(desired_mode, now)
        demand = subscription.demand()
        if demand != proxy.demand and not subscription.is_new and (wait_s := subscription.throttle(now)):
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
class Assumed(Demands):
    """A stateless substitute for Demands, for inspecting a configuration without serving a proxy.

    Attributes:
        demand: The fixed loading stage and requests; None to give a proxy every destination that it could request.
    """

    demand: Demand | None = None

    def begin(self, proxy: ConnectedProxy, node: NodeInfo, *, wants_on_demand: bool) -> Demand:
        return self.demand or Demand(Stage.HOLDING if wants_on_demand else Stage.ALL)

    def follow(
        self, proxy: ConnectedProxy, desired_mode: DesiredMode | None, again: Callable[[], None]
    ) -> Demand:
        return self.demand or Demand(Stage.ALL if desired_mode is None else Stage.HOLDING)
