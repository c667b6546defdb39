"""The warnings that say whose open connections a change closes. Pure.

They follow from the listeners of connected proxies. Traffic only adds the names of callers.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Annotated, NamedTuple

from msgspec import Meta

from cp.write.impact import Resources, node_metadata
from mesh.kinds.proxies.pods import with_readable_names
from mesh.proxies.capabilities import capabilities_of
from mesh.proxies.installed_hosts import old_envoys
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from observe.drains.proxies import is_online
from observe.traffic.coverage import format_names
from observe.traffic.edges import Target
from observe.traffic.names import Names, inbound_at, source_of
from observe.traffic.reachability import Reachability
from observe.traffic.summary import Summary
from raftmesh_api.transactions import Drain as DrainWarning
from xds.ecds.drains import Drain, DrainReason, predict_drain, predict_trust_drain, revokes_access
from xds.types import LISTENER, SECRET

ANNOUNCEMENTS_MAX = 20
_MESSAGE_CHARS_MAX = 6_000
_BECAUSE = {
    DrainReason.REMOVED: "their listener or filter chain is removed",
    DrainReason.ACCESS: "access is restricted, and Envoy cannot close only the connections that are now denied",
    DrainReason.DENIED_CALLER: "their proxy, as in a pod, cannot close single connections; this only happens at a port "
    "to which a caller that loses access is connected",
    DrainReason.TRUST: "a CA is no longer trusted, and Envoy cannot close only the connections that use it",
    DrainReason.TRANSPORT: "TLS or the filter chain match changes",
    DrainReason.MODE: "the mTLS mode changes; those that have mTLS from another proxy stay open",
    DrainReason.LISTENER: "a setting of the whole listener changes",
    DrainReason.FILTERS: "the protocol changes, or a filter that the proxy cannot update in place",
}
_PREDICTORS = {LISTENER: predict_drain, SECRET: predict_trust_drain}
_MUTUAL_TLS = "any open mTLS connections to {destinations}"
_INBOUND = "open connections to {destinations}"
_OUTBOUND = "open connections from {callers} to {destinations}"
_PASSTHROUGH = "some open connections from {callers} to addresses outside the mesh"
_OTHER_PORTS = "some open connections to the ports of {destinations} that have no inbound"
_ZONE_PROXY = "some open connections through a zone ingress or egress"


class Announcement(DrainWarning, frozen=True):
    """A warning of the API, with the limits that Global checks in the response of a zone.

    Attributes:
        mesh: "" for a zone proxy of all meshes.
        reason: A value of DrainReason.
    """

    mesh: Annotated[str, Meta(max_length=253)]
    reason: Annotated[str, Meta(max_length=32)]
    # Global passes the message of a zone on to a terminal, so it must not have control characters.
    message: Annotated[str, Meta(max_length=_MESSAGE_CHARS_MAX, pattern=r"\A[ -~]*\Z")]


class _Sentence(NamedTuple):
    mesh: str
    subject: str
    reason: DrainReason


@dataclass
class _Ends:
    callers: set[str] = field(default_factory=set)
    destinations: set[str] = field(default_factory=set)


def predicted_drains(view: View, before: Resources, after: Resources) -> Iterator[tuple[ResourceKey, Drain]]:
    """Yield each listener or secret of a connected proxy that would close connections."""
    # Many proxies share a listener.
    predictions: dict[object, Drain | None] = {}
    for proxy, resources in after.items():
        if not is_online(view, proxy):
            continue
        capabilities = capabilities_of(node_metadata(view, proxy))
        # A replaced Envoy has connections, too.
        if not all(old.reauthorizes for old in old_envoys(view, proxy)):
            capabilities = capabilities._replace(reauthorizes=False)
        for (type_url, name), old in before.get(proxy, {}).items():
            if type_url not in _PREDICTORS or old is None:
                continue
            new = resources.get((type_url, name), old)
            change = id(old), id(new), capabilities
            if change not in predictions:
                predictions[change] = _PREDICTORS[type_url](old, new, capabilities)
            if (drain := predictions[change]) is not None:
                yield proxy, drain


def denying_proxies(before: Resources, after: Resources) -> Iterator[ResourceKey]:
    """Yield each proxy at which some client may lose access, whether or not that causes a drain."""
    for proxy, resources in before.items():
        changes = ((old, after.get(proxy, {}).get(name)) for name, old in resources.items())
        if any(old is not None and new is not None and revokes_access(old, new) for old, new in changes):
            yield proxy


def announce_drains(
    state: Reachability, before: Resources, after: Resources, seen: Summary, meshes: Collection[str]
) -> list[Announcement]:
    """Return one warning for each mesh, direction and reason.

    Args:
        state: The paths of calls before the change.
        meshes: Those whose proxies the reader may see.
    """
    sentences = _Sentences(state, seen)
    for key, drain in predicted_drains(state.view, before, after):
        # A zone proxy of all meshes is not named, so the readers of any mesh may know of it.
        is_visible = key.mesh in meshes if key.mesh else bool(meshes)
        if is_visible and (proxy := state.view.get(*key)) is not None:
            sentences.add(proxy, drain)
    return [_announcement(*entry) for entry in sorted(sentences.ends.items())[:ANNOUNCEMENTS_MAX]]


def _announcement(sentence: _Sentence, ends: _Ends) -> Announcement:
    callers = format_names(set(map(with_readable_names, ends.callers)))
    destinations = format_names(set(map(with_readable_names, ends.destinations)))
    subject = sentence.subject.format(callers=callers, destinations=destinations)
    if sentence.subject == _INBOUND and callers:
        subject += f" (known callers: {callers})"
    message = f"{subject} would be closed when the drain time ends, because {_BECAUSE[sentence.reason]}"
    return Announcement(sentence.mesh, sentence.reason.value, message[:_MESSAGE_CHARS_MAX])


class _Sentences:
    """Collects the services at both ends of drained listeners."""

    def __init__(self, state: Reachability, seen: Summary) -> None:
        self.ends: dict[_Sentence, _Ends] = defaultdict(_Ends)
        self._state = state
        self._seen = seen
        self._names = Names(state.view, state.zone)

    def add(self, proxy: Resource, drain: Drain) -> None:
        def ends_of(subject: str) -> _Ends:
            return self.ends[_Sentence(proxy.mesh, subject, drain.reason)]

        source = source_of(proxy) if proxy.kind == "Dataplane" else None
        if source is None:
            ends_of(_ZONE_PROXY)
        elif not drain.port:
            ends_of(_MUTUAL_TLS).destinations.add(source.name)
        elif drain.is_passthrough and drain.is_inbound:
            ends_of(_OTHER_PORTS).destinations.add(source.name)
        elif drain.is_passthrough:
            ends_of(_PASSTHROUGH).callers.add(source.name)
        elif drain.is_inbound:
            ends = ends_of(_INBOUND)
            # The listener of a gateway is no inbound.
            inbound = inbound_at(proxy, source, str(drain.port), self._state.zone)
            ends.destinations.add(f"{(inbound or source).name}:{drain.port}")
            for target in self._names.served_by(proxy, drain.port):
                ends.callers.update(self._callers.get(target, ()))
        else:
            ends = ends_of(_OUTBOUND)
            ends.callers.add(source.name)
            service = destination_of(self._state, proxy, drain)
            ends.destinations.add(str(service) if service else f"{drain.address}:{drain.port}")

    @cached_property
    def _callers(self) -> Mapping[Target, set[str]]:
        callers = defaultdict(set)
        for (source, target), _ in self._seen.calls():
            callers[target.addressed()].add(source.name)
        return callers


def destination_of(state: Reachability, proxy: Resource, drain: Drain) -> Target | None:
    """Return the service of a drained outbound listener; None if it has none, as with direct access."""
    caller = state.paths.callers.get(proxy.key)
    path = caller.paths.get((drain.address, drain.port)) if caller else None
    return state.target(proxy.mesh, path.addressed) if path else None
