"""The inspection of single proxies and pods."""

from __future__ import annotations

from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, field

from raftmesh.api.endpoint import NO_BODY, Endpoint, Model
from raftmesh.api.history import Event

# Zones send tapped requests to Global, which passes them on to a terminal. So their fields are bounded and printable.
TEXT_CHARS_MAX = 256
STATUS_MAX = 599
Text = Annotated[str, Meta(max_length=TEXT_CHARS_MAX, pattern=r"\A[ -~]*\Z")]
HttpStatus = Annotated[int, Meta(ge=0, le=STATUS_MAX)]


class PodSidecar(Model, frozen=True):
    """Whether a pod has a sidecar.

    Attributes:
        state: "missing" if the pod or its namespace asks for a sidecar, but it has none.
        reason: The reason of the pod's Kubernetes Event.
    """

    namespace: str
    name: str
    mesh: str
    state: Literal["injected", "missing", "excluded"]
    reason: str = ""
    message: str = ""


class PodSidecars(Model, frozen=True):
    """The first pods by namespace and name. `total` counts all."""

    total: int
    items: list[PodSidecar]


class ConfigSource(Model, frozen=True):
    """A policy or other resource that determines a proxy's configuration.

    Attributes:
        index: The log index of its last write.
        event: That write, if it is still in the history.
        inbounds: For a whole proxy, the inbounds that it selects.
        changes: For an Envoy resource, the paths that would differ without it.
        needed: For an Envoy resource, whether that would not exist without it.
        without: For one value, the value without it; None if that would not be set.
    """

    type: str
    mesh: str
    name: str
    index: int
    modification_time: str
    event: Event | None
    inbounds: tuple[str, ...] = ()
    rules: tuple[str, ...] = ()
    changes: tuple[str, ...] = ()
    needed: bool = False
    without: Any = UNSET


class UnappliedPolicy(Model, frozen=True):
    """A policy, or one of its rules, that does not apply to a proxy."""

    type: str
    mesh: str
    name: str
    reason: str
    rule: str = ""


class ValueOrigin(Model, frozen=True):
    """The commit that set a value. Unless it is `exact`, the value is older than the retained history."""

    index: int
    exact: bool
    events: tuple[Event, ...]


class Explanation(Model, frozen=True):
    """The causes of a proxy's configuration at a log index.

    The fields from `type` on are set only if the request names an Envoy resource.

    Attributes:
        resources: The names of the proxy's Envoy resources by type URL, unless the request names one.
        path: A JSON pointer into the resource; "" for all of it.
        complete: Whether `sources` has all causes.
    """

    mesh: str
    name: str
    index: int
    sources: tuple[ConfigSource, ...] = field(name="from")
    passed_over: tuple[UnappliedPolicy, ...] = ()
    resources: dict[str, list[str]] = {}
    type: str = ""
    resource: str = ""
    path: str = ""
    present: bool = False
    value: Any = None
    since: ValueOrigin | None = None
    complete: bool = True
    derivations: tuple[str, ...] = ()


class TappedRequest(Model, frozen=True, kw_only=True):
    """The `request` event of a tap: one request that has ended, as one proxy saw it.

    Attributes:
        time: When it began, in RFC 3339.
        caller: A service, or the IP address of a client without a certificate.
        destination: A service and its port, or the address of passthrough traffic.
        address: The address of the other end.
        path: The path without its query.
        status: 0 without a response.
        reason: Why a proxy ended the request, if one did.
    """

    time: Text
    proxy: Text
    zone: Text = ""
    direction: Literal["inbound", "outbound"]
    caller: Text
    destination: Text
    address: Text
    method: Text
    path: Text
    status: HttpStatus
    grpc_status: Annotated[int, Meta(ge=0, le=16)] | None = None
    duration_ms: Annotated[float, Meta(ge=0, le=1e12)]
    reason: Text = ""


class TapStatus(Model, frozen=True):
    """The `status` event of a tap.

    Attributes:
        proxies: The number of the service's connected proxies.
        tapped: How many of them log requests.
        share: The smallest fraction of its requests that one of them logs.
        dropped: The total of requests that were left out to keep the rate.
    """

    proxies: int
    tapped: int
    share: float
    dropped: int
    warnings: list[str]


class LoadedDestination(Model, frozen=True):
    """A destination that a proxy has loaded on demand.

    Attributes:
        kind: "Service" for a destination that is known by tags.
        called: A time at which the workload called it. Later calls update it only occasionally.
    """

    kind: str
    name: str
    called: str


class ProxyLoading(Model, frozen=True):
    """How and why a proxy loads its destinations.

    Attributes:
        destinations: The workload's learned destinations that the proxy may reach; empty if it loads all.
    """

    loading: Literal["All", "OnDemand"]
    reason: str
    workload: str
    destinations: list[LoadedDestination]


GET_LOADING = Endpoint("GET /meshes/{mesh}/dataplanes/{name}/_loading", NO_BODY, ProxyLoading)
LIST_PODS_WITHOUT_SIDECAR = Endpoint("GET /pods-without-sidecar", NO_BODY, PodSidecars)
GET_POD_SIDECAR = Endpoint("GET /pods/{namespace}/{name}/sidecar", NO_BODY, PodSidecar)
EXPLAIN_PROXY = Endpoint("GET /meshes/{mesh}/dataplanes/{name}/_explain", NO_BODY, Explanation)
