"""The facts of a proxy by which policies select it: identity, labels, and endpoints.

An *endpoint* accepts traffic: it is an inbound of a sidecar, a listener of a zone proxy, or a listener of the
builtin gateway that the proxy serves.  Policies are matched per endpoint, since each has its own tags.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from dataclasses import replace as changed
from functools import lru_cache
from typing import Any

from msgspec.structs import replace

from mesh.confinement.uses import NotConfined
from mesh.documents.plain_values import plain
from mesh.kinds.base import required
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.proxies.meshgateway import MESH_GATEWAY
from mesh.policy.limits import ITEMS_KEPT
from mesh.policy.metadata import Meta, Origin, Role
from mesh.policy.producers import confine_spec
from mesh.policy.values import Item
from mesh.reader import Reader
from mesh.registry import KINDS
from mesh.resource import ORIGIN, ZONE, Resource, section_of


@dataclass(frozen=True)
class Endpoint:
    """One inbound or listener.  `section` is its name, or its port when it has none."""

    address: str
    port: int
    name: str = ""
    tags: Mapping[str, str] = field(default_factory=dict, hash=False)
    hostname: str = ""

    @property
    def section(self) -> str:
        return section_of(self.name, self.port)

    @property
    def socket(self) -> tuple[str, int]:
        return (self.address, self.port)

    def named(self, section: str) -> bool:
        """Return whether `section` is the name or port of this endpoint."""
        return section in (self.name, str(self.port))


@dataclass(frozen=True)
class Proxy:
    """The facts of a data plane proxy for policies.  `gateway` is empty, "DELEGATED" or "BUILTIN"."""

    meta: Meta
    endpoints: tuple[Endpoint, ...]
    gateway: str = ""
    gateway_tags: Mapping[str, str] = field(default_factory=dict, hash=False)
    gateway_meta: Meta | None = None

    @property
    def proxy_type(self) -> str:
        return "Gateway" if self.gateway else "Sidecar"


def item_of(resource: Resource) -> Item:
    """A resource with its spec as JSON values, durations in canonical form. A policy of another zone is confined to
    the services of that zone.

    Converting takes ten times as long as a cache look-up, and each policy is examined for each proxy; so the last
    conversion of each resource is cached.
    """
    if isinstance(resource.spec, Mapping):
        return _item(_meta(resource), resource.spec)
    slot = _slot(resource.kind, resource.mesh, resource.name)
    last = slot[0]  # read once: other threads convert, too
    if last is None or (last[0] is not resource and last[0] != resource):
        last = slot[0] = resource, _item(_meta(resource), plain(resource.spec))
    return last[1]


def _item(meta: Meta, spec: Mapping[str, Any]) -> Item:
    if not (meta.role is Role.PRODUCER and meta.is_of_other_zone and KINDS[meta.kind].is_policy):
        return Item(meta, spec)
    try:
        return Item(meta, confine_spec(meta, spec))
    except NotConfined as error:
        return Item(changed(meta, not_confined=str(error)), {})


@lru_cache(maxsize=ITEMS_KEPT)
def _slot(kind: str, mesh: str, name: str) -> list[tuple[Resource, Item] | None]:
    return [None]


def _meta(resource: Resource) -> Meta:
    return Meta(resource.kind, resource.mesh, resource.name, resource.labels)


def proxy_in(reader: Reader, dataplane: Resource[Dataplane]) -> Proxy:
    """As `proxy_of`, without converting the outbounds, and without keeping the conversion in the cache."""
    networking = replace(required(dataplane.spec.networking), outbound=(), transparent_proxying=None)
    return proxy_of(reader, Item(_meta(dataplane), {"networking": plain(networking)}))


def proxy_of(reader: Reader, dataplane: Item) -> Proxy:
    """Return the facts of one Dataplane; for a builtin gateway, including the MeshGateway that it serves."""
    networking = dataplane.spec.get("networking") or {}
    gateway = networking.get("gateway")
    if gateway is not None:
        tags = gateway.get("tags") or {}
        if gateway.get("type", "DELEGATED") == "BUILTIN":
            served = gateway_for(reader, dataplane.meta, tags)
            return gateway_proxy(dataplane.meta, served, networking.get("address", ""), tags)
        return Proxy(dataplane.meta, (), "DELEGATED", tags)
    return Proxy(dataplane.meta, tuple(_sidecar_endpoints(networking)))


def _sidecar_endpoints(networking: Mapping[str, Any]) -> Iterable[Endpoint]:
    own = networking.get("address", "")
    for inbound in networking.get("inbound") or ():
        address = inbound.get("address") or own
        yield Endpoint(address, inbound["port"], inbound.get("name") or "", inbound.get("tags") or {})
    for listener in networking.get("listeners") or ():
        yield Endpoint(listener.get("address") or own, listener["port"], listener.get("name") or "")


def gateway_proxy(meta: Meta, gateway: Item | None, address: str, tags: Mapping[str, str]) -> Proxy:
    """Return a proxy that serves a builtin gateway; `gateway` is None if no MeshGateway selects it."""
    if gateway is None:
        return Proxy(meta, (), "BUILTIN", tags)
    spec = gateway.spec
    common = {**tags, **(spec.get("tags") or {})}
    endpoints = tuple(
        Endpoint(
            address,
            listener["port"],
            tags={**common, **(listener.get("tags") or {})},
            hostname=listener.get("hostname") or "*",
        )
        for listener in (spec.get("conf") or {}).get("listeners") or ()
    )
    return Proxy(meta, endpoints, "BUILTIN", tags, gateway.meta)


def gateway_for(reader: Reader, proxy: Meta, tags: Mapping[str, str]) -> Item | None:
    """Return the MeshGateway that selects these tags most precisely; among equals the first by name."""
    best: tuple[int, Item] | None = None
    for stored in sorted(MESH_GATEWAY.list(reader, proxy.mesh), key=lambda stored: stored.name):
        gateway = item_of(stored)
        if not same_zone(gateway.meta, proxy):
            continue
        weight = _selector_weight(gateway.spec.get("selectors") or (), tags)
        if weight is not None and (best is None or weight > best[0]):
            best = (weight, gateway)
    return best[1] if best else None


def _selector_weight(selectors: Sequence[Mapping[str, Any]], tags: Mapping[str, str]) -> int | None:
    weights = [len(match) for selector in selectors if has_tags(match := selector.get("match") or {}, tags)]
    return max(weights, default=None)


def has_tags(wanted: Mapping[str, str], tags: Mapping[str, str]) -> bool:
    """Return whether all wanted tags are present; the value `*` matches any value."""
    return all(key in tags and value in ("*", tags[key]) for key, value in wanted.items())


def same_zone(resource: Meta, proxy: Meta) -> bool:
    """Whether a resource that a zone wrote applies to a proxy of that zone.  Resources without a zone apply to all."""
    if resource.origin is not Origin.ZONE or not resource.zone or not proxy.zone:
        return True
    return resource.zone == proxy.zone


def any_proxy(mesh: str, zone: str) -> Proxy:
    """Return a proxy that only the policies for all proxies of a zone select."""
    labels = {ORIGIN: "zone", ZONE: zone} if zone else {}
    return Proxy(Meta("Dataplane", mesh, "", labels), ())
