"""The backends of Gateways that are outside the mesh, with their endpoints from EndpointSlices. Pure.

A gateway has no original destination to which it could pass a call through. The endpoints are stored in a record,
because a MeshService would give every sidecar a cluster, and would be sent to other zones. It is not the record of
pods without a sidecar: policies judge those by their labels, which EndpointSlices lack.
"""

from collections.abc import Iterator, Sequence

import msgspec

from kube.api.endpoint_slices import SLICES, EndpointSlice, EndpointState
from kube.api.objects import SERVICE, Watch
from kube.pods.objects import Service, ServicePort, service_of
from kube.pods.protocols import protocol_of
from kube.pods.translators import context_of
from kube.source.translation import Inputs
from mesh.kinds.checks import is_ip, is_port
from mesh.records import OUTSIDE_BACKEND
from mesh.records.outside_backends import OutsideBackend
from mesh.resource import Resource
from raftmesh_base.json_types import Json

ENDPOINTS_MAX = 1_000


def _without_selector(document: Json) -> Service | None:
    """Parse a Service that has no selector, and so has manually managed endpoints; None for any other Service."""
    spec = document.get("spec") or {}
    if spec.get("selector"):
        return None
    service = service_of(document | {"spec": spec | {"selector": {"any": "pod"}}})
    return service and msgspec.structs.replace(service, selector={})


SERVICES_WITHOUT_SELECTOR: Watch[Service] = Watch(SERVICE, dict, keep=_without_selector)


def outside_backend(inputs: Inputs, service: Service, port: ServicePort) -> Resource:
    """Return an internal resource that lists the endpoints of a Gateway's backend: a Service port outside the mesh.

    It has the ready endpoints or, if there are none, the terminating ones.
    """
    slices = inputs.lookup(SLICES, service.namespace, "service", service.name)
    # A dual-stack Service lists each pod in both families.
    endpoints = _usable(slices, "IPv4", port) or _usable(slices, "IPv6", port)
    protocol = protocol_of(context_of(inputs, service.namespace), service, port)
    value = OutsideBackend(protocol or "tcp", tuple(sorted(endpoints)[:ENDPOINTS_MAX]))
    return OUTSIDE_BACKEND.resource(value, f"{service.name}.{service.namespace}.{port.port}")


def _usable(slices: Sequence[EndpointSlice], family: str, port: ServicePort) -> set[tuple[str, int]]:
    # The API server admits endpoints that Envoy rejects, along with those of other backends in the same update.
    ready = list(_in_state(slices, family, port, EndpointState.READY))
    chosen = ready or _in_state(slices, family, port, EndpointState.TERMINATING)
    # An endpoint with a malformed address or port is left out, and the others are still served.
    return {(address, target) for address, target in chosen if is_ip(address) and is_port(target)}


def _in_state(
    slices: Sequence[EndpointSlice], family: str, port: ServicePort, state: EndpointState
) -> Iterator[tuple[str, int]]:
    for found in slices:
        target = next((listed.port for listed in found.ports or () if (listed.name or "") == port.name), None)
        if found.address_type != family or not target:
            continue
        for endpoint in found.endpoints or ():
            # The API says to use only the first address.
            if endpoint.state is state and endpoint.addresses:
                yield endpoint.addresses[0], target
