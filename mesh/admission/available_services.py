"""The services behind a ZoneIngress, which the control plane finds out.

A proxy sends its document each time that it connects, without them; other zones must not lose them then.
"""

from __future__ import annotations

from dataclasses import replace

import msgspec

from mesh.proxies.serving import LABELLED_KINDS, is_serving, serving_labels
from mesh.resource import Resource


def with_serving_kept(resource: Resource, stored: Resource) -> Resource:
    """An ingress or its address that still takes no traffic, if the stored one takes none and is at the same place."""
    if resource.kind not in LABELLED_KINDS or is_serving(stored):
        return resource
    if resource.kind == "MeshZoneAddress" and resource.spec != stored.spec:
        return resource
    return replace(resource, labels=serving_labels(resource, serving=False))


def with_available_services(resource: Resource, stored: Resource | None) -> Resource:
    """A ZoneIngress that names no services with those that are stored. Others are returned unchanged."""
    if resource.kind != "ZoneIngress" or stored is None or resource.spec.available_services:
        return resource
    services = stored.spec.available_services
    return replace(resource, spec=msgspec.structs.replace(resource.spec, available_services=services))
