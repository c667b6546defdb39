"""The backends of Gateways that are outside the mesh, with their endpoints from EndpointSlices (ADR 234). Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec

from kube.api.endpoint_slices import ENDPOINT_SLICE, SERVICE_NAME, EndpointSlice
from kube.api.objects import SERVICE, Json, Meta, Watch
from kube.pods.objects import Service, ServicePort, service_of
from kube.pods.protocols import protocol_of
from kube.source.translation import Inputs
from mesh.kinds.checks import is_ip, is_port
from mesh.records import OUTSIDE_BACKEND
from mesh.records.outside_backends import OutsideBackend
from mesh.resource import Resource

ENDPOINTS_MAX = 1_000


def _trim_slice(found: EndpointSlice) -> EndpointSlice:
    labels = {SERVICE_NAME: found.metadata.labels.get(SERVICE_NAME, "")}
    return msgspec.structs.replace(found, metadata=Meta(labels=labels))


def _without_selector(document: Json) -> Service | None:
    """Keep the Services whose endpoints are written by hand, which the watch for the mesh's Services leaves out."""
    spec = document.get("spec") or {}
    if spec.get("selector"):
        return None
    service = service_of(document | {"spec": spec | {"selector": {"any": "pod"}}})
    return service and msgspec.structs.replace(service, selector={})


SLICES: Watch[EndpointSlice] = Watch(
    ENDPOINT_SLICE,
    EndpointSlice,
    labels=SERVICE_NAME,
    keep=_trim_slice,
    indexes={"service": lambda found: found.metadata.labels.values()},
)
SERVICES_WITHOUT_SELECTOR: Watch[Service] = Watch(SERVICE, dict, keep=_without_selector)


def outside_backend(inputs: Inputs, service: Service, port: ServicePort) -> Resource:
    """Return the record with the ready endpoints of one port of a Service."""
    slices = inputs.lookup(SLICES, service.namespace, "service", service.name)
    # A dual-stack Service lists each pod in both families.
    endpoints = _usable(slices, "IPv4", port) or _usable(slices, "IPv6", port)
    value = OutsideBackend(protocol_of(service, port) or "tcp", tuple(sorted(endpoints)[:ENDPOINTS_MAX]))
    return OUTSIDE_BACKEND.resource(value, f"{service.name}.{service.namespace}.{port.port}")


def _usable(slices: Sequence[EndpointSlice], family: str, port: ServicePort) -> set[tuple[str, int]]:
    # The API server admits endpoints that Envoy rejects, along with those of other backends in the same update.
    ready = _ready(slices, family, port)
    return {(address, target) for address, target in ready if is_ip(address) and is_port(target)}


def _ready(slices: Sequence[EndpointSlice], family: str, port: ServicePort) -> Iterator[tuple[str, int]]:
    for found in slices:
        target = next((each.port for each in found.ports or () if (each.name or "") == port.name), None)
        if found.address_type != family or not target:
            continue
        for endpoint in found.endpoints or ():
            # The API says to treat an unknown state as ready, and to use only the first address.
            if endpoint.conditions.ready is not False and endpoint.addresses:
                yield endpoint.addresses[0], target
