"""Resolves the target of an element of `to` to existing resources.

`to` may name a destination, select destinations by labels, or use the old service name
`<name>_<namespace>_svc_<port>`.  A name refers to the resource of the same origin as the policy (same zone, same
namespace), or else to that of Global, found by its display name, since copies have other stored names.  In the system
namespace, it also refers to a resource without a namespace, such as the service of a virtual machine.  All searches
use indexes, so a result depends only on the resources that could match.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.pods import parse_service_tag
from mesh.policy.matching.proxy import item_of
from mesh.policy.metadata import Meta, Origin, Role, with_section
from mesh.policy.producers import in_own_namespace
from mesh.policy.values import Item, TargetRef
from mesh.reader import Reader
from mesh.resource import DISPLAY_NAME, K8S_NAMESPACE, ORIGIN, ZONE, ResourceKey, section_of

REAL_KINDS = frozenset({"MeshService", "MeshExternalService", "MeshMultiZoneService", "MeshHTTPRoute"})


@dataclass(frozen=True)
class Destination:
    """A resource as a destination, or one of its named ports (`section`, else empty)."""

    meta: Meta
    section: str = ""

    @property
    def kri(self) -> str:
        return with_section(self.meta.kri, self.section)


def resolve(reader: Reader, policy: Meta, target: TargetRef) -> list[Destination]:
    """Destinations of one `to` element, in the order of the store; empty if none exists (yet)."""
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
    """Return the candidates for a reference that needs one destination, best first, for a client in `zone`.

    A name in a route of Global refers to the MeshService of the client's zone. Among resources with the same labels,
    those of other zones come last, oldest first: a zone cannot attract traffic by publishing a similar service.
    """
    ref = in_own_namespace(author, ref)
    resolved = resolve(reader, author, ref)
    if not resolved and zone and not author.written_in and ref["kind"] == "MeshService":
        here = Meta(author.kind, author.mesh, author.name, {**author.labels, ORIGIN: "zone", ZONE: zone})
        resolved = resolve(reader, here, ref)

    def distance(each: Destination) -> tuple[bool, int]:
        copy = reader.get(*each.meta.key) if each.meta.is_of_other_zone else None
        return (False, 0) if copy is None else (True, copy.created_ms)

    return sorted(resolved, key=distance) if len(resolved) > 1 else resolved


def may_be_tag(ref: TargetRef) -> bool:
    """Return whether the name in a backendRef can be that of a service known by tags."""
    return ref["kind"] == "MeshService" and not any(
        ref.get(field) for field in ("port", "labels", "sectionName")
    )


def describe_ref(ref: TargetRef) -> str:
    """Return a reference for a message: `MeshService 'backend'`, or `Dataplane with labels app=web`."""
    labels = ", ".join(f"{key}={value}" for key, value in (ref.get("labels") or {}).items())
    return f"{ref['kind']} " + (f"with labels {labels}" if labels else repr(ref.get("name")))


def resolve_outbound(reader: Reader, proxy: Meta, ref: TargetRef) -> list[ResourceKey]:
    """Return the resources to which a reference in a Dataplane refers, best first.

    A name refers to the resource of the proxy's zone; if there is none, to the oldest one of Global and other zones.
    It never refers to a resource in the namespace of another tenant (ADR 137).
    """
    kind, name, namespace = ref["kind"], ref.get("name") or "", ref.get("namespace") or ""
    if name and not namespace and reader.get(kind, proxy.mesh, name) is not None:
        return [ResourceKey(kind, proxy.mesh, name)]
    keys = [ResourceKey(*each.meta.key) for each in resolve_backend(reader, proxy, ref, proxy.zone)]
    if keys or ref.get("labels"):
        return keys
    namesakes = filter(
        None, (reader.get(*key) for key in reader.lookup("by_display_name", kind, proxy.mesh, name))
    )
    copies = [copy for copy in namesakes if _is_in_scope(item_of(copy).meta, proxy, namespace)]
    copies.sort(key=lambda copy: (copy.name != name, copy.created_ms, copy.name))
    return [copy.key for copy in copies[:1]]


def _is_in_scope(destination: Meta, proxy: Meta, namespace: str) -> bool:
    """Return whether a proxy's reference with this namespace, or "" for none, may mean a destination of its name."""
    if namespace:
        return destination.namespace == namespace
    if destination.namespace in ("", proxy.namespace):
        return True
    # These can only be in the system namespace, where no tenant can create a namesake.
    is_of_global = destination.origin is Origin.GLOBAL and not destination.written_in
    return is_of_global or destination.kind == "MeshExternalService"


def _labels(target: TargetRef) -> tuple[Mapping[str, str], int]:
    """The labels to select by, and the port in an old service name."""
    if labels := target.get("labels"):
        return labels, 0
    old = parse_service_tag(target.get("name") or "") if target["kind"] == "MeshService" else None
    if old is None or target.get("sectionName"):
        return {}, 0
    name, namespace, port = old
    return {DISPLAY_NAME: name, K8S_NAMESPACE: namespace}, port


def _by_labels(reader: Reader, kind: str, mesh: str, labels: Mapping[str, str]) -> Iterator[Item]:
    if DISPLAY_NAME in labels:  # few resources share a name, but all of a zone share its label
        named = reader.lookup("by_label", kind, mesh, DISPLAY_NAME, labels[DISPLAY_NAME])
        others = {pair for pair in labels.items() if pair[0] != DISPLAY_NAME}
        yield from (item for item in _items(reader, named) if others <= item.meta.labels.items())
        return
    matches = [set(reader.lookup("by_label", kind, mesh, label, value)) for label, value in labels.items()]
    yield from _items(reader, sorted(set.intersection(*matches)))


def _by_name(reader: Reader, kind: str, policy: Meta, target: TargetRef) -> Iterator[Item]:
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
    if "." in name and not wanted[1]:  # outside of namespaces, a Service is known as NAME.NAMESPACE
        stored = _items(reader, [ResourceKey(kind, policy.mesh, name)])
        yield from (each for each in stored if each.meta.namespace and each.meta.written_in == wanted[0])
    # A producer applies to all proxies, so it must not reach beyond its namespace.
    means_global = kind != "MeshService" and policy.role is not Role.PRODUCER
    yield from of_machines[:1] or (of_global[:1] if means_global else ())


def _items(reader: Reader, keys: Iterable[ResourceKey]) -> Iterator[Item]:
    for key in keys:
        resource = reader.get(*key)
        if resource is not None:
            yield item_of(resource)


def _sections(items: Iterable[Item], section: str, port: int) -> Iterator[Destination]:
    for item in items:
        if not section and not port:
            yield Destination(item.meta)
            continue
        for declared in _ports(item.spec):
            if section in (declared.get("name"), str(declared["port"])) or port == declared["port"]:
                yield Destination(item.meta, section_of(declared.get("name"), declared["port"]))
                break


def _ports(spec: Mapping[str, Any]) -> Iterable[Mapping[str, Any]]:
    """Ports of a service; an external service has one, in its `match`."""
    match = spec.get("match")
    return [match] if match and "port" in match else spec.get("ports") or ()
