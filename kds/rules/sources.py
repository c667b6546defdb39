"""The resources of which copies are made: the stored ones, and for Kuma a few that are computed.

Zones of Kuma 2.14 get ServiceInsights (`service_insights`). For Kuma 3.0, some resources have a second part:

| of | name | what it is |
|---|---|---|
| a policy for both directions | `<name>.rules` | the inbound one: there, a policy has one (`policies_3_0`) |
| a Mesh | `<name> (in part)` | the fields that do not exist there; always withheld, so that they are reported |

Kuma does not have the kind ZoneServices, so each ZoneIngress gets these services of its zone, as many as fit. It
does not get unreachable instances for which its callers have others (kds/last_resorts.py).
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache

import msgspec

from kds.last_resorts import LastResorts
from kds.rules import service_insights
from kds.rules.policies_3_0 import INBOUND_PART, inbound_part
from kds.rules.receiver import Abilities, MissingFields
from mesh.admission import removed_forms
from mesh.kinds.proxies.zoneproxy import ZONE_INGRESS, ZONE_SERVICES, AvailableService, fitting_offers
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import Changes, View

# Added to one ZoneIngress, which Kuma on Kubernetes stores in 1.5 MiB, and to all, which are one message of 10 MiB.
_JOINED_BYTES_MAX, _ALL_JOINED_BYTES_MAX = 700 << 10, 6 << 20
IN_PART = " (in part)"
# Without an effect in a mesh that only has MeshServices, or after its creation.
_NOT_MISSED = frozenset({"meshServices", "skipCreatingInitialPolicies"})


class Sources:
    """The sources for a receiver of these abilities. receiver, own: the zones of receiver and sender; "" for Global."""

    def __init__(self, abilities: Abilities, receiver: str = "", own: str = "") -> None:
        self._last_resorts = LastResorts(receiver, own) if abilities.is_kuma else None
        self._insights = abilities.is_kuma and not abilities.is_3_0
        self._parts = abilities.is_3_0
        self._joins = abilities.is_kuma

    def all(self, kind: str, view: View) -> Iterator[Resource]:
        """All sources of a kind."""
        yield from (self._source(each, view) for each in view.list(kind))
        if self._insights and kind == service_insights.KIND:
            yield from service_insights.service_insights(view)
        if self._parts and _suffix(kind):
            parts = filter(None, map(_part, view.list(kind)))
            yield from (part for part in parts if view.get(*part.key) is None)

    def get(self, key: ResourceKey, view: View) -> Resource | None:
        """Return the source with that key."""
        stored = view.get(*key)
        if stored is not None:
            return self._source(stored, view)
        if self._insights and key.kind == service_insights.KIND:
            return service_insights.insight_to_send(view, key.mesh)
        suffix = _suffix(key.kind) if self._parts else ""
        if suffix and key.name.endswith(suffix):
            whole = view.get(key.kind, key.mesh, key.name.removesuffix(suffix))
            return _part(whole) if whole is not None else None
        return None

    def affected(self, before: View, after: View, changes: Changes) -> Iterator[ResourceKey]:
        """Yield the keys of the sources that may differ after a change."""
        yield from changes.keys
        if self._last_resorts is not None:
            yield from self._last_resorts.affected(before, after, changes)
        if self._joins and (before.count("ZoneServices") or after.count("ZoneServices")):
            is_scaled = before.count("ZoneIngress") != after.count("ZoneIngress")
            if is_scaled or any(key.kind == "ZoneServices" for key in changes.keys):
                yield from (each.key for each in ZONE_INGRESS.list(after))
        if self._insights:
            yield from service_insights.affected_insights(before, after, changes)
        if self._parts:
            yield from (
                key._replace(name=key.name + suffix) for key in changes.keys if (suffix := _suffix(key.kind))
            )

    def _source(self, stored: Resource, view: View) -> Resource:
        if self._last_resorts is None:
            return stored
        return self._last_resorts.spared(self._joined(stored, view), view)

    def _joined(self, stored: Resource, view: View) -> Resource:
        if not ZONE_INGRESS.owns(stored):
            return stored
        offers = _apart(view) if view.count("ZoneServices") else {}
        apart = offers.get(stored.zone)
        if not apart:
            return stored
        services = (*stored.spec.available_services, *apart)
        return replace(stored, spec=msgspec.structs.replace(stored.spec, available_services=services))


@lru_cache(maxsize=2)
def _apart(view: View) -> dict[str, tuple[AvailableService, ...]]:
    """By zone, the services of its ZoneServices that each of its ingresses has room for."""
    by_zone: dict[str, dict[str, list[AvailableService]]] = {}
    for part in ZONE_SERVICES.list(view):
        by_zone.setdefault(part.zone, {}).setdefault(part.mesh, []).extend(part.spec.available_services)
    ingresses = sum(each.zone in by_zone for each in ZONE_INGRESS.list(view))
    bytes_max = min(_JOINED_BYTES_MAX, _ALL_JOINED_BYTES_MAX // max(ingresses, 1))
    fitted = {zone: fitting_offers(meshes.values(), bytes_max) for zone, meshes in by_zone.items()}
    # In its own zone, an ingress may have no label.
    own = next((part.zone for part in ZONE_SERVICES.list(view) if part.origin != "global"), "")
    return fitted | {"": fitted.get(own, ())}


def _suffix(kind: str) -> str:
    """What the name of a second part has; "" for kinds without one."""
    return IN_PART if kind == "Mesh" else INBOUND_PART if KINDS[kind].is_policy else ""


def _part(whole: Resource) -> Resource | None:
    if whole.kind != "Mesh":
        return inbound_part(whole)
    fields = [path for path, _ in removed_forms.find_removed_forms(whole) if path not in _NOT_MISSED]
    if not fields:
        return None
    reason = f"{', '.join(fields)}: Kuma 3.0 does not have this"
    if "mtls" in fields:
        reason += "; without a MeshIdentity, proxies there have no mTLS"
    return replace(whole, name=whole.name + IN_PART, spec=MissingFields(reason))
