"""Finds the observed calls that a change would break: they arrive before it, but not after it. Pure.

Whether a call arrives is read from the plans of proxies. Policies are not matched a second time, so every kind that
removes an outbound or an endpoint is covered.
"""

from collections.abc import Iterable, Iterator
from functools import cached_property
from typing import Any, NamedTuple

from mesh.kinds.base import required
from mesh.kinds.proxies.pods import readable_name
from mesh.proxies.callers import UnknownService, future_ids
from observe.traffic.coverage import period
from observe.traffic.edges import Edge, Source, Target, Values, edge_document, timestamp
from observe.traffic.names import Names, source_of
from observe.traffic.reachability import Reachability
from observe.traffic.summary import Summary
from xds.envoy.explain.paths import DENIED, GATEWAY, NO_ENDPOINTS, Caller, Paths, Socket, Upstream
from xds.envoy.resources.redirection.direct_access import address_in

UNREACHABLE = "unreachable"
LINK = "link"
"""The reason of a call between instances of one workload whose open connections would be closed."""
LINK_REMEDY = "to avoid that, stop all instances but one first, and start them again one at a time"
_CONSEQUENCES = {
    DENIED: "would be denied",
    NO_ENDPOINTS: "would find no endpoint",
    UNREACHABLE: "would have no outbound or route",
}


class EndedCall(NamedTuple):
    """An observed call that a change would break.

    Attributes:
        denier: The destination that would deny the call, if a route sends it to another than the called one.
    """

    edge: Edge
    values: Values
    reason: str
    denier: Target | None = None


def ending_calls(summary: Summary, before: Reachability, after: Reachability) -> Iterator[EndedCall]:
    """Yield each call that a change would break, the busiest first."""
    pairs = {source: _pairs(before, after, source) for source in before.callers}
    denials = Denials(before, after)
    for edge, values in sorted(summary.calls(), key=lambda call: (-call[1].rate, -call[1].last_seen)):
        source, target = edge
        reasons = _reasons(before, after, source.mesh, pairs.get(source, ()), target.addressed())
        if failure := next(reasons, None):
            yield EndedCall(edge, values, *failure)
        elif source not in pairs and denials.affect_stopped(source, target.addressed()):
            yield EndedCall(edge, values, DENIED)


class Denials:
    """Tells which clients lose access through a change, for callers whose own configuration is not derived."""

    def __init__(self, before: Reachability, after: Reachability) -> None:
        self._before = before
        self._after = after

    def affect(self, target: Target, uris: tuple[str, ...]) -> bool:
        """Return whether an instance of a destination would no longer admit a certificate with these URIs."""
        return any(
            _admits(self._before.paths, socket, uris) and not _admits(self._after.paths, socket, uris)
            for socket in self._changed_inbounds.get(target, ())
        )

    def affect_stopped(self, source: Source, target: Target) -> bool:
        """Return whether a caller without a Dataplane, such as a job between its runs, would be denied."""
        if target not in self._changed_inbounds or source in self._running:
            return False
        try:
            ids = future_ids(self._before.view, source.mesh, source.name, self._before.zone)
        except UnknownService:
            return False  # its ID depends on more than its name
        return self.affect(target, tuple(sorted(ids)))

    @cached_property
    def _running(self) -> set[Source | None]:
        return set(map(source_of, self._before.view.list("Dataplane")))

    @cached_property
    def _changed_inbounds(self) -> dict[Target, list[Socket]]:
        view = self._before.view
        names = Names(view, self._before.zone)
        sockets: dict[Target, list[Socket]] = {}
        for socket, server in self._before.paths.inbounds.items():
            if server != self._after.paths.inbounds.get(socket):
                for target in names.served_by(required(view.get(*server.key)), socket[1]):
                    sockets.setdefault(target, []).append(socket)
        return sockets


def _admits(paths: Paths, socket: Socket, uris: tuple[str, ...]) -> bool:
    server = paths.inbounds.get(socket)
    return server is None or paths.admits(server.inbound, Caller(uris, False, {}), Upstream("", "", None))


def call_document(
    edge: Edge,
    values: Values,
    reason: str,
    now: float,
    zone: str,
    *,
    names_zone: bool = False,
    denier: Target | None = None,
) -> dict[str, Any]:
    """Return a call that would break, as the API shows it.

    Args:
        zone: The caller's zone.
        names_zone: Whether the message also names that zone.
        denier: See `EndedCall`.
    """
    message = _message(edge, values, reason, now, f" in zone {zone}" if names_zone else "", denier)
    details = {"rate": round(values.rate, 4), "lastSeen": timestamp(values.last_seen), "reason": reason}
    return edge_document(edge, zone) | details | {"message": message}


def may_end_any_call(before: Reachability, after: Reachability) -> bool:
    """Return whether a change would break a call that is possible now, whether or not it has been observed."""
    for source in before.callers:
        pairs = _pairs(before, after, source)
        clusters = {way.cluster for old, _ in pairs for path in old.paths.values() for way in path.upstreams}
        for target in filter(None, {before.target(source.mesh, cluster) for cluster in clusters}):
            if any(_reasons(before, after, source.mesh, pairs, target)):
                return True
    return False


def _pairs(before: Reachability, after: Reachability, source: Source) -> list[tuple[Caller, Caller]]:
    """Return the distinct (before, after) configurations of a service's proxies. Deleted proxies make no calls."""
    pairs = {}
    for name, old in before.callers[source].items():
        if (new := after.paths.callers.get(("Dataplane", source.mesh, name))) is not None:
            pairs[id(old.paths), old.uris, id(new.paths), new.uris] = old, new
    return list(pairs.values())


def _reasons(
    before: Reachability,
    after: Reachability,
    mesh: str,
    pairs: Iterable[tuple[Caller, Caller]],
    target: Target,
) -> Iterator[tuple[str, Target | None]]:
    """Yield the reason and `EndedCall.denier` for each path on which a call now arrives, but would fail afterwards."""
    for old, new in pairs:
        for socket, path, upstream in before.paths_to(mesh, old, target):
            if not before.paths.arrives(old, upstream):
                continue
            if socket not in new.paths and address_in(upstream.cluster):
                # Without direct access, the call passes through to that address in plaintext.
                if _requires_mtls(before.paths, after.paths, socket):
                    yield DENIED, None
                continue
            upstreams = new.paths[socket].upstreams if socket in new.paths else ()
            known = {other.cluster for other in path.upstreams}
            # The call goes where it went, or to what the routes have gained.
            added = [other for other in upstreams if other.cluster not in known]
            kept = [other for other in upstreams if other.cluster == upstream.cluster]
            successors: Iterable[Upstream] = (kept or added) if socket == GATEWAY else kept + added
            if not successors and socket != GATEWAY and after.target(mesh, upstream.cluster) is not None:
                successors = upstreams  # its share of a split went to the others
            if not successors:
                yield UNREACHABLE, None
            for successor in successors:
                if not after.paths.has_endpoints(successor):
                    yield NO_ENDPOINTS, None
                elif after.paths.denying(new, successor) - before.paths.denying(old, upstream):
                    denier = after.target(mesh, successor.cluster)
                    yield DENIED, denier if denier and str(denier) != str(target) else None


def _requires_mtls(before: Paths, after: Paths, socket: Socket) -> bool:
    """Return whether the proxy at an address rejects plaintext after a change, even if that address is not its own."""
    server = before.inbounds.get(socket)
    return server is not None and any(
        not after.admits(other.inbound, Caller((), False, {}), Upstream("", "", None))
        for (_, port), other in after.inbounds.items()
        if (other.key, port) == (server.key, socket[1])
    )


def _message(edge: Edge, values: Values, reason: str, now: float, where: str, denier: Target | None) -> str:
    caller = readable_name(edge[0].name)
    target = edge[1]
    if reason == LINK:
        return (
            f"open connections between the instances of {caller}{where} would be closed ({values.active:.0f} to "
            f"{target}), which can split a cluster; {LINK_REMEDY}"
        )
    unit = "connections" if target.protocol == "tcp" else "requests"
    seen = (
        f"{values.rate:.1f} {unit}/s"
        if values.rate >= 0.1
        else f"last seen {period(now - values.last_seen)} ago"
    )
    by = f" by {denier}, to which a route sends them" if denier else ""
    return f"calls from {caller}{where} to {target} {_CONSEQUENCES[reason]}{by} ({seen})"
