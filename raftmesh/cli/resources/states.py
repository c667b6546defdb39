"""The states of listed proxies and services, from the topology. A stored status may be that of a disconnected zone."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from mesh.resource import ResourceKey
from raftmesh.cli.common import unless_refused
from raftmesh.cli.resources.columns import IS_UNKNOWN
from raftmesh.client.client import Client
from raftmesh_api.endpoint import Document
from raftmesh_api.topology import GET_TOPOLOGY, MeshTopology, ProxyState


def _topology(client: Client) -> MeshTopology | None:
    """Return the topology; None from a control plane that has none, such as Kuma."""
    with unless_refused():
        return client.request(GET_TOPOLOGY)
    return None


def proxy_states(client: Client, proxies: Sequence[Mapping[str, Any]]) -> dict[ResourceKey, ProxyState]:
    """Return the states of some proxies, given their documents or overviews."""
    keys = set(map(proxy_key, proxies))
    topology = _topology(client) if keys else None
    known = topology.proxies if topology else ()
    states = {ResourceKey(proxy.type, proxy.mesh, proxy.name): proxy for proxy in known}
    return {key: states[key] for key in keys & states.keys()}


def proxy_key(document: Mapping[str, Any]) -> ResourceKey:
    """Return the key of a proxy, given its document, overview or insight."""
    kind = document["type"].removesuffix("Overview").removesuffix("Insight")
    return ResourceKey(kind, document.get("mesh", ""), document["name"])


def with_unknown_services(client: Client, services: Sequence[Document]) -> list[Document]:
    """Add IS_UNKNOWN to the MeshServices, and to the services by tags, that only disconnected zones have."""
    topology = _topology(client) if services else None
    zones: dict[tuple[str, str], list[bool]] = defaultdict(list)
    for service in topology.services if topology else ():
        for name in {service.name, service.resource, f"{service.name}@{service.zone}"}:
            zones[service.mesh, name].append(bool(service.unknown_since))
    unknown = {key for key, are_unknown in zones.items() if all(are_unknown)}
    return [
        item | {IS_UNKNOWN: True} if (item.get("mesh"), item["name"]) in unknown else item
        for item in services
    ]
