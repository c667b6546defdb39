"""The services behind a ZoneIngress, which the control plane finds out.

A proxy sends its document each time that it connects, without them; other zones must not lose them then.
"""

from __future__ import annotations

from dataclasses import replace

import msgspec

from mesh.kinds.proxies.zoneproxy import ZONE_INGRESS
from mesh.kinds.services.others import MESH_ZONE_ADDRESS
from mesh.resource import SERVING, Resource


def with_serving_kept(resource: Resource, stored: Resource) -> Resource:
    """A ZoneIngress, or a MeshZoneAddress that has not changed, with the stored label of mesh/proxies/serving.py."""
    keeps = ZONE_INGRESS.owns(resource) or (MESH_ZONE_ADDRESS.owns(resource) and resource.spec == stored.spec)
    if not keeps or SERVING not in stored.labels:
        return resource
    return replace(resource, labels={**resource.labels, SERVING: stored.labels[SERVING]})


def with_available_services(resource: Resource, stored: Resource | None) -> Resource:
    """A ZoneIngress that names no services with those that are stored. Others are returned unchanged."""
    if not ZONE_INGRESS.owns(resource) or stored is None or resource.spec.available_services:
        return resource
    services = stored.spec.available_services
    return replace(resource, spec=msgspec.structs.replace(resource.spec, available_services=services))
