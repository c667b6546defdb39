"""The secondary indexes of the view, in one table.

An index maps parts (strings) to the keys of resources.  Its rule computes, from one resource alone,
the parts under which that resource is listed.
"""

import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from types import MappingProxyType
from typing import Any

from mesh.kinds.base import Kds
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.proxies.meshgateway import MESH_GATEWAY
from mesh.kinds.proxies.pods import is_headless_inbound, is_of_headless, is_pod, workload_name
from mesh.kinds.security.meshidentity import MESH_IDENTITY
from mesh.kinds.services.meshservice import MESH_SERVICE
from mesh.limits import FREE_PORTS
from mesh.naming import copy_name
from mesh.records import FAILURE
from mesh.records.record import RECORD_KIND
from mesh.registry import KINDS, POLICY_KINDS, ROUTE_KINDS
from mesh.resource import (
    CREDENTIAL,
    DISPLAY_NAME,
    SERVICE_TAG,
    Resource,
    is_binding,
    reaches_other_namespaces,
)

type Parts = tuple[str, ...]
type Rule = Callable[[Resource], Iterable[Parts]]

SERVICE_SHARDS = tuple(f"{number:02d}" for number in range(64))
"""Parts of "dataplane_by_service_shard": with them, all services of a mesh are known without reading all proxies
again for each new one."""


@dataclass(frozen=True, slots=True)
class Index:
    """The declaration of one secondary index.

    Attributes:
        parts: The names of the arguments of `lookup`, in order.
        kinds: The indexed resource kinds; None for all.
        rule: Computes the keys under which a resource is listed.
    """

    name: str
    parts: Parts
    kinds: frozenset[str] | None
    rule: Rule

    def covers(self, kind: str, parts: Parts = ()) -> bool:
        """Return whether the index may list resources of a kind: at all, or under these parts."""
        if parts and self.parts[0] == "kind" and parts[0] != kind:
            return False
        return self.kinds is None or kind in self.kinds


def _by_tag(dataplane: Resource[Dataplane]) -> Iterable[Parts]:
    for tags in dataplane.spec.tag_sets:
        for tag, value in tags.items():
            yield dataplane.mesh, tag, value


def _by_service(dataplane: Resource[Dataplane]) -> Iterable[Parts]:
    for tags in dataplane.spec.tag_sets:
        service = tags.get(SERVICE_TAG)
        if service:
            yield dataplane.mesh, service


def _by_role(dataplane: Resource[Dataplane]) -> Iterable[Parts]:
    return ((dataplane.mesh, role) for role in dataplane.spec.roles)


def _with_checks(dataplane: Resource[Dataplane]) -> Iterable[Parts]:
    if dataplane.spec.networking is not None and dataplane.spec.networking.checks:
        yield dataplane.mesh, dataplane.name


def _by_service_shard(dataplane: Resource) -> Iterable[Parts]:
    for mesh, service in _by_service(dataplane):
        yield mesh, SERVICE_SHARDS[zlib.crc32(service.encode()) % len(SERVICE_SHARDS)]


def _by_outbound_tag(dataplane: Resource[Dataplane]) -> Iterable[Parts]:
    """The tags by which outbounds select a subset of a service."""
    networking = dataplane.spec.networking
    for outbound in networking.outbound if networking is not None else ():
        if outbound.tags and len(outbound.tags) > 1:
            yield from ((dataplane.mesh, *pair) for pair in outbound.tags.items() if pair[0] != SERVICE_TAG)


def inbound_addresses(dataplane: Resource[Dataplane]) -> Iterable[Parts]:
    """Yield the mesh, address and port at which other proxies reach each inbound, as the Dataplane declares them."""
    networking = dataplane.spec.networking
    if networking is None:
        return
    for inbound in networking.inbound:
        address = networking.reached_at(inbound)
        yield dataplane.mesh, address, str(inbound.port)


def _by_host(dataplane: Resource) -> Iterable[Parts]:
    networking = dataplane.spec.networking
    if networking is not None and networking.address and not is_pod(dataplane):
        yield dataplane.mesh, networking.address


def _by_pod_address(dataplane: Resource) -> Iterable[Parts]:
    networking = dataplane.spec.networking
    if networking is not None and is_pod(dataplane):
        yield dataplane.mesh, networking.address


def _by_workload(dataplane: Resource) -> Iterable[Parts]:
    if workload := workload_name(dataplane.labels):
        yield dataplane.mesh, workload


def _by_headless_address(resource: Resource) -> Iterable[Parts]:
    """Return the index keys for the pod addresses of a headless Service. The address "" lists all such resources."""
    addresses = []
    if MESH_SERVICE.owns(resource):
        if is_of_headless(resource.labels) and resource.status is not None:
            addresses = [vip.ip for vip in resource.status.vips if vip.ip]
    elif is_pod(resource) and any(map(is_headless_inbound, resource.spec.tag_sets)):
        addresses = [resource.spec.networking.address]
    return [(resource.mesh, address) for address in ("", *addresses)] if addresses else ()


def _unreachable(insight: Resource) -> Iterable[Parts]:
    if getattr(insight.spec, "is_unreachable", False):
        yield insight.kind, insight.mesh, insight.name


def _by_label(resource: Resource) -> Iterable[Parts]:
    for label, value in resource.selectable_labels.items():
        yield resource.kind, resource.mesh, label, value


def _by_display_name(resource: Resource) -> Iterable[Parts]:
    yield resource.kind, resource.mesh, resource.display_name


def _by_copy_name(resource: Resource) -> Iterable[Parts]:
    yield resource.kind, resource.mesh, copy_name(resource)


def _by_zone(resource: Resource) -> Iterable[Parts]:
    if resource.zone:
        yield resource.kind, resource.zone


ANY_PROXY = ("", "")
"""The term of policies that have to be compared with each proxy."""


def target_term(policy: Resource) -> tuple[str, str] | None:
    """Return a label or tag that every proxy selected by a policy has, under which the policy can be indexed.

    The result is ANY_PROXY if there is no such pair. It is None for a general policy, which selects proxies at most by
    their zone, namespace and type.
    """
    ref = policy.spec.target_ref
    if ref is None or ref.kind == "Mesh":
        return None
    wanted: Mapping[str, str] = {}
    if ref.kind == "Dataplane":
        wanted = {DISPLAY_NAME: ref.name} if ref.name else ref.labels or {}
        if not wanted and not ref.section_name:
            return None
    elif ref.kind == "MeshSubset":
        wanted = ref.tags or {}
    elif ref.kind in ("MeshService", "MeshServiceSubset"):
        wanted = {SERVICE_TAG: ref.name or "", **(ref.tags or {})}
    exact = (pair for pair in wanted.items() if pair[1] != "*")
    return min(exact, key=lambda pair: (pair[0] != SERVICE_TAG, pair), default=ANY_PROXY)


def _by_target(policy: Resource) -> Iterable[Parts]:
    if (term := target_term(policy)) is not None:
        yield policy.mesh, *term


def _general(policy: Resource) -> Iterable[Parts]:
    if target_term(policy) is None:
        yield (policy.mesh,)


def _binding(policy: Resource) -> Iterable[Parts]:
    if is_binding(policy.labels):
        yield (policy.mesh,)


def _by_selected(resource: Resource) -> Iterable[Parts]:
    for wanted in _selectors(resource):
        for pair in (wanted or {}).items():
            yield resource.mesh, *pair


def _selectors(resource: Resource) -> Iterator[Mapping[str, str] | None]:
    """Yield the label and tag selectors by which a resource selects proxies. A name becomes a DISPLAY_NAME label."""
    spec = resource.spec
    if MESH_GATEWAY.owns(resource):
        yield from (selector.match for selector in spec.selectors)
    elif MESH_IDENTITY.owns(resource):
        yield spec.selector.dataplane.match_labels if spec.selector and spec.selector.dataplane else None
    elif MESH_SERVICE.owns(resource):
        by_name, by_labels = spec.selector.dataplane_ref, spec.selector.dataplane_labels
        yield spec.selector.dataplane_tags
        yield by_labels.match_labels if by_labels else None
        yield {DISPLAY_NAME: by_name.name} if by_name and by_name.name else None
    else:
        for ref in filter(None, _references(spec)):
            yield ref.tags
            if ref.kind == "Dataplane":
                yield {DISPLAY_NAME: ref.name} if ref.name else ref.labels


def _references(policy: Any) -> Iterator[Any]:
    """Yield a policy's top-level targetRef, the targetRefs in its `from`, and its routes' backendRefs."""
    yield policy.target_ref
    yield from (entry.target_ref for entry in getattr(policy, "from_", None) or ())
    for to in getattr(policy, "to", None) or ():
        for rule in getattr(to, "rules", None) or ():
            yield from getattr(rule.default, "backend_refs", None) or ()


def _charged_to_namespace(resource: Resource) -> Iterable[Parts]:
    """Index a resource by its namespace if it counts towards that namespace's proxy memory budget."""
    if MESH_SERVICE.owns(resource):
        is_charged = len(resource.spec.ports) > FREE_PORTS
    else:
        is_charged = reaches_other_namespaces(resource.labels)
    if is_charged and resource.namespace:
        yield resource.mesh, resource.zone, resource.namespace


def _service_by_port_count(service: Resource) -> Iterable[Parts]:
    """Index a MeshService by namespace and port count, up to FREE_PORTS. Further ports are charged to the budget."""
    if service.namespace:
        yield service.mesh, service.zone, service.namespace, str(min(len(service.spec.ports), FREE_PORTS))


def _with_floating_address(service: Resource) -> Iterable[Parts]:
    if service.spec.floating_addresses:
        yield (service.mesh,)


def _by_token(insight: Resource) -> Iterable[Parts]:
    credential = (getattr(insight.spec, "metadata", None) or {}).get(CREDENTIAL)
    if isinstance(credential, dict) and "registeredBytes" in credential:
        yield (str(credential.get("id", "")),)


def _failure_record(record: Resource) -> Iterable[Parts]:
    if FAILURE.matches(record.key):
        yield ()


_POLICIES = frozenset(POLICY_KINDS)
_LABELLED = frozenset(
    {"Dataplane", "MeshService", "MeshExternalService", "MeshMultiZoneService", "MeshHTTPRoute"}
)
_NAMED = _LABELLED | ROUTE_KINDS | {"MeshIdentity", "MeshTrust", "MeshGateway", "MeshOpenTelemetryBackend"}
_SELECTING = _POLICIES | {"MeshGateway", "MeshIdentity", "MeshService"}
_INSIGHTS = frozenset({"DataplaneInsight", "ZoneIngressInsight", "ZoneEgressInsight"})
_DATAPLANE = frozenset({"Dataplane"})
SHARED_KINDS = frozenset(kind.name for kind in KINDS.values() if Kds.TO_OTHER_ZONES in kind.kds)
"""The kinds that Global may pass on from one zone to the others."""

INDEXES: Mapping[str, Index] = MappingProxyType(
    {
        index.name: index
        for index in (
            Index("dataplane_by_tag", ("mesh", "tag", "value"), _DATAPLANE, _by_tag),
            Index("dataplane_by_service", ("mesh", "service"), _DATAPLANE, _by_service),
            Index("dataplane_by_role", ("mesh", "role"), _DATAPLANE, _by_role),
            Index("dataplane_with_checks", ("mesh", "name"), _DATAPLANE, _with_checks),
            Index("dataplane_by_service_shard", ("mesh", "shard"), _DATAPLANE, _by_service_shard),
            Index("dataplane_by_outbound_tag", ("mesh", "tag", "value"), _DATAPLANE, _by_outbound_tag),
            Index("dataplane_by_address", ("mesh", "address", "port"), _DATAPLANE, inbound_addresses),
            Index("dataplane_by_host", ("mesh", "address"), _DATAPLANE, _by_host),
            Index("pod_by_address", ("mesh", "address"), _DATAPLANE, _by_pod_address),
            Index("dataplane_by_workload", ("mesh", "name"), _DATAPLANE, _by_workload),
            Index(
                "by_headless_address", ("mesh", "address"), _DATAPLANE | {"MeshService"}, _by_headless_address
            ),
            Index("unreachable_insight", ("kind", "mesh", "name"), _INSIGHTS, _unreachable),
            Index("by_label", ("kind", "mesh", "label", "value"), _LABELLED, _by_label),
            Index("by_display_name", ("kind", "mesh", "name"), _NAMED, _by_display_name),
            Index("policy_by_target", ("mesh", "key", "value"), _POLICIES, _by_target),
            Index("general_policy", ("mesh",), _POLICIES, _general),
            Index("binding_policy", ("mesh",), _POLICIES, _binding),
            Index("by_selected", ("mesh", "key", "value"), _SELECTING, _by_selected),
            Index("registered_by_token", ("id",), _INSIGHTS, _by_token),
            Index("by_copy_name", ("kind", "mesh", "name"), SHARED_KINDS, _by_copy_name),
            Index("failure_record", (), frozenset({RECORD_KIND}), _failure_record),
            Index(
                "charged_to_namespace",
                ("mesh", "zone", "namespace"),
                _POLICIES | {"MeshService"},
                _charged_to_namespace,
            ),
            Index(
                "service_by_port_count",
                ("mesh", "zone", "namespace", "ports"),
                frozenset({"MeshService"}),
                _service_by_port_count,
            ),
            Index(
                "service_with_floating_address", ("mesh",), frozenset({"MeshService"}), _with_floating_address
            ),
            Index("by_zone", ("kind", "zone"), None, _by_zone),
        )
    }
)


@cache
def _rules(kind: str) -> tuple[tuple[Parts, Rule], ...]:
    return tuple(((index.name,), index.rule) for index in INDEXES.values() if index.covers(kind))


def entries(resource: Resource) -> frozenset[tuple[str, ...]]:
    """Return all index keys that list a resource: (index name, *parts)."""
    return frozenset([name + parts for name, rule in _rules(resource.kind) for parts in rule(resource)])
