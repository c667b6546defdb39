"""Sets the name of the local zone in the tags of Dataplanes."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import msgspec

from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.proxies.dataplane_networking import Networking
from mesh.resource import ZONE_TAG, Resource


def with_zone(resource: Resource, zone: str) -> Resource:
    """Return a Dataplane with the local zone in its tags. Other kinds are returned unchanged.

    The `zone` of a zone proxy stays empty, as in Kuma: there, it names the zone of a copy from elsewhere.
    """
    if not zone:
        return resource
    if DATAPLANE.owns(resource) and resource.spec.networking is not None:
        networking = _networking_with_zone(resource.spec.networking, zone)
        return replace(resource, spec=msgspec.structs.replace(resource.spec, networking=networking))
    return resource


def _networking_with_zone(networking: Networking, zone: str) -> Any:
    inbound = tuple(_tagged(inbound, zone) for inbound in networking.inbound)
    gateway = networking.gateway
    if gateway is not None:
        gateway = _tagged(gateway, zone)
    return msgspec.structs.replace(networking, inbound=inbound, gateway=gateway)


def _tagged(tagged: Any, zone: str) -> Any:
    return msgspec.structs.replace(tagged, tags={**(tagged.tags or {}), ZONE_TAG: zone})
