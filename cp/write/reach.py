"""Select the proxies whose configuration a change can affect, and one of each set of equal instances. Pure.

Nothing is derived here, so the selection errs on the large side. It also has the other end of each call that the
change can break. tests/unit/agreement/test_reach.py compares the result with a derivation of all proxies.
"""

import dataclasses
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import product
from typing import Any

import msgspec

from mesh.admission.labels import ZONE_EGRESS_LISTENER
from mesh.analysis.status.population import Population
from mesh.documents.plain_values import plain
from mesh.indexes import ANY_PROXY, inbound_addresses, target_term
from mesh.kinds.base import required
from mesh.kinds.proxies.pods import KUBERNETES, is_pod, workload_name
from mesh.policy.binding import PERMISSION
from mesh.proxies.host_addresses import at_ips
from mesh.proxies.identity import caller_name
from mesh.proxies.insights import insight_key, recorded_capabilities, recorded_metadata
from mesh.proxies.installed_hosts import is_installed
from mesh.proxies.selection import dataplanes_of, is_redirected, is_selected, telling_labels
from mesh.registry import KINDS, ROUTE_KINDS
from mesh.resource import DISPLAY_NAME, ENV, SERVICE_TAG, Resource, ResourceKey
from mesh.view import Change, View
from mesh.work import pause_point
from xds.config_source import NodeInfo
from xds.envoy.proxies.node_metadata import client_of

type Twins = Mapping[ResourceKey, Sequence[Resource]]
"""For each proxy that is to be derived, the other Dataplanes whose configuration differs only in their address."""

# A service is known by the first part of its name, which is the same in tags, references and the copies of zones.
_STEM = re.compile(r"[^._]*")
_BY_NAME = ("MeshService", "MeshServiceSubset", "MeshExternalService")
# The kinds that decide which instances a service has.
_OF_ENDPOINTS = ("Dataplane", "MeshService")
# With more changes of them, most of a mesh is usually reached, and the selection would only add to the cost.
_ENDPOINT_CHANGES_MAX = 100


class _AnyService(Exception):
    """A resource may concern every service of its mesh."""


def reached_dataplanes(before: View, after: View, changes: Sequence[Change], mesh: str) -> Sequence[Resource]:
    """Return the Dataplanes of a mesh that some changes can affect, with those that they call or are called by."""
    services: set[str] = set()
    selected: set[ResourceKey] = set()
    names = _Names(before, after, mesh)
    others = [key for key, _ in changes if not KINDS[key.kind].is_policy]
    try:
        for key, new in changes:
            if KINDS[key.kind].is_policy and key.mesh == mesh:
                for policy in filter(None, (before.get(*key), new)):
                    services |= names.concerned_by(policy, selected)
        if others:
            services |= _Endpoints(before, after, mesh, names).concerned_by(others, selected)
        services = names.with_routes(services)
    except _AnyService:
        return before.list("Dataplane", mesh)
    selected.update(names.instances(services))
    return [
        dataplane
        for dataplane in before.list("Dataplane", mesh)
        if dataplane.key in selected or names.may_call(dataplane, services)
    ]


class _Names:
    """Finds the services that the policies and Dataplanes of one mesh refer to, before or after a change.

    A service is given by the stem of its name. Methods raise _AnyService if they cannot tell.
    """

    def __init__(self, before: View, after: View, mesh: str) -> None:
        self._view = before
        self._views = before, after
        self._mesh = mesh
        self._population = Population(before, mesh)
        self._stem_of = cache(partial(_stem_of_stored, before, mesh))

    def concerned_by(self, policy: Resource, selected: set[ResourceKey]) -> set[str]:
        """Return the services whose instances and callers a policy affects. Adds the proxies that it selects."""
        spec = plain(policy.spec)
        if spec.keys() <= {"targetRef", "to"} and spec.get("to"):
            try:
                return self._destinations(spec["to"])
            except _AnyService:
                # The backends of a route may deny its callers.
                if policy.kind in ROUTE_KINDS:
                    raise
        term = target_term(policy)
        if term is None or term == ANY_PROXY or policy.kind in ROUTE_KINDS:
            raise _AnyService
        keys = self._view.lookup("by_label", "Dataplane", self._mesh, *term)
        keys += self._view.lookup("dataplane_by_tag", self._mesh, *term)
        selected.update(keys)
        # The tag may also be that of an external service.
        services = {stem_of(term[1])}
        for key in keys:
            services.update(self.served_by(required(self._view.get(*key))))
        return services

    def with_routes(self, services: set[str]) -> set[str]:
        """Add the services whose routes lead to these, and those to which the routes of all of them lead."""
        routes = {
            (route.key, route.version): route
            for view in self._views
            for kind in ROUTE_KINDS
            for route in view.list(kind, self._mesh)
        }
        ends = [self._ends_of(route) for route in routes.values()]
        addressed = set(services)
        for targets, backends in ends:
            if not backends.isdisjoint(services):
                if targets is None:
                    raise _AnyService
                addressed |= targets
        reached = set(addressed)
        for targets, backends in ends:
            if targets is None or not targets.isdisjoint(addressed):
                reached |= backends
        return reached

    def instances(self, services: set[str]) -> Iterator[ResourceKey]:
        """Yield the Dataplanes that serve some services."""
        for service in self._view.list("MeshService", self._mesh):
            if stem_of(service.display_name) in services:
                yield from (dataplane.key for dataplane in dataplanes_of(self._view, service))

    def may_call(self, dataplane: Resource, services: set[str]) -> bool:
        """Return whether a Dataplane may have a listener or cluster for one of some services, or has its tag."""
        networking = dataplane.spec.networking
        if networking is None or networking.gateway is not None or networking.listeners:
            return True
        references = [outbound.backend_ref for outbound in networking.outbound if outbound.backend_ref]
        tags = [outbound.service for outbound in networking.outbound if not outbound.backend_ref]
        tags += [inbound.service for inbound in networking.inbound]
        if _has_implied_outbounds(self._view, dataplane):
            proxying = networking.transparent_proxying
            # An installed host also learns services that it calls by address.
            if proxying is None or proxying.reachable_backends is None or is_installed(self._view, dataplane):
                return True
            if not proxying.reachable_services and not self._has_only_mesh_services:
                return True
            references += proxying.reachable_backends.refs
            tags += (*proxying.reachable_services, *proxying.direct_access_services)
        for reference in references:
            name = reference.name or (reference.labels or {}).get(DISPLAY_NAME)
            if reference.kind not in _BY_NAME or not name or self._stem_of(reference.kind, name) in services:
                return True
        return any(tag == "*" or stem_of(tag) in services for tag in tags)

    def served_by(self, dataplane: Resource) -> Iterator[str]:
        """Yield the services that a Dataplane is an instance of, before or after the change."""
        tags = [pair for tag_set in dataplane.spec.tag_sets for pair in tag_set.items()]
        tags += ((SERVICE_TAG, role) for role in dataplane.spec.roles)
        yield from (stem_of(value) for tag, value in tags if tag == SERVICE_TAG)
        yield stem_of(workload_name(dataplane.labels))
        pairs = {*tags, *dataplane.selectable_labels.items(), (DISPLAY_NAME, dataplane.name)}
        for view, pair in product(self._views, pairs):
            for selecting in view.lookup("by_selected", self._mesh, *pair):
                service = view.get(*selecting) if selecting.kind == "MeshService" else None
                if service is not None and is_selected(service, dataplane):
                    yield stem_of(service.display_name)

    def called_by(self, dataplane: Resource) -> set[str]:
        """Return the services that a sidecar calls."""
        if _has_implied_outbounds(self._view, dataplane):
            raise _AnyService
        services = set()
        for outbound in dataplane.spec.networking.outbound:
            reference = outbound.backend_ref
            services |= self._referenced(plain(reference)) if reference else {stem_of(outbound.service)}
        return services

    @property
    def _has_only_mesh_services(self) -> bool:
        return not self._population.is_usual("")

    def _destinations(self, entries: Iterable[Mapping[str, Any]]) -> set[str]:
        """Return the services that the `to` of a policy names, including the backends of its rules."""
        services = set()
        for entry in entries:
            services |= self._referenced(entry["targetRef"])
            for backend in _backends(entry):
                services |= self._referenced(backend)
        return services

    def _ends_of(self, route: Resource) -> tuple[set[str] | None, set[str]]:
        """Return the services that a route is for, or None for any, and its backends."""
        if not any(getattr(to, "rules", None) for to in route.spec.to or ()):
            return set(), set()
        entries = plain(route.spec.to)
        backends = {name for entry in entries for ref in _backends(entry) for name in self._referenced(ref)}
        try:
            return {name for entry in entries for name in self._referenced(entry["targetRef"])}, backends
        except _AnyService:
            # A gateway is always examined, so its routes add no callers.
            is_of_gateway = route.spec.target_ref is not None and route.spec.target_ref.kind == "MeshGateway"
            return set() if is_of_gateway else None, backends

    def _referenced(self, reference: Mapping[str, Any]) -> set[str]:
        kind = reference["kind"]
        name = reference.get("name") or (reference.get("labels") or {}).get(DISPLAY_NAME)
        if name and kind in _BY_NAME:
            return {self._stem_of(kind, name)}
        if not name or kind != "MeshHTTPRoute":
            raise _AnyService
        services = set()
        for view in self._views:
            keys = (*view.lookup("by_display_name", kind, self._mesh, name), (kind, self._mesh, name))
            for route in filter(None, (view.get(*key) for key in keys)):
                services |= self._destinations(plain(route.spec.to or ()))
        return services


class _Endpoints:
    """Finds what the changes of Dataplanes and MeshServices affect. Methods raise _AnyService if they cannot tell."""

    def __init__(self, before: View, after: View, mesh: str, names: _Names) -> None:
        self._view = before
        self._views = before, after
        self._mesh = mesh
        self._names = names

    def concerned_by(self, keys: Sequence[ResourceKey], selected: set[ResourceKey]) -> set[str]:
        """Return the services whose instances and callers the changes affect. Adds further proxies to `selected`."""
        if len(keys) > _ENDPOINT_CHANGES_MAX:
            raise _AnyService
        if any(key.kind not in _OF_ENDPOINTS or key.mesh != self._mesh for key in keys):
            raise _AnyService
        # All calls of a mesh carry tags as soon as a MeshFaultInjection may select some proxy.
        if any(view.count("MeshFaultInjection", self._mesh) for view in self._views):
            raise _AnyService
        services: set[str] = set()
        called: set[str] = set()
        for key in keys:
            versions = [found for view in self._views if (found := view.get(*key)) is not None]
            for resource in versions:
                concerned_by = self._of_dataplane if key.kind == "Dataplane" else self._of_service
                services.update(concerned_by(resource, selected))
            # A proxy that stays may get another identity or other outbounds, and its servers may then deny it.
            if key.kind == "Dataplane" and len(versions) == len(self._views):
                called.update(*map(self._names.called_by, versions))
        # A denial also covers the other identities of the denied proxies.
        for permission in self._view.list(PERMISSION, self._mesh):
            if any(rule.default.deny for rule in permission.spec.rules):
                services |= self._names.concerned_by(permission, selected)
        if called:
            called = self._names.with_routes(called)
            selected.update(self._names.instances(called))
        selected.update(
            dataplane.key
            for dataplane in self._view.list("Dataplane", self._mesh)
            # A transparent proxy also gets the addresses and names of services that it does not list.
            if _has_implied_outbounds(self._view, dataplane)
            or not called.isdisjoint(map(stem_of, dataplane.spec.services + dataplane.spec.roles))
        )
        return services

    def _of_dataplane(self, dataplane: Resource, selected: set[ResourceKey]) -> Iterator[str]:
        networking, labels = dataplane.spec.networking, dataplane.labels
        if networking is None or networking.gateway is not None or networking.listeners:
            raise _AnyService
        if is_pod(dataplane) or labels.get(ENV) == KUBERNETES or ZONE_EGRESS_LISTENER in labels:
            raise _AnyService
        selected.add(dataplane.key)
        # The instances of a workload share rate limits.
        selected.update(self._view.lookup("dataplane_by_workload", self._mesh, workload_name(labels)))
        yield from self._names.served_by(dataplane)
        # An unreachable proxy stops being an endpoint when another one takes its address and port.
        for address in inbound_addresses(dataplane):
            for key in self._view.lookup("dataplane_by_address", *address):
                yield from self._names.served_by(required(self._view.get(*key)))

    def _of_service(self, service: Resource, selected: set[ResourceKey]) -> Iterator[str]:
        yield from (stem_of(service.name), stem_of(service.display_name))
        for dataplane in dataplanes_of(self._view, service):
            selected.add(dataplane.key)
            yield from self._names.served_by(dataplane)


def _has_implied_outbounds(view: View, dataplane: Resource) -> bool:
    """Return whether a proxy may get outbounds that its Dataplane does not declare."""
    if dataplane.spec.networking is None or is_redirected(view, dataplane):
        return True
    insight = view.get(*insight_key(dataplane.key))
    return insight is not None and recorded_capabilities(insight).binds_outbounds


def _stem_of_stored(view: View, mesh: str, kind: str, name: str) -> str:
    """Return the stem of a name in a reference, which may be the stored name of another zone's service."""
    service = view.get("MeshService" if kind == "MeshServiceSubset" else kind, mesh, name)
    return stem_of(name if service is None else service.display_name)


def stem_of(name: str) -> str:
    """Return the first part of a name."""
    match = _STEM.match(name)
    assert match is not None
    return match[0]


def _backends(entry: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    for rule in entry.get("rules") or ():
        default = rule.get("default") or {}
        yield from default.get("backendRefs") or ()
        mirrors = (route_filter.get("requestMirror") for route_filter in default.get("filters") or ())
        yield from (mirror["backendRef"] for mirror in mirrors if mirror)


# --- equal instances -----------------------------------------------------------------------------


def twins_among(
    dataplanes: Iterable[Resource], before: View, after: View, changed: set[ResourceKey]
) -> Twins:
    """Divide Dataplanes into sets that get the same configuration in two views, except for their own address.

    Args:
        changed: The resources that differ between the views.
    """
    views = before, after
    has_named_identities = cache(lambda mesh: any(_names_proxies(view, mesh) for view in views))
    by_fingerprint: dict[object, list[Resource]] = {}
    for dataplane in dataplanes:
        pause_point()
        is_named = any(
            view.lookup("by_selected", dataplane.mesh, DISPLAY_NAME, name)
            for view in views
            for name in {dataplane.display_name, dataplane.name}
        )
        is_unique = is_named or dataplane.key in changed or has_named_identities(dataplane.mesh)
        by_fingerprint.setdefault(
            dataplane.key if is_unique else _fingerprint(before, after, dataplane), []
        ).append(dataplane)
    return {first.key: others for first, *others in by_fingerprint.values()}


def _names_proxies(view: View, mesh: str) -> bool:
    """Return whether a proxy's name may be a part of its identity."""
    return any(
        DISPLAY_NAME.encode() in msgspec.json.encode(identity.spec)
        for identity in view.list("MeshIdentity", mesh)
    )


def _fingerprint(view: View, after: View, dataplane: Resource) -> object:
    networking = dataplane.spec.networking
    # A proxy gets no configuration until its host name has been resolved.
    if networking is None or at_ips(view, networking) is None:
        return dataplane.key
    address_family = ":" if ":" in networking.address else "."
    spec = msgspec.structs.replace(
        dataplane.spec, networking=msgspec.structs.replace(networking, address=address_family)
    )
    labels = sorted((telling_labels(view, dataplane) | telling_labels(after, dataplane)).items())
    stored = msgspec.msgpack.encode((dataplane.mesh, caller_name(dataplane), labels, spec))
    return stored, connection_of(view, dataplane)


def connection_of(view: View, dataplane: Resource) -> object:
    """Return the facts in a proxy's insight that decide its configuration and its drains; None without an insight."""
    insight = view.get(*insight_key(dataplane.key))
    if insight is None:
        return None
    client = client_of(NodeInfo("", metadata=recorded_metadata(insight)))
    # These differ between the proxies of one host, and name no resource.
    client = dataclasses.replace(
        client,
        admin_port=bool(client.admin_port),
        readiness_port=bool(client.readiness_port),
        dns_port=bool(client.dns_port),
        admin_socket=client.admin_socket[:1],
        metrics_socket=client.metrics_socket[:1],
        work_dir=client.work_dir[:1],
    )
    instance = insight.spec.subscriptions[-1].instance if insight.spec.subscriptions else None
    host = instance and (instance.transition, all(old.reauthorizes for old in instance.old_envoys))
    return client, insight.spec.is_online, host
