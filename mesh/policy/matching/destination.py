"""Resolves the references in policies, routes and Dataplane outbounds to existing destinations.

A reference gives a name, selects by labels, or uses the legacy service name `<name>_<namespace>_svc_<port>`. Names are
compared with display names, because copies from other control planes are stored under different names.

A name means the resource in the policy's own zone and namespace. If there is none, a policy in the system namespace may
mean a resource without a namespace, such as the service of a VM. Failing that, the name may mean a resource that was
written on Global, unless that is a MeshService or the policy is a producer policy.

All searches use indexes, so a result depends only on the resources that could match.
"""

import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.pods import parse_service_tag
from mesh.policy.matching.proxy import item_of
from mesh.policy.metadata import Meta, Origin, Role, with_section
from mesh.policy.producers import in_own_namespace
from mesh.policy.values import Item, TargetRef
from mesh.reader import Reader, indexed
from mesh.resource import DISPLAY_NAME, K8S_NAMESPACE, ORIGIN, ZONE, ResourceKey, section_of
from mesh.wording import pairs_of

REAL_KINDS = frozenset({"MeshService", "MeshExternalService", "MeshMultiZoneService", "MeshHTTPRoute"})


@dataclass(frozen=True)
class Destination:
    """A resource that a reference resolves to, or one of its ports.

    Attributes:
        meta: The identity of the service, route or Mesh.
        section: The port's name, or its number if it has no name. It is empty for the whole resource.
    """

    meta: Meta
    section: str = ""

    @property
    def kri(self) -> str:
        """The destination's Kuma resource identifier (KRI), including the port's section name."""
        return with_section(self.meta.kri, self.section)


def resolve(reader: Reader, policy: Meta, target: TargetRef) -> list[Destination]:
    """Return the existing destinations that a reference in a policy matches; an empty list if there are none."""
    kind = target["kind"]
    if kind == "Mesh":
        mesh = MESH.get(reader, "", policy.mesh)
        return [Destination(item_of(mesh).meta)] if mesh is not None else []
    if kind not in REAL_KINDS:
        return []
    section = target.get("sectionName") or ""
    labels, port = _labels(target)
    if labels:
        items: Iterable[Item] = _by_labels(reader, kind, policy.mesh, labels)
    else:
        items = _by_name(reader, kind, policy, target)
    return list(_sections(items, section, port))


def resolve_backend(reader: Reader, author: Meta, ref: TargetRef, zone: str) -> list[Destination]:
    """Return the candidates for a reference that must resolve to a single backend, with the preferred one first.

    In a route that was written on Global, a name means the MeshService in the client's zone. If labels match several
    resources, the oldest comes first, and those of other zones last. So neither a zone nor a namespace can attract
    traffic by publishing a similar service.

    Args:
        author: The route or proxy that contains the reference.
        zone: The zone of the calling proxy.
    """
    ref = in_own_namespace(author, ref)
    resolved = resolve(reader, author, ref)
    if not resolved and zone and not author.written_in and ref["kind"] == "MeshService":
        here = Meta(author.kind, author.mesh, author.name, {**author.labels, ORIGIN: "zone", ZONE: zone})
        resolved = resolve(reader, here, ref)

    def distance(candidate: Destination) -> tuple[bool, float]:
        stored = reader.get(*candidate.meta.key)
        # A resource that is only planned has no time yet, and will be the newest.
        return candidate.meta.is_of_other_zone, (stored.created_ms if stored else 0) or math.inf

    return sorted(resolved, key=distance) if len(resolved) > 1 else resolved


def may_be_tag(ref: TargetRef) -> bool:
    """Return whether a backendRef's name may be a `kuma.io/service` tag rather than the name of a MeshService."""
    return ref["kind"] == "MeshService" and not any(
        ref.get(field) for field in ("port", "labels", "sectionName")
    )


def describe_ref(ref: TargetRef) -> str:
    """Format a reference for a message, such as `MeshService 'backend'` or `Dataplane with labels app=web`."""
    labels = pairs_of(ref.get("labels") or {})
    return f"{ref['kind']} " + (f"with labels {labels}" if labels else repr(ref.get("name")))


def resolve_outbound(reader: Reader, proxy: Meta, ref: TargetRef) -> list[ResourceKey]:
    """Return the keys of the services that a Dataplane's backend reference matches, with the preferred one first.

    A name means the resource in the proxy's zone or, if there is none, the oldest one from Global or another zone. A
    name alone never means a resource in another tenant's namespace.
    """
    kind, name, namespace = ref.get("kind", ""), ref.get("name") or "", ref.get("namespace") or ""
    if not kind:
        return []
    if name and not namespace and reader.get(kind, proxy.mesh, name) is not None:
        return [ResourceKey(kind, proxy.mesh, name)]
    keys = [ResourceKey(*backend.meta.key) for backend in resolve_backend(reader, proxy, ref, proxy.zone)]
    if keys or ref.get("labels"):
        return keys
    namesakes = indexed(reader, "by_display_name", kind, proxy.mesh, name)
    copies = [copy for copy in namesakes if _is_in_scope(item_of(copy).meta, proxy, namespace)]
    copies.sort(key=lambda copy: (copy.name != name, copy.created_ms, copy.name))
    return [copy.key for copy in copies[:1]]


def _is_in_scope(destination: Meta, proxy: Meta, namespace: str) -> bool:
    """Return whether a proxy's reference by name may resolve to a destination, given the destination's namespace.

    Args:
        namespace: The namespace in the reference, or "" if it has none.
    """
    if namespace:
        return destination.namespace == namespace
    if destination.namespace in ("", proxy.namespace):
        return True
    # These can only be in the system namespace, where no tenant can create a namesake.
    is_of_global = destination.origin is Origin.GLOBAL and not destination.written_in
    return is_of_global or destination.kind == "MeshExternalService"


def _labels(target: TargetRef) -> tuple[Mapping[str, str], int]:
    """Return the labels that a reference selects by, and the port in its legacy service name, or else 0.

    The labels are empty if the reference must be resolved by name.
    """
    if labels := target.get("labels"):
        return labels, 0
    old = parse_service_tag(target.get("name") or "") if target["kind"] == "MeshService" else None
    if old is None or target.get("sectionName"):
        return {}, 0
    name, namespace, port = old
    return {DISPLAY_NAME: name, K8S_NAMESPACE: namespace}, port


def _by_labels(reader: Reader, kind: str, mesh: str, labels: Mapping[str, str]) -> Iterator[Item]:
    # Look up the name first: few resources share a name, while all those of a zone share its zone label.
    if DISPLAY_NAME in labels:
        named = reader.lookup("by_label", kind, mesh, DISPLAY_NAME, labels[DISPLAY_NAME])
        others = {pair for pair in labels.items() if pair[0] != DISPLAY_NAME}
        yield from (item for item in _items(reader, named) if others <= item.meta.labels.items())
        return
    matches = [set(reader.lookup("by_label", kind, mesh, label, value)) for label, value in labels.items()]
    yield from _items(reader, sorted(set.intersection(*matches)))


def _by_name(reader: Reader, kind: str, policy: Meta, target: TargetRef) -> Iterator[Item]:
    """Yield the resource that a name in a policy refers to, by the rules in the module's docstring."""
    name = target.get("name") or ""
    wanted = policy.written_in, target.get("namespace") or policy.namespace
    of_global, of_machines = [], []
    for item in _items(reader, reader.lookup("by_display_name", kind, policy.mesh, name)):
        if (place := (item.meta.written_in, item.meta.namespace)) == wanted:
            yield item
            return
        if item.meta.origin is Origin.GLOBAL and not item.meta.written_in and not target.get("namespace"):
            of_global.append(item)
        if policy.role is Role.SYSTEM and not target.get("namespace") and place == (policy.written_in, ""):
            of_machines.append(item)
    # A policy without a namespace refers to a Kubernetes Service by its stored name, NAME.NAMESPACE.
    if "." in name and not wanted[1]:
        stored = _items(reader, [ResourceKey(kind, policy.mesh, name)])
        yield from (
            service for service in stored if service.meta.namespace and service.meta.written_in == wanted[0]
        )
    # A producer policy applies to all proxies, so it must not configure destinations outside its namespace.
    means_global = kind != "MeshService" and policy.role is not Role.PRODUCER
    yield from of_machines[:1] or (of_global[:1] if means_global else ())


def _items(reader: Reader, keys: Iterable[ResourceKey]) -> Iterator[Item]:
    for key in keys:
        resource = reader.get(*key)
        if resource is not None:
            yield item_of(resource)


def _sections(items: Iterable[Item], section: str, port: int) -> Iterator[Destination]:
    """Yield each resource's port with the given section name or number; the whole resource if neither is given."""
    for item in items:
        if not section and not port:
            yield Destination(item.meta)
            continue
        for declared in _ports(item.spec):
            if section in (declared.get("name"), str(declared["port"])) or port == declared["port"]:
                yield Destination(item.meta, section_of(declared.get("name"), declared["port"]))
                break


def _ports(spec: Mapping[str, Any]) -> Iterable[Mapping[str, Any]]:
    """Return the ports in a service's spec. A MeshExternalService has a single port, under `match`."""
    match = spec.get("match")
    return [match] if match and "port" in match else spec.get("ports") or ()
