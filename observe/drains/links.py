"""The open connections between instances of one workload that a change would close. Pure.

A client reconnects after a drain. But to the members of a cluster, a closed link is a network partition. At an
HTTP port, only an open request is such a link: a client expects that a server closes its idle connections.
"""

from collections.abc import Iterator

from cp.write.impact import Resources
from mesh.resource import Resource
from mesh.view import View
from observe.drains.announcements import destination_of, predicted_drains
from observe.traffic.edges import Edge, Source, Target
from observe.traffic.names import Names, source_of
from observe.traffic.reachability import Reachability
from observe.traffic.summary import Summary
from xds.ecds.drains import DrainReason

# The first keeps the connections of other proxies. The second only drains a port at which a call breaks anyway.
_KEEPING_LINKS = (DrainReason.MODE, DrainReason.DENIED_CALLER)


class _Links:
    """The calls of workloads to their own instances that have an open connection or request."""

    def __init__(self, names: Names, seen: Summary) -> None:
        self._names = names
        self._open: dict[Source, dict[Target, Edge]] = {}
        for (source, target), values in seen.calls():
            if values.active:
                self._open.setdefault(source, {})[target.addressed()] = source, target
        # A caller's proxy passes calls by address on as TCP, so only the server's proxy can tell that they are idle.
        self._idle_ports = {
            (source, target.port) for (source, target), _ in seen.inbounds() if target.protocol == "http"
        }
        self._idle_ports -= {
            (source, target.port) for (source, target), values in seen.inbounds() if values.active
        }

    def ending_at(self, proxy: Resource, port: int = 0) -> Iterator[Edge]:
        """Yield the links that lead to one inbound of a Dataplane; with the port 0, to any."""
        source = source_of(proxy)
        if source not in self._open:
            return
        for inbound in proxy.spec.networking.inbound:
            if port in (0, inbound.port) and (source, inbound.port) not in self._idle_ports:
                served = self._names.served_by(proxy, inbound.port)
                yield from filter(None, map(self._open[source].get, served))


def all_links(view: View, mesh: str, seen: Summary, zone: str) -> list[Edge]:
    """Return the links of a mesh, sorted."""
    links = _Links(Names(view, zone), seen)
    return sorted({edge for proxy in view.list("Dataplane", mesh) for edge in links.ending_at(proxy)})


def closed_links(state: Reachability, before: Resources, after: Resources, seen: Summary) -> list[Edge]:
    """Return the links that a change would drain, sorted.

    Args:
        state: The paths of calls before the change.
    """
    links = _Links(Names(state.view, state.zone), seen)
    closed: set[Edge] = set()
    for key, drain in predicted_drains(state.view, before, after):
        proxy = state.view.get(*key)
        if proxy is None or proxy.kind != "Dataplane" or drain.reason in _KEEPING_LINKS:
            continue
        if drain.is_inbound:
            closed.update(links.ending_at(proxy, drain.port))
        elif (target := destination_of(state, proxy, drain)) is not None:
            closed.update(
                edge for edge in links.ending_at(proxy) if edge[1].addressed() == target.addressed()
            )
    return sorted(closed)
