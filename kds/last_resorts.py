"""The unreachable instances that Kuma is not offered, because its callers have others (ADR 65).

Kuma's proxies neither prefer other endpoints to unreachable ones nor check them, so they would go on calling a zone
whose instances are dead. An offer is *unreachable* if all its instances are, or all ingresses of its zone. It is
withdrawn while each caller that could use it has an instance that is reachable; the last endpoints of a caller always
stay.

| unreachable | Kuma gets | if an instance that is reachable |
|---|---|---|
| a set of tags of a ZoneIngress | no such entry | has its service, and the tags that routes and outbounds select |
| a MeshService | the state Unavailable | is in each MeshMultiZoneService of which it is a member |

Kuma reads that state only for MeshMultiZoneServices, so those who call the MeshService itself keep it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

import msgspec

from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.zoneproxy import ZONE_INGRESS, ZONE_SERVICES
from mesh.kinds.services.meshservice import MESH_MULTI_ZONE_SERVICE, MESH_SERVICE
from mesh.kinds.services.others import MESH_ZONE_ADDRESS
from mesh.kinds.zone import ZONE
from mesh.proxies.identity import zone_of_proxy
from mesh.proxies.serving import is_serving
from mesh.proxies.unreachable import LAST_RESORT, UNREACHABLE_LABEL, Pair
from mesh.registry import ROUTE_KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import Changes, View

_READ = ROUTE_KINDS | {"Zone", "ZoneIngress", "ZoneServices", "MeshZoneAddress", "Dataplane"}
_READ |= {"MeshService", "MeshMultiZoneService"}

Tags = frozenset[Pair]
Service = tuple[str, str]
"""(mesh, name)"""
Withdrawn = Mapping[ResourceKey, frozenset[tuple[str, Tags]]]
"""By ZoneIngress, (mesh, tags) of its entries; a MeshService has none."""


class _Offers(NamedTuple):
    """The offers of a ZoneIngress or ZoneServices with instances that are reachable, and those without."""

    record: Resource
    served: dict[Service, list[Tags]]
    unserved: dict[Service, list[Tags]]


class LastResorts:
    """For one receiver that runs Kuma. receiver, own: the zones of receiver and sender; "" for Global."""

    def __init__(self, receiver: str, own: str) -> None:
        self._receiver, self._own = receiver, own
        self._known: WeakKeyDictionary[View, Withdrawn] = WeakKeyDictionary()
        self._offers: dict[
            ResourceKey, _Offers
        ] = {}  # of the last view, so that only changed records are read

    def spared(self, source: Resource, view: View) -> Resource:
        """Return the resource without what is withdrawn; the same object if nothing is."""
        if source.kind not in ("ZoneIngress", "MeshService") or source.key not in self._withdrawn(view):
            return source
        if MESH_SERVICE.owns(source):
            return replace(source, spec=msgspec.structs.replace(source.spec, state="Unavailable"))
        gone = self._withdrawn(view)[source.key]
        kept = tuple(each for each in source.spec.available_services if (each.mesh, _tags(each)) not in gone)
        return replace(source, spec=msgspec.structs.replace(source.spec, available_services=kept))

    def affected(self, before: View, after: View, changes: Changes) -> Iterator[ResourceKey]:
        """Yield the keys of the resources of which something else is withdrawn after a change."""
        if any(key.kind in _READ for key in changes.keys):
            was, now = self._withdrawn(before), self._withdrawn(after)
            yield from (key for key in was.keys() | now.keys() if was.get(key) != now.get(key))
        elif before in self._known:
            self._known[after] = self._known[before]

    def _withdrawn(self, view: View) -> Withdrawn:
        if view not in self._known:
            zones = _Zones(view, self._receiver, self._own, self._offers)
            self._offers = {each.record.key: each for found in zones.offers.values() for each in found}
            self._known[view] = {**dict(zones.entries()), **dict.fromkeys(zones.services(), frozenset())}
        return self._known[view]


class _Zones:
    """What the zones of one view offer to the callers of a receiver."""

    def __init__(self, view: View, receiver: str, own: str, known: Mapping[ResourceKey, _Offers]) -> None:
        self._view, self._receiver, self._own = view, receiver, own
        self._ingresses: dict[str, list[Resource]] = defaultdict(list)
        for ingress in ZONE_INGRESS.list(view):
            zone = zone_of_proxy(ingress) or own
            if is_serving(ingress) and ingress.spec.is_advertised and self._is_enabled(zone):
                self._ingresses[zone].append(ingress)
        heard = {
            zone: [each for each in ingresses if UNREACHABLE_LABEL not in each.labels]
            for zone, ingresses in self._ingresses.items()
        }
        self._heard = {zone for zone, ingresses in heard.items() if ingresses}
        records = {zone: list(ingresses or self._ingresses[zone]) for zone, ingresses in heard.items()}
        for part in ZONE_SERVICES.list(view):
            records.get(part.zone, []).append(part)

        def offers_in(record: Resource) -> _Offers:
            offers = known.get(record.key)
            return offers if offers is not None and offers.record is record else _offers_in(record)

        self.offers = {zone: list(map(offers_in, ingresses)) for zone, ingresses in records.items()}

    def _is_enabled(self, zone: str) -> bool:
        known = ZONE.get(self._view, "", zone)
        return known is None or known.spec.enabled is not False

    # --- services known by tags ---

    def entries(self) -> Iterator[tuple[ResourceKey, frozenset[tuple[str, Tags]]]]:
        """Each ZoneIngress with withdrawn entries, and those."""
        for zone, records in self.offers.items():
            unreachable: dict[Service, set[Tags]] = defaultdict(set)
            for _, served, unserved in records if zone != self._receiver else ():
                for service, offers in (*unserved.items(), *(() if zone in self._heard else served.items())):
                    unreachable[service].update(offers)
            gone = frozenset(
                (service[0], tags)
                for service, offers in unreachable.items()
                for tags in self._replaced(service, offers)
            )
            yield from ((each.key, gone) for each in self._ingresses[zone] if gone)

    def _replaced(self, service: Service, unreachable: set[Tags]) -> Iterator[Tags]:
        """The unreachable offers of a service whose callers all have other instances."""
        others = [
            tags
            for zone in self._heard
            for each in self.offers[zone]
            for tags in each.served.get(service, ())
        ]
        for key in self._view.lookup("dataplane_by_service", *service) if self._receiver else ():
            proxy = self._view.get(*key)
            if proxy is not None and proxy.zone == self._receiver:  # that zone may have no ingress
                inbounds = proxy.spec.networking.inbound
                others += [_tags(each) for each in inbounds if each.is_ready and each.service == service[1]]
        for tags in unreachable if others else ():
            needed = {pair for pair in tags if self._is_selected(service[0], pair, tags)}
            if any(needed <= each for each in others):
                yield tags

    def _is_selected(self, mesh: str, pair: Pair, tags: Tags) -> bool:
        """Whether a route or a caller's outbound may select the instances with these tags by one of them."""
        if any(key.kind in ROUTE_KINDS for key in self._view.lookup("by_selected", mesh, *pair)):
            return True
        callers = (
            self._view.get(*key) for key in self._view.lookup("dataplane_by_outbound_tag", mesh, *pair)
        )
        return any(
            pair in _tags(outbound) <= tags
            for caller in callers
            if caller is not None and self._receiver in ("", caller.zone)
            for outbound in caller.spec.networking.outbound
        )

    # --- MeshServices ---

    def services(self) -> Iterator[ResourceKey]:
        """Yield the withdrawn MeshServices."""
        view = self._view
        if not view.count("MeshMultiZoneService"):
            return
        unreachable = {
            key
            for zone in self._ingresses.keys() - self._heard
            for key in view.lookup("by_zone", "MeshService", zone)
            if not self._is_reached(key.mesh, zone)
        }
        for mesh in MESH.list(view):
            unreachable.update(
                view.lookup("by_label", "MeshService", mesh.name, UNREACHABLE_LABEL, LAST_RESORT)
            )
        replaced: set[ResourceKey] = set()
        needed: set[ResourceKey] = set()
        for mesh_name in {key.mesh for key in unreachable}:
            for whole in MESH_MULTI_ZONE_SERVICE.list(view, mesh_name):
                wanted = (whole.spec.selector.mesh_service.match_labels or {}).items()
                matches = [set(view.lookup("by_label", "MeshService", mesh_name, *pair)) for pair in wanted]
                members = set.intersection(*matches) if matches else set()
                if members & unreachable:
                    has_other = any(map(self._is_usable, members - unreachable))
                    (replaced if has_other else needed).update(members & unreachable)
        yield from replaced - needed

    def _is_usable(self, key: ResourceKey) -> bool:
        service = self._view.get(*key)
        is_available = service is not None and service.spec.state == "Available"
        return service is not None and is_available and self._is_reached(key.mesh, service.zone or self._own)

    def _is_reached(self, mesh: str, zone: str) -> bool:
        """Whether the callers have a way to a zone that is not known to be unreachable."""
        if zone == self._receiver or zone in self._heard:
            return True
        addresses = (
            each for each in MESH_ZONE_ADDRESS.list(self._view, mesh) if (each.zone or self._own) == zone
        )
        return self._is_enabled(zone) and any(map(is_serving, addresses))


def _tags(tagged: Any) -> Tags:
    return frozenset((tagged.tags or {}).items())


def _offers_in(record: Resource) -> _Offers:
    offers = _Offers(record, {}, {})
    for offer in record.spec.available_services:
        by_service = offers.served if offer.instances else offers.unserved
        by_service.setdefault((offer.mesh, offer.service), []).append(_tags(offer))
    return offers
