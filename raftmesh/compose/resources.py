"""The mesh resources of a Compose application."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from mesh.naming import domain_prefix
from raftmesh.compose.layout import MeshLayout, Pod

MESH = "default"


def dataplane(pod: Pod, address: str, service_address: str) -> dict[str, Any]:
    """Return the Dataplane of a pod.

    Args:
        address: The pod's address in the mesh network.
        service_address: Its address in the application's network, where a server that binds its host name listens.
    """
    inbounds = []
    for port, protocol in pod.ports.items():
        tags = {"kuma.io/service": pod.service, "kuma.io/protocol": protocol}
        inbound: dict[str, Any] = {"port": port, "serviceAddress": service_address, "tags": tags}
        # A probe delays the first call, so it is used only where no retry leads past a stopped instance.
        if pod.is_scaled and protocol == "tcp":
            inbound["serviceProbe"] = {"tcp": {}}
        inbounds.append(inbound)
    return {
        "type": "Dataplane",
        "mesh": MESH,
        "name": pod.name,
        "labels": {"app": pod.service, "kuma.io/workload": pod.service},
        "networking": {"address": address, "inbound": inbounds},
    }


def services_and_permissions(layout: MeshLayout, trust_domains: Sequence[str]) -> Iterator[dict[str, Any]]:
    """Yield a MeshService for each service with ports, and the permission of its callers.

    A generated MeshService would come too late for an application that resolves all names when it starts.
    """
    ports_by_service = {pod.service: pod.ports for pod in layout.pods if pod.ports}
    for service, ports in ports_by_service.items():
        service_spec = {
            "selector": {"dataplaneLabels": {"matchLabels": {"app": service}}},
            "ports": [{"port": port, "targetPort": port, "appProtocol": ports[port]} for port in ports],
        }
        yield {"type": "MeshService", "mesh": MESH, "name": service, "spec": service_spec}

        allowed = [
            {"spiffeID": {"type": "Exact", "value": f"{domain_prefix(domain)}service/{caller}"}}
            for domain in trust_domains
            for caller in layout.callers[service]
        ]
        permission_spec = {
            "targetRef": {"kind": "Dataplane", "labels": {"app": service}},
            "rules": [{"default": {"allow": allowed}}],
        }
        yield {
            "type": "MeshTrafficPermission",
            "mesh": MESH,
            "name": f"to-{service}",
            "spec": permission_spec,
        }
