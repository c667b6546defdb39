"""Structs and limits that policies share: targets, and small parts of configuration."""

from __future__ import annotations

from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta

from mesh.kinds.base import Count, Labels, Model, Tags, default

RefKind = Literal[
    "Mesh",
    "MeshSubset",
    "MeshGateway",
    "MeshService",
    "MeshExternalService",
    "MeshMultiZoneService",
    "MeshServiceSubset",
    "MeshHTTPRoute",
    "Dataplane",
]

# Sets of protocols, for `PolicyKind.protocols`.
PLAIN_HTTP = frozenset({"http", "http2"})
REQUESTS = PLAIN_HTTP | {"grpc"}
BYTES = frozenset({"tcp", "kafka"})

HeaderName = Annotated[str, Meta(min_length=1, max_length=256, pattern=r"^[a-z0-9!#$%&'*+\-.^_\x60|~]+$")]


class TargetRef(Model):
    """Selects proxies (top level), destinations (`to`) or sources (`from`).

    kind: what is selected; `Mesh` for all. name: of one resource or service. tags: that inbounds or listeners must
    have. mesh: of the target. proxyTypes: only `Sidecar`, or only `Gateway`. namespace: on Kubernetes. labels:
    selects all that have them, instead of `name`. sectionName: only the port or inbound with this name.
    """

    kind: RefKind
    name: str | None = None
    tags: Tags | None = None
    mesh: str | None = None
    proxy_types: tuple[str, ...] | None = None
    namespace: str | None = None
    labels: Labels | None = None
    section_name: str | None = None


class BackendRef(Model):
    """A destination of a route, with its weight.

    kind, name, tags, mesh, proxyTypes, namespace, labels, sectionName: as in a targetRef. weight: its share,
    relative to the sum of all weights. port: of the service.
    """

    kind: RefKind
    name: str | None = None
    tags: Tags | None = None
    mesh: str | None = None
    proxy_types: tuple[str, ...] | None = None
    namespace: str | None = None
    labels: Labels | None = None
    section_name: str | None = None
    weight: Annotated[int, Meta(ge=0)] = default(1)
    port: Count | None = None


class HeaderKeyValue(Model):
    """A header to send.  Several values are separated by commas. name, value: of the header."""

    name: HeaderName
    value: str


class HeaderModifier(Model):
    """Changes of headers: set, add or remove. remove: names of headers."""

    set: Annotated[tuple[HeaderKeyValue, ...], Meta(max_length=16)] | None = None
    add: Annotated[tuple[HeaderKeyValue, ...], Meta(max_length=16)] | None = None
    remove: Annotated[tuple[str, ...], Meta(max_length=16)] | None = None


class HeaderMatch(Model, kw_only=True):
    """A condition on a header. type: how it is compared. name, value: of the header."""

    type: Literal["Exact", "Present", "RegularExpression", "Absent", "Prefix"] = default("Exact")
    name: HeaderName
    value: str | None = None


class SpiffeIDMatch(Model):
    """Matches the identity of the client.

    type: how it is compared. value: such as `spiffe://default/web`.
    """

    type: Literal["Exact", "Prefix"]
    value: str


class SNIMatch(Model):
    """Matches the server name that the client requested. type: how it is compared. value: the name."""

    type: Literal["Exact"]
    value: str


class Match(Model):
    """The requests to which an inbound rule applies; all given conditions must hold."""

    spiffe_id: SpiffeIDMatch | None = msgspec.field(default=None, name="spiffeID")
    sni: SNIMatch | None = None


class BackendResourceRef(Model):
    """Names a MeshOpenTelemetryBackend by its labels. kind, labels: of the resource."""

    kind: Literal["MeshOpenTelemetryBackend"]
    labels: Labels | None = None


class OpenTelemetry(Model):
    """An OpenTelemetry collector: an address, or a backend resource. endpoint: the address."""

    endpoint: str = default("")
    backend_ref: BackendResourceRef | None = None


class OtelCondition(Model):
    """Whether the telemetry backends that a policy names exist."""

    type: str
    status: Literal["True", "False", "Unknown"]
    reason: str
    message: str


class PolicyStatus(Model):
    """The status of a policy."""

    conditions: tuple[OtelCondition, ...] | None = None


FreeForm = Any
