"""Which proxies of all workers are held after a restore, and which have not returned, according to the log. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from cp.proxies.lifecycle.presence import PROXIES, belongs_to_proxy, insight_key, is_open, newest, proxy_key
from cp.restore.epoch import first_index
from mesh.kinds.base import required
from mesh.kinds.observability.insights import HeldChanges
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.proxies.zoneproxy import ZONE_INGRESS
from mesh.proxies.host_addresses import ip_of
from mesh.records import LINK_STATUS
from mesh.resource import Resource, ResourceKey
from mesh.view import View

DIFFERS, ENDPOINTS, WAITS = "differs", "endpoints", "waits"

Address = tuple[str, int]


def last_held(insight: Resource | None, view: View) -> HeldChanges | None:
    """The held changes in the last status that was reported for a proxy in this epoch, also on an earlier stream."""
    if insight is None or insight.version < first_index(view):
        return None
    statuses = (each.status for each in reversed(insight.spec.subscriptions))
    return next((each.held for each in statuses if each is not None and each.last_update_time), None)


def held_proxies(view: View) -> Iterator[tuple[ResourceKey, HeldChanges]]:
    """Yield the connected proxies of this cluster that are held."""
    for kind in PROXIES:
        for insight in view.list(kind):
            if is_open(newest(insight)) and (held := last_held(insight, view)):
                yield proxy_key(insight.key), held


class ReconnectionTracker:
    """Follows the insights of a view, so that a new proxy is evaluated at no cost unless something is held."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._differing: set[ResourceKey] = set()
        # By mesh: connected when the backup was made, and neither reported nor given up since.
        self._unreturned: dict[str, set[ResourceKey]] = {}
        self._absent: tuple[int, frozenset[Address]] | None = None
        self.changed(view, [each.key for kind in PROXIES for each in view.list(kind)])

    def changed(self, view: View, keys: Iterable[ResourceKey]) -> None:
        """Process a change of the view."""
        self._view = view
        for key in (each for each in keys if each.kind in PROXIES):
            insight, proxy = view.get(*key), proxy_key(key)
            last, held = newest(insight), last_held(insight, view)
            if held is not None and held.reason == DIFFERS and is_open(last):
                self._differing.add(proxy)
            else:
                self._differing.discard(proxy)
            if insight is not None and is_open(last) and insight.version < first_index(view):
                self._unreturned.setdefault(key.mesh, set()).add(proxy)
            elif last is None or not is_open(last) or (last.status and last.status.last_update_time):
                self._unreturned.get(key.mesh, set()).discard(proxy)

    def unreturned(self, mesh: str) -> int:
        """Return how many proxies of a mesh ("": of all) may still be running with a newer configuration."""
        return sum(len(keys) for name, keys in self._unreturned.items() if mesh in ("", name))

    def staleness_reason(self, key: ResourceKey) -> str:
        """Return why the configuration of a new proxy is probably older than that of the running ones; "" if it is not.

        Services are counted, not proxies: one that lies speaks for its own service only.
        """
        if not any(each.mesh == key.mesh for each in self._differing):
            return ""
        view, is_held = self._view, dict[str, bool]()
        for proxy in view.list(key.kind, key.mesh):
            insight = view.get(*insight_key(proxy.key))
            held = last_held(insight, view)
            if proxy.key != key and _has_returned(insight, view) and not (held and held.reason == WAITS):
                service = _service_of(proxy)
                is_held[service] = is_held.get(service, True) and proxy.key in self._differing
        own = view.get(*key)
        if own is not None and is_held.get(_service_of(own)):
            return "all other instances of its service are held"
        count = sum(is_held.values())
        return "most services of its mesh are held" if count > 1 and 2 * count > len(is_held) else ""

    def absent_addresses(self) -> frozenset[Address]:
        """The endpoints that only the backup vouches for: of proxies that have not returned, and of other zones until
        Global has been heard."""
        view = self._view
        if self._absent is None or self._absent[0] != view.index:
            absent, present = set[Address](), set[Address]()
            heard = _has_heard_global(view)
            for proxy in (each for kind in PROXIES.values() for each in view.list(kind)):
                insight = view.get(*insight_key(proxy.key))
                if insight is None:
                    is_there = heard or proxy.kind != "ZoneIngress" or proxy.version >= first_index(view)
                else:  # a held proxy may listen elsewhere than an operator wrote before the backup
                    is_as_stored = proxy.key not in self._differing or belongs_to_proxy(proxy, insight)
                    is_there = is_as_stored and _has_returned(insight, view)
                (present if is_there else absent).update(_addresses(proxy, view))
            self._absent = view.index, frozenset(absent - present)
        return self._absent[1]


def _has_returned(insight: Resource | None, view: View) -> bool:
    return insight is not None and is_open(newest(insight)) and insight.version >= first_index(view)


def _has_heard_global(view: View) -> bool:
    records = ((each, LINK_STATUS.stored(view, each.zone)) for each in LINK_STATUS.values(view))
    return all(link.connected and record and record.version >= first_index(view) for link, record in records)


def _service_of(proxy: Resource) -> str:
    if not DATAPLANE.owns(proxy):
        return proxy.kind
    networking = required(proxy.spec.networking)
    tagged = (networking.gateway,) if networking.gateway else networking.inbound
    services = sorted({name for each in tagged if (name := (each.tags or {}).get("kuma.io/service"))})
    return " ".join(services) or proxy.labels.get("kuma.io/workload", proxy.name)


def _addresses(proxy: Resource, view: View) -> Iterator[Address]:
    networking = proxy.spec.networking
    if networking is None:
        return
    if DATAPLANE.owns(proxy):
        for inbound in networking.inbound:
            address = networking.reached_at(inbound)
            yield ip_of(view, address), inbound.port
        return
    yield ip_of(view, networking.address), networking.port
    if ZONE_INGRESS.owns(proxy):
        yield ip_of(view, networking.advertised_address), networking.advertised_port
