"""The proxies of a mesh, in groups that no policy can tell apart, and the destinations that each group calls.

Groups are formed while they are read. So finding one proxy at which a policy has an effect is cheap in any mesh.
"""

import copy
import hashlib
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from itertools import tee

import msgspec

from mesh.admission.labels import PROXY_TYPE
from mesh.documents.plain_values import plain
from mesh.indexes import ANY_PROXY, target_term
from mesh.kinds.mesh import services_mode
from mesh.policy.binding import binding_policies
from mesh.policy.elements import Callee
from mesh.policy.matching.destination import Destination, may_be_tag, resolve_backend, resolve_outbound
from mesh.policy.matching.proxy import item_of, proxy_in
from mesh.policy.matching.targetref import Bindings, Selection, consider
from mesh.policy.values import Item, TargetRef, elements
from mesh.proxies.selection import is_redirected, telling_labels
from mesh.reader import Reader, indexed
from mesh.registry import ROUTE_KINDS
from mesh.resource import DISPLAY_NAME, Resource


class Group:
    """Proxies with equal labels, tags and outbounds, so that a policy needs to be matched against only one of them.

    Attributes:
        dataplane: The first of these proxies.
        position: The number of groups that were found before this one.
        size: The number of proxies found so far. It grows while `Population.candidates` is iterated.
    """

    def __init__(self, reader: Reader, dataplane: Resource, position: int) -> None:
        self._reader = reader
        self.position = position
        self.dataplane = dataplane
        self._selections: dict[tuple[str, str, str], Selection] = {}
        self.proxy = proxy_in(reader, dataplane)
        self.is_transparent = is_redirected(reader, dataplane)
        networking = dataplane.spec.networking
        # The destinations of gateways and egresses are not in their Dataplanes.
        self.is_forwarding = self.proxy.gateway == "BUILTIN" or bool(networking.listeners)
        self.is_caller = self.is_transparent or self.is_forwarding or bool(networking.outbound)
        self.size = 0

    def selection(self, policy: Item) -> Selection:
        """Return whether a policy selects these proxies, and which of their inbounds or gateway listeners."""
        if (known := self._selections.get(policy.meta.key)) is None:
            known = self._selections[policy.meta.key] = consider(
                self._reader, policy, self.proxy, shadow=True
            )
        return known

    @cached_property
    def bindings(self) -> Bindings:
        """The binding (mandatory) policies that select these proxies."""
        return Bindings(self._reader, self.proxy, binding_policies(self._reader, self.proxy.meta.mesh))

    @cached_property
    def terms(self) -> frozenset[tuple[str, str] | None]:
        """The labels, tags and wildcards by which a policy can select these proxies, as `target_term` returns them."""
        proxy = self.proxy
        tags = (proxy.meta.labels, proxy.gateway_tags, *(endpoint.tags for endpoint in proxy.endpoints))
        pairs = (pair for tag_set in tags for pair in tag_set.items())
        return frozenset({None, ANY_PROXY, (DISPLAY_NAME, proxy.meta.display_name), *pairs})

    @cached_property
    def outbounds(self) -> frozenset[Callee]:
        """The destinations of the declared outbounds."""
        destinations: set[Callee] = set()
        for outbound in self.dataplane.spec.networking.outbound:
            if outbound.backend_ref is not None:
                destinations.update(
                    resolve_outbound(self._reader, self.proxy.meta, plain(outbound.backend_ref))[:1]
                )
            elif outbound.service:
                destinations.add(outbound.service)
        return frozenset(destinations)


class Population:
    """The proxies of one mesh, divided on demand into groups that no policy can tell apart."""

    def __init__(self, reader: Reader, mesh: str) -> None:
        self.reader, self.mesh = reader, mesh
        self._has_tag_hosts = services_mode(reader, mesh) != "Exclusive"
        self._groups: dict[object, Iterator[Group]] = {}

    def candidates(self, policy: Resource) -> Iterator[Group]:
        """Yield the proxy groups that a policy may select. Their sizes are final once the iterator is exhausted."""
        term = target_term(policy)
        by_label = term is not None and policy.spec.target_ref.kind == "Dataplane"
        key = None if term in (None, ANY_PROXY) else (by_label, term)
        if key not in self._groups:
            self._groups[key] = tee(self._grouped(self._dataplanes(term, by_label)), 1)[0]
        return copy.copy(self._groups[key])

    def groups(self) -> Iterator[Group]:
        """Yield all proxy groups of the mesh."""
        return self._grouped(self.reader.list("Dataplane", self.mesh))

    def calls_undeclared(self, group: Group, destination: Callee | None) -> bool:
        """Return whether these proxies may call a destination without an outbound for it, or any if it is None."""
        if destination is None or not group.is_caller:
            return group.is_caller
        if group.is_forwarding or (group.is_transparent and self.is_usual(destination)):
            return True
        return destination in self._backends

    def is_usual(self, destination: Callee | None) -> bool:
        """Return whether transparent proxies can address a destination without declaring an outbound for it.

        This is false only for a service tag in a mesh whose `meshServices.mode` is Exclusive.
        """
        return self._has_tag_hosts or not isinstance(destination, str)

    @cached_property
    def _backends(self) -> set[Callee]:
        """The destinations of all routes. Any caller may be routed to them."""
        destinations: set[Callee] = set()
        for route in (
            item_of(stored) for kind in ROUTE_KINDS for stored in self.reader.list(kind, self.mesh)
        ):
            for _, ref in backend_refs(route):
                if ref["kind"] == "MeshServiceSubset" or may_be_tag(ref):
                    destinations.add(ref.get("name") or "")
                if ref["kind"] != "MeshServiceSubset":
                    destinations.update(backend.meta.key for backend in backends_of(self.reader, route, ref))
        return destinations

    def _dataplanes(self, term: tuple[str, str] | None, by_label: bool) -> Iterable[Resource]:
        reader, mesh = self.reader, self.mesh
        if term is None or term == ANY_PROXY:
            return reader.list("Dataplane", mesh)
        if by_label:
            keys = reader.lookup("by_label", "Dataplane", mesh, *term)
        else:  # the listeners of gateways have tags, too
            gateways = reader.lookup("by_label", "Dataplane", mesh, PROXY_TYPE, "gateway")
            keys = tuple(dict.fromkeys((*reader.lookup("dataplane_by_tag", mesh, *term), *gateways)))
        return (dataplane for key in keys if (dataplane := reader.get(*key)) is not None)

    def _grouped(self, dataplanes: Iterable[Resource]) -> Iterator[Group]:
        groups: dict[bytes, Group] = {}
        for dataplane in dataplanes:
            if (group := groups.get(shape := shape_of(self.reader, dataplane))) is None:
                group = groups[shape] = Group(self.reader, dataplane, len(groups))
            group.size += 1
            if group.size == 1:
                yield group


class Cohort:
    """Groups that differ only in their declared outbounds, as far as the policies of one kind are concerned."""

    def __init__(self, population: Population, groups: list[Group]) -> None:
        self.groups = groups
        self._population = population
        self._declaring: dict[Callee, list[Group]] = {}
        self._indexed = 0

    @cached_property
    def size(self) -> int:
        """The number of proxies. Read it only after all groups have been added."""
        return sum(group.size for group in self.groups)

    def callers(self, destination: Callee | None) -> Sequence[Group]:
        """Return the groups that may call a destination, or any if it is None. It is `groups` itself if all do."""
        if self._population.calls_undeclared(self.groups[0], destination):
            return self.groups
        if destination is None:
            return ()
        for group in self.groups[self._indexed :]:
            for outbound in group.outbounds:
                self._declaring.setdefault(outbound, []).append(group)
            self._indexed += 1
        return self._declaring.get(destination, ())


def shape_of(reader: Reader, dataplane: Resource) -> bytes:
    """Return a fingerprint that is equal for Dataplanes that policy matching cannot tell apart.

    It includes the Dataplane's name only if some resource selects it by name.
    """
    networking, name = dataplane.spec.networking, dataplane.display_name
    encoded = msgspec.msgpack.encode(
        (
            name if reader.lookup("by_selected", dataplane.mesh, DISPLAY_NAME, name) else "",
            telling_labels(reader, dataplane),
            [
                (inbound.port, inbound.name, inbound.tags, inbound.state == "Ignored")
                for inbound in networking.inbound
            ],
            [(listener.port, listener.name) for listener in networking.listeners],
            [(outbound.tags, outbound.backend_ref) for outbound in networking.outbound],
            networking.gateway,
            is_redirected(reader, dataplane),
        )
    )
    # The diagnosis keeps the result for each Dataplane.
    return hashlib.blake2b(encoded, digest_size=16).digest()


# --- the backends of routes ----------------------------------------------------------------------


def backend_refs(route: Item) -> Iterator[tuple[str, TargetRef]]:
    """Yield the field path and backendRef of each backend and request mirror of a route, except those with weight 0."""
    for at, entry in enumerate(elements(route, "to")):
        for number, rule in enumerate(entry.get("rules") or ()):
            path, config = f"spec.to[{at}].rules[{number}].default", rule.get("default") or {}
            for position, ref in enumerate(config.get("backendRefs") or ()):
                if ref.get("weight", 1):
                    yield f"{path}.backendRefs[{position}]", ref
            for position, route_filter in enumerate(config.get("filters") or ()):
                if mirror := route_filter.get("requestMirror"):
                    yield f"{path}.filters[{position}].requestMirror.backendRef", mirror["backendRef"]


def backends_of(reader: Reader, route: Item, ref: TargetRef) -> list[Destination]:
    """Return the resources to which a backendRef leads from any zone, whatever its port."""
    namesakes = indexed(reader, "by_display_name", ref["kind"], route.meta.mesh, ref.get("name") or "")
    zones = {service.zone for service in namesakes} or {""}
    whole = {**ref, "sectionName": ""}
    return [backend for zone in sorted(zones) for backend in resolve_backend(reader, route.meta, whole, zone)]
