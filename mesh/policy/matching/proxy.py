"""Extracts the properties by which policies select a proxy: its identity, labels and endpoints.

Here, an *endpoint* is a place where the proxy accepts traffic: a sidecar's inbound, a zone proxy's listener, or a
listener of the builtin gateway that the proxy serves. Policies are matched for each endpoint, since each has its own
tags.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from dataclasses import replace as changed
from functools import lru_cache
from typing import Any

from msgspec.structs import replace

from mesh.confinement.uses import NotConfined
from mesh.documents.plain_values import plain
from mesh.features import Feature
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.proxies.dataplane_networking import Networking
from mesh.kinds.proxies.meshgateway import MESH_GATEWAY
from mesh.policy.initial import is_default_policy
from mesh.policy.limits import ITEMS_KEPT
from mesh.policy.metadata import Meta, Origin, Role
from mesh.policy.producers import confine_spec
from mesh.policy.values import Item
from mesh.reader import Reader
from mesh.registry import KINDS
from mesh.resource import ORIGIN, ZONE, Resource, section_of


@dataclass(frozen=True)
class Endpoint:
    """An inbound or listener of a proxy, which policies can select individually.

    Attributes:
        hostname: The host name of a gateway listener, which is "*" for any host. It is empty for other endpoints.
    """

    address: str
    port: int
    name: str = ""
    tags: Mapping[str, str] = field(default_factory=dict, hash=False)
    hostname: str = ""

    @property
    def section(self) -> str:
        """The `sectionName` that identifies this endpoint: its name, or its port if it has no name."""
        return section_of(self.name, self.port)

    @property
    def socket(self) -> tuple[str, int]:
        return (self.address, self.port)

    def named(self, section: str) -> bool:
        """Return whether `section` is the name or port of this endpoint."""
        return section in (self.name, str(self.port))


@dataclass(frozen=True)
class Proxy:
    """The properties of a data plane proxy that decide which policies select it.

    Attributes:
        meta: The identity and labels of the Dataplane.
        endpoints: The proxy's inbounds and listeners.
        gateway: The gateway type, "DELEGATED" or "BUILTIN". It is empty if the proxy is not a gateway.
        gateway_tags: The tags under the Dataplane's `networking.gateway`.
        gateway_meta: The MeshGateway that a builtin gateway serves, if one selects it.
    """

    meta: Meta
    endpoints: tuple[Endpoint, ...]
    gateway: str = ""
    gateway_tags: Mapping[str, str] = field(default_factory=dict, hash=False)
    gateway_meta: Meta | None = None

    @property
    def proxy_type(self) -> str:
        """The value that a targetRef's `proxyTypes` must contain to select this proxy."""
        return "Gateway" if self.gateway else "Sidecar"


def item_of(resource: Resource) -> Item:
    """Convert a resource to the form in which policies are evaluated: JSON values, with canonical durations.

    A producer policy from another zone is restricted to that zone's services (mesh/policy/producers.py). If that is
    impossible, it gets an empty spec, and `Meta.not_confined` gives the reason.

    The latest conversion of each resource is cached, because each policy is examined for each proxy, and converting
    takes ten times as long as a cache lookup.
    """
    if isinstance(resource.spec, Mapping):
        return _item(meta_of(resource), resource.spec)
    slot = _slot(resource.kind, resource.mesh, resource.name)
    last = slot[0]  # Read it only once, because another thread may replace it.
    if last is None or (last[0] is not resource and last[0] != resource):
        last = slot[0] = resource, _item(meta_of(resource), plain(resource.spec))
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
    """Return the cache cell for one resource: a list whose only element is the latest resource and its conversion."""
    return [None]


def meta_of(resource: Resource) -> Meta:
    """Return a resource's key and labels. Unlike `item_of`, this neither converts nor caches its spec."""
    return Meta(resource.kind, resource.mesh, resource.name, resource.labels)


def proxy_in(reader: Reader, dataplane: Resource[Dataplane]) -> Proxy:
    """Return the properties by which policies select a stored Dataplane.

    This is cheaper than `proxy_of(reader, item_of(dataplane))`: it skips the outbounds, and caches no conversion.
    """
    networking = replace(dataplane.spec.networking or Networking(), outbound=(), transparent_proxying=None)
    return proxy_of(reader, Item(meta_of(dataplane), {"networking": plain(networking)}))


def proxy_of(reader: Reader, dataplane: Item) -> Proxy:
    """Return the properties by which policies select a Dataplane. For a builtin gateway, look up its MeshGateway."""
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
        yield Endpoint(address, inbound.get("port", 0), inbound.get("name") or "", inbound.get("tags") or {})
    for listener in networking.get("listeners") or ():
        yield Endpoint(listener.get("address") or own, listener.get("port", 0), listener.get("name") or "")


def gateway_proxy(meta: Meta, gateway: Item | None, address: str, tags: Mapping[str, str]) -> Proxy:
    """Return a builtin gateway's proxy, with one endpoint for each listener of its MeshGateway.

    Args:
        gateway: The MeshGateway that selects the proxy, or None if there is none.
        tags: The proxy's gateway tags. Each endpoint has these, the MeshGateway's tags and the listener's tags.
    """
    if gateway is None:
        return Proxy(meta, (), "BUILTIN", tags)
    spec = gateway.spec
    common = {**tags, **(spec.get("tags") or {})}
    endpoints = tuple(
        Endpoint(
            address,
            listener.get("port", 0),
            tags={**common, **(listener.get("tags") or {})},
            hostname=listener.get("hostname") or "*",
        )
        for listener in (spec.get("conf") or {}).get("listeners") or ()
    )
    return Proxy(meta, endpoints, "BUILTIN", tags, gateway.meta)


def gateway_for(reader: Reader, proxy: Meta, tags: Mapping[str, str]) -> Item | None:
    """Return the MeshGateway whose selector matches the most of a proxy's tags, or None if no selector matches.

    In a tie, the first by name wins. MeshGateways that other zones wrote are ignored.
    """
    best: tuple[int, Item] | None = None
    for stored in sorted(MESH_GATEWAY.list(reader, proxy.mesh), key=lambda stored: stored.name):
        gateway = item_of(stored)
        weight = gateway_weight(gateway, proxy, tags)
        if weight is not None and (best is None or weight > best[0]):
            best = (weight, gateway)
    return best[1] if best else None


def gateway_weight(gateway: Item, proxy: Meta, tags: Mapping[str, str]) -> int | None:
    """Return the number of tags in a MeshGateway's most specific selector that matches a proxy; None if none does."""
    selectors = (gateway.spec.get("selectors") or ()) if same_zone(gateway.meta, proxy) else ()
    weights = [len(match) for selector in selectors if has_tags(match := selector.get("match") or {}, tags)]
    return max(weights, default=None)


def has_tags(wanted: Mapping[str, str], tags: Mapping[str, str]) -> bool:
    """Return whether all wanted tags are present; the value `*` matches any value."""
    return all(key in tags and value in ("*", tags[key]) for key, value in wanted.items())


def same_zone(resource: Meta, proxy: Meta) -> bool:
    """Return whether a resource may apply to a proxy, given their zones.

    A resource that a zone wrote only applies in that zone. If either zone is unknown, there is no restriction.
    """
    if resource.origin is not Origin.ZONE or not resource.zone or not proxy.zone:
        return True
    return resource.zone == proxy.zone


def any_proxy(mesh: str, zone: str) -> Proxy:
    """Return a placeholder proxy without name or endpoints, to find the policies that select all proxies of a zone."""
    labels = {ORIGIN: "zone", ZONE: zone} if zone else {}
    return Proxy(Meta("Dataplane", mesh, "", labels), ())


def ranked_item(reader: Reader, policy: Resource) -> Item:
    """Return `item_of(policy)` for comparing its precedence: an initial policy is marked as yielding to all others."""
    item = item_of(policy)
    is_initial = is_default_policy(policy.kind, policy.mesh, item.meta.display_name)
    if is_initial and Feature.INITIAL_POLICIES_LAST.is_enabled(reader):
        return changed(item, meta=changed(item.meta, yields=True))
    return item
