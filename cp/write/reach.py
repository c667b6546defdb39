"""Select the proxies whose configuration a change can affect, and one of each set of equal instances. Pure.

Nothing is derived here, so the selection errs on the large side. It also has the other end of each call that the
change can break. tests/unit/agreement/test_reach.py compares the result with a derivation of all proxies.
"""

import dataclasses
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from typing import Any

import msgspec

from mesh.analysis.status.population import Population
from mesh.documents.plain_values import plain
from mesh.indexes import ANY_PROXY, target_term
from mesh.kinds.proxies.pods import workload_name
from mesh.proxies.host_addresses import at_ips
from mesh.proxies.identity import caller_name
from mesh.proxies.insights import insight_key, recorded_metadata
from mesh.proxies.installed_hosts import is_installed
from mesh.proxies.selection import dataplanes_of, is_redirected, is_selected, telling_labels
from mesh.registry import KINDS, ROUTE_KINDS
from mesh.resource import DISPLAY_NAME, SERVICE_TAG, Resource, ResourceKey
from mesh.view import Change, View
from mesh.work import pause_point
from xds.config_source import NodeInfo
from xds.envoy.proxies.node_metadata import client_of

type Twins = Mapping[ResourceKey, Sequence[Resource]]
"""For each proxy that is to be derived, the other Dataplanes whose configuration differs only in their address."""

# A service is known by the first part of its name, which is the same in tags, references and the copies of zones.
_STEM = re.compile(r"[^._]*")
_BY_NAME = ("MeshService", "MeshServiceSubset", "MeshExternalService")


class _AnyService(Exception):
    """A resource may concern every service of its mesh."""


def reached_dataplanes(before: View, after: View, changes: Sequence[Change], mesh: str) -> Sequence[Resource]:
    """Return the Dataplanes of a mesh that some changes can affect, with those that they call or are called by."""
    services: set[str] = set()
    selected: set[ResourceKey] = set()
    names = _Names(before, after, mesh)
    try:
        for key, new in changes:
            if not KINDS[key.kind].is_policy:
                raise _AnyService
            for policy in filter(None, (before.get(*key), new) if key.mesh == mesh else ()):
                services |= names.concerned_by(policy, selected)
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
            services.update(self._served_by(key))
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
        if is_redirected(self._view, dataplane):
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

    def _served_by(self, key: ResourceKey) -> Iterator[str]:
        dataplane = self._view.get(*key)
        assert dataplane is not None
        tags = [pair for tag_set in dataplane.spec.tag_sets for pair in tag_set.items()]
        yield from (stem_of(value) for tag, value in tags if tag == SERVICE_TAG)
        yield stem_of(workload_name(dataplane.labels))
        for pair in (*tags, *dataplane.labels.items(), (DISPLAY_NAME, dataplane.name)):
            for selecting in self._view.lookup("by_selected", self._mesh, *pair):
                service = self._view.get(*selecting) if selecting.kind == "MeshService" else None
                if service is not None and is_selected(service, dataplane):
                    yield stem_of(service.display_name)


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
