"""The fields of an EndpointSlice."""

from __future__ import annotations

from kube.api.objects import ApiKind, ApiObject, Fields

ENDPOINT_SLICE = ApiKind("discovery.k8s.io", "v1", "EndpointSlice", "endpointslices")
SERVICE_NAME = "kubernetes.io/service-name"
"""The label with the name of a slice's Service."""


class EndpointConditions(Fields, frozen=True):
    ready: bool | None = None


class SliceEndpoint(Fields, frozen=True):
    addresses: tuple[str, ...] = ()
    conditions: EndpointConditions = EndpointConditions()


class SlicePort(Fields, frozen=True):
    name: str | None = None
    port: int | None = None
    protocol: str = "TCP"


class EndpointSlice(ApiObject, frozen=True):
    address_type: str = ""
    endpoints: tuple[SliceEndpoint, ...] | None = None
    ports: tuple[SlicePort, ...] | None = None
