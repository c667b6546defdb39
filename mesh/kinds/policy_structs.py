"""Structs that several policies share: target references, header and client matches, and statuses."""

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from mesh.kinds.base import Count, Credential, Labels, Model, Tags, Url, default
from mesh.kinds.common import Condition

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
    """A selector of proxies (at the top level of a policy), destinations (in `to`) or clients (in `from`).

    Attributes:
        kind: The kind of the target. `Mesh` selects everything. Each policy supports only some of the kinds.
        name: The name of the resource or service to select.
        tags: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset` and
            `MeshGateway`.
        mesh: Must not be set. The target is always in the policy's own mesh.
        proxy_types: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
            `MeshSubset`.
        namespace: The Kubernetes namespace of the resource in `name`.
        labels: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
        section_name: Selects a single service port or Dataplane inbound by its name, or by its number if it has no
            name.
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
    """A destination to which a route sends traffic.

    Attributes:
        kind: The kind of the destination: `MeshService`, `MeshServiceSubset`, `MeshExternalService` or
            `MeshMultiZoneService`.
        name: The name of the service.
        tags: The tags that the service's instances must have. Only for `MeshServiceSubset`.
        mesh: Must not be set. The destination is always in the route's own mesh.
        proxy_types: Must not be set for a destination.
        namespace: The Kubernetes namespace of the service in `name`.
        labels: Selects the service by its labels. It cannot be combined with `name` or `namespace`.
        section_name: The name of the service's port.
        weight: The destination's share of the traffic, relative to the sum of all weights in the rule.
        port: The number of the service's port. A MeshMultiZoneService requires it.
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
    """An HTTP header with its value.

    Attributes:
        name: The header's name, in lower case.
        value: The header's value. Separate several values with commas.
    """

    name: HeaderName
    value: Credential


class HeaderModifier(Model):
    """Changes to HTTP headers. A header may appear only once in the three lists.

    Attributes:
        set: Headers to set, replacing any existing values.
        add: Headers to add, keeping any existing values.
        remove: The names of headers to remove.
    """

    set: Annotated[tuple[HeaderKeyValue, ...], Meta(max_length=16)] | None = None
    add: Annotated[tuple[HeaderKeyValue, ...], Meta(max_length=16)] | None = None
    remove: Annotated[tuple[str, ...], Meta(max_length=16)] | None = None


class HeaderMatch(Model, kw_only=True):
    """A condition on an HTTP header.

    Attributes:
        type: How the header is matched. `Present` and `Absent` take no `value`.
        name: The header's name, in lower case.
        value: The exact value, prefix or RE2 regular expression to match.
    """

    type: Literal["Exact", "Present", "RegularExpression", "Absent", "Prefix"] = default("Exact")
    name: HeaderName
    value: Credential | None = None


class SpiffeIDMatch(Model):
    """A condition on the SPIFFE ID in the client's certificate.

    Attributes:
        type: Whether the ID must equal `value` or begin with it.
        value: A SPIFFE ID or a prefix of one, such as `spiffe://default.east.mesh.local/service/web`.
    """

    type: Literal["Exact", "Prefix"]
    value: str


class SNIMatch(Model):
    """A condition on the server name (SNI) in the client's TLS handshake.

    Attributes:
        type: How the name is matched. Only exact matches are supported.
        value: The server name.
    """

    type: Literal["Exact"]
    value: str


class Match(Model):
    """A condition on inbound traffic. If both fields are set, both must match."""

    spiffe_id: SpiffeIDMatch | None = msgspec.field(default=None, name="spiffeID")
    sni: SNIMatch | None = None


class BackendResourceRef(Model):
    """A reference to a MeshOpenTelemetryBackend in the same mesh.

    Attributes:
        kind: The kind of the referenced resource.
        labels: The labels that the resource must have. If several resources match, the first by name is used.
    """

    kind: Literal["MeshOpenTelemetryBackend"]
    labels: Labels | None = None


class OpenTelemetry(Model):
    """An OpenTelemetry collector. Set exactly one of the fields.

    Attributes:
        endpoint: The collector's OTLP/gRPC address, as `host:port`. Deprecated: use `backendRef`.
    """

    endpoint: Url = default("")
    backend_ref: BackendResourceRef | None = None


class OtelCondition(Condition):
    """A condition that reports whether the policy's references to MeshOpenTelemetryBackends resolve.

    Attributes:
        type: The name of the condition, `BackendRefsResolved`.
        status: Whether all references resolve.
        reason: A machine-readable word that explains the status, such as `UnresolvedBackendRefs`.
        message: A human-readable explanation of the status.
    """


class PolicyStatus(Model):
    """The status of a policy."""

    conditions: tuple[OtelCondition, ...] | None = None
