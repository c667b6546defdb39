"""The Dataplanes behind a MeshService, and those that serve a MeshGateway."""

from collections.abc import Iterable

from mesh.kinds.proxies.dataplane import DATAPLANE, Dataplane
from mesh.kinds.proxies.dataplane_networking import Inbound
from mesh.kinds.services.meshservice import Port
from mesh.policy.matching.proxy import item_of, proxy_of
from mesh.reader import Reader
from mesh.resource import DISPLAY_NAME, SERVICE_TAG, SYNC_LABELS, Resource, ResourceKey
from mesh.work import spend


def dataplanes_of(reader: Reader, service: Resource) -> list[Resource]:
    """Return the Dataplanes that a MeshService selects, sorted by name, whether or not their inbounds are ready."""
    candidates = (reader.get(*key) for key in _candidates(reader, service))
    return [
        dataplane for dataplane in candidates if dataplane is not None and is_selected(service, dataplane)
    ]


def _candidates(reader: Reader, service: Resource) -> tuple[ResourceKey, ...]:
    """Return the keys of the Dataplanes that a MeshService may select, looked up by its rarest tag or label."""
    selector, mesh = service.spec.selector, service.mesh
    if selector.dataplane_ref is not None and selector.dataplane_ref.name:
        return (ResourceKey("Dataplane", mesh, selector.dataplane_ref.name),)
    if selector.dataplane_labels is not None:
        index, pairs = ["by_label", "Dataplane", mesh], selector.dataplane_labels.match_labels
    else:
        index, pairs = ["dataplane_by_tag", mesh], selector.dataplane_tags
    keys = min((reader.lookup(*index, *pair) for pair in (pairs or {}).items()), key=len, default=())
    role = (selector.dataplane_tags or {}).get(SERVICE_TAG)
    offering = reader.lookup("dataplane_by_role", mesh, role) if role else ()
    return tuple(sorted({*keys, *offering})) if offering else keys


def is_selected(service: Resource, dataplane: Resource[Dataplane]) -> bool:
    """Return whether a MeshService selects a Dataplane: by its name, its labels, or the tags of one inbound.

    A role counts as a service tag of all its inbounds.
    """
    selector = service.spec.selector
    if selector.dataplane_ref is not None and selector.dataplane_ref.name:
        return bool(dataplane.name == selector.dataplane_ref.name)
    if selector.dataplane_labels is not None:
        labels = selector.dataplane_labels.match_labels or {}
        return bool(labels) and labels.items() <= dataplane.selectable_labels.items()
    tags = selector.dataplane_tags or {}
    if not tags:
        return False
    if tags.get(SERVICE_TAG) in dataplane.spec.roles:
        tags = {key: value for key, value in tags.items() if key != SERVICE_TAG}
    return any(tags.items() <= found.items() for found in dataplane.spec.tag_sets)


def inbounds_of_service(dataplane: Dataplane, service: str) -> list[Inbound]:
    """Return the inbounds that a Dataplane contributes to a generated MeshService.

    Args:
        service: The service tag or a role; "" for the inbounds of a Dataplane without service tags.
    """
    networking = dataplane.networking
    if networking is None or (not service and dataplane.services):
        return []
    spend(len(networking.inbound))
    is_role = service in networking.roles
    # An invalid inbound without a port must not make the service of the other instances invalid.
    return [
        inbound
        for inbound in networking.inbound
        if inbound.port and inbound.state != "Ignored" and (is_role or inbound.service == service)
    ]


def offered_ports(inbounds: Iterable[Inbound]) -> tuple[Port, ...]:
    """Return the service ports that these inbounds offer, each number once."""
    ports = {}
    for inbound in inbounds:
        number = inbound.target_port
        ports[number] = Port(
            port=number, name=inbound.section, target_port=number, app_protocol=inbound.app_protocol
        )
    return tuple(ports.values())


def dataplanes_of_gateway(reader: Reader, gateway: Resource) -> list[Resource]:
    """Return the Dataplanes that serve a MeshGateway, sorted by name."""
    own = item_of(gateway).meta
    gateways = builtin_gateways(reader, gateway.mesh)
    return [dataplane for dataplane in gateways if proxy_of(reader, item_of(dataplane)).gateway_meta == own]


def builtin_gateways(reader: Reader, mesh: str) -> list[Resource]:
    """Return the Dataplanes of a mesh that are builtin gateways, sorted by name."""
    return [dataplane for dataplane in DATAPLANE.list(reader, mesh) if dataplane.spec.is_builtin_gateway]


def is_redirected(reader: Reader, dataplane: Resource) -> bool:
    """Return whether a proxy is transparent, according to its Dataplane or to what its runner last reported."""
    if dataplane.spec.networking.transparent_proxying is not None:
        return True
    insight = reader.get("DataplaneInsight", dataplane.mesh, dataplane.name)
    return insight is not None and bool((insight.spec.metadata or {}).get("transparentProxy"))


def telling_labels(reader: Reader, dataplane: Resource) -> dict[str, str]:
    """Return a Dataplane's labels without its name, and without those of `sync` that nothing selects."""
    return {
        key: value
        for key, value in dataplane.labels.items()
        if key != DISPLAY_NAME
        and (key not in SYNC_LABELS or reader.lookup("by_selected", dataplane.mesh, key, value))
    }
