"""The hooks through which policies edit Envoy resources while they are being built.

    @hooks.INBOUND_LISTENER.register(KIND)
    def edit_inbound_listener(draft: Draft, inbound: Inbound) -> None:
        config = config_of(KIND, inbound.configs)

A resource's derivation calls `apply`, which calls the registered functions in policy kind order. Each function reads
its config from the derivation's argument, so the configs are part of the resource's cache key. That argument contains
only the kinds that are registered for the hook, so a change to another kind does not derive the resource again.
Likewise, a change to a field that is declared with `only_for_clusters` derives no listener or route again.
"""

from bisect import insort
from collections.abc import Callable
from functools import lru_cache

import msgspec

from mesh.registry import PolicyKind
from xds.envoy.draft import Draft
from xds.envoy.messages.collectors import Server
from xds.model.external_service import External
from xds.model.gateway import GatewayHost, GatewayListener
from xds.model.inbound import Inbound
from xds.model.inputs.policy_config import KindConfigs, only, text_of
from xds.model.outbound import Backend, Outbound
from xds.model.routes import Route
from xds.model.transparent_proxy import Passthrough
from xds.model.zone_proxy import Chain, ZoneListener


class Hook[**P]:
    """An extension point at which policy kinds edit one type of Envoy resource while it is being built.

    Attributes:
        kinds: The names of the registered kinds.
        sidecar_kinds: Those of them whose `to` applies to sidecars.
        single_kinds: Those of them that configure the proxy as a whole.
    """

    def __init__(self) -> None:
        self._edits: list[tuple[int, Callable[P, None]]] = []
        self.kinds: set[str] = set()
        self.sidecar_kinds: set[str] = set()
        self.single_kinds: set[str] = set()

    def register(self, kind: PolicyKind) -> Callable[[Callable[P, None]], Callable[P, None]]:
        """Return a decorator that registers a policy kind's edit function with this hook."""

        def decorate(edit: Callable[P, None]) -> Callable[P, None]:
            insort(self._edits, (kind.order, edit), key=lambda pair: pair[0])
            self.kinds.add(kind.name)
            if kind.has_to_for(""):
                self.sidecar_kinds.add(kind.name)
            if kind.single:
                self.single_kinds.add(kind.name)
            return edit

        return decorate

    def apply(self, *args: P.args, **kwargs: P.kwargs) -> None:
        """Call the registered functions in the order of their kinds."""
        for _, edit in self._edits:
            edit(*args, **kwargs)


INBOUND_LISTENER: Hook[Draft, Inbound] = Hook()
"""The listener of an inbound."""

INBOUND_CLUSTER: Hook[Draft, Inbound] = Hook()
"""The cluster of the application."""

OUTBOUND_LISTENER: Hook[Draft, Outbound] = Hook()
"""The listener of a destination."""

ROUTE: Hook[Draft, Route, Outbound] = Hook()
"""One route to a destination, also of a gateway. `route.configs` are those for its MeshHTTPRoute."""

CLUSTER: Hook[Draft, Backend | External] = Hook()
"""The cluster of a destination, inside or outside the mesh."""

PASSTHROUGH: Hook[Draft, Passthrough] = Hook()
"""The listener of redirected traffic. It has the configs for the whole mesh."""

GATEWAY_LISTENER: Hook[Draft, GatewayListener] = Hook()
"""The listener of one port of a builtin gateway."""

GATEWAY_HOST: Hook[list[Draft], GatewayHost] = Hook()
"""The HTTP filters that only run for one host name on a port of a builtin gateway."""

GATEWAY_HOST_FILTER_NAMES: Hook[list[str]] = Hook()
"""The names of all filters that GATEWAY_HOST can add."""

SERVERS: Hook[list[Server], KindConfigs] = Hook()
"""The servers that need a cluster because the HTTP filters of an inbound or a gateway host name call them."""

GATEWAY_ROUTE: Hook[Draft, KindConfigs] = Hook()
"""One route of a builtin gateway, after ROUTE."""

EGRESS_CHAIN: Hook[Draft, Chain, ZoneListener] = Hook()
"""The filter chain of an egress for one server name, which terminates TLS."""

INGRESS_CHAIN: Hook[Draft, Chain, ZoneListener] = Hook()
"""The filter chain of an ingress for one server name. It forwards encrypted bytes, so it only knows connections."""


def outbound_kinds() -> set[str]:
    """Return the kinds whose `to` configures the listener of a destination, or its routes."""
    return OUTBOUND_LISTENER.sidecar_kinds | ROUTE.sidecar_kinds


_CLUSTER_FIELDS: dict[str, tuple[str, ...]] = {}


def only_for_clusters(kind: PolicyKind, *fields: str) -> None:
    """Declare the policy fields (by JSON name) that affect only clusters, so that listeners and routes ignore them.

    A plan could instead name a cluster by its destination, but the clusters of one proxy would then be derived in
    different slices, and be sent in as many responses.
    """
    _CLUSTER_FIELDS[kind.name] = fields


def outbound_configs(configs: KindConfigs) -> KindConfigs:
    """Return the part of a destination's configs on which its listener and its routes depend."""
    return tuple(
        (kind, _without(text, _CLUSTER_FIELDS[kind]) if kind in _CLUSTER_FIELDS else text)
        for kind, text in only(configs, outbound_kinds())
    )


@lru_cache(maxsize=256)
def _without(text: str, fields: tuple[str, ...]) -> str:
    return text_of({name: value for name, value in msgspec.json.decode(text).items() if name not in fields})
