"""The types shared by derivations, sessions and the server: encoded resources and deltas."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

_PREFIX = "type.googleapis.com/"
CLUSTER = _PREFIX + "envoy.config.cluster.v3.Cluster"
ENDPOINT = _PREFIX + "envoy.config.endpoint.v3.ClusterLoadAssignment"
LISTENER = _PREFIX + "envoy.config.listener.v3.Listener"
ROUTE = _PREFIX + "envoy.config.route.v3.RouteConfiguration"
FILTER = _PREFIX + "envoy.config.core.v3.TypedExtensionConfig"
SECRET = _PREFIX + "envoy.extensions.transport_sockets.tls.v3.Secret"
RUNTIME = _PREFIX + "envoy.service.runtime.v3.Runtime"

# The order in which a change is sent so that nothing refers to what the client lacks;
# removals go in reverse (make before break).
SEND_ORDER = (SECRET, CLUSTER, ENDPOINT, LISTENER, FILTER, ROUTE)

CHECKED = "#checked"
"""The name suffix of an assignment that includes unreachable endpoints. Only a health-checked cluster may use it.

It replaces the assignment without this suffix (xds/envoy/messages/load_assignment.py).
"""
VARIANT_MARK = "+"
"""The separator in the version of a variant, which is a resource that depends on which instances are running.

The part before it is the version of the plain resource: a cluster without health checks of unreachable endpoints, or a
listener with the undivided limit of a MeshGlobalRateLimit. After a restore, only that part is compared.
"""
ROUTING_MARK = "/"
"""The separator in the version of an assignment, before the hash of its routing (xds/model/inputs/routing.py).

A proxy presents only versions. By this part, a restored control plane tells replaced instances from a lost selector.
"""


class Encoded(NamedTuple):
    """One Envoy resource, encoded once and shared by every stream that subscribes to it.

    Attributes:
        version: A hash of the content, so all replicas agree on it.
        frame: One serialized `resources` entry of a DeltaDiscoveryResponse (tag, length and a `Resource{name, version,
            Any}`), ready to be concatenated into a response.
        body_start, body_end: The offsets of `body` in the frame.
        fallback: For an assignment with the suffix CHECKED, the one to send if the client cannot start the checks.
        split: For a listener with application traffic, the parts to send to a client with filter discovery.
        head: For a shared listener, one proxy's own fields. `body` begins with them; `frame` omits them.
        trust: For a CA secret, the clients that its CAs admit.
    """

    name: str
    version: str
    frame: bytes
    body_start: int
    body_end: int
    fallback: Encoded | None = None
    split: SplitListener | None = None
    head: bytes = b""
    trust: Trust | None = None

    @property
    def body(self) -> bytes:
        """A copy of the resource message itself (e.g. a Cluster), deterministically serialised."""
        return self.head + self.frame[self.body_start : self.body_end]


class OwnFields(NamedTuple):
    """The per-proxy fields of an otherwise shared listener: name and address, with and without the tags."""

    tagged: Encoded
    untagged: Encoded


class HttpDiscovery(Enum):
    """How much of an HTTP connection manager is split from its listener."""

    NONE = auto()
    FILTERS = auto()
    """Its HTTP filters and its routes."""
    MANAGER = auto()
    """The whole manager. All chains of such a listener drain together, so this does not suit independent chains."""


class SplitOptions(NamedTuple):
    """How a listener is split (xds/ecds/split.py).

    Attributes:
        only_tls_chains: Chains that do not terminate TLS stay whole.
        restricts_destinations: Removing a virtual host or closing a cluster takes access away.
        closed_clusters: The clusters that the listener names, and that the proxy must not reach.
        bundle_prefixes: The ID prefixes of the trust domains in an inbound's trust bundle, which enforces them itself.
        denies_early: TCP connections are authorized at the end of the TLS handshake (xds/ecds/early_denial.py).
        discovers_inspectors: The listener filters of a MeshPassthrough can come and go without a drain.
        omits_tags: The tags stay in the whole listener, for MeshProxyPatch. Envoy would drain it when they change.
        prefix: Begins the names of the parts, in place of the listener's name.
        connection_log: The file in which chains with mTLS list their open connections, so that the runner can close
            the denied ones (xds/ecds/reauthorization.py); "" if a denial drains the chain.
    """

    http: HttpDiscovery = HttpDiscovery.MANAGER
    only_tls_chains: bool = False
    restricts_destinations: bool = False
    closed_clusters: tuple[str, ...] = ()
    bundle_prefixes: tuple[str, ...] = ()
    denies_early: bool = False
    discovers_inspectors: bool = False
    omits_tags: bool = False
    prefix: str = ""
    connection_log: str = ""


class Access(NamedTuple):
    """The clients that a filter admits.

    Attributes:
        token: The compressed condition, or the digest of a large one.
        condition: JSON, see xds/ecds/conditions.py. It is empty if only the digest is known.
    """

    token: str
    condition: bytes


class Trust(NamedTuple):
    """The clients that the CAs of a secret admit (xds/ecds/trust.py).

    Attributes:
        revocable: Those of them whose connections are drained if the next version no longer admits them.
        by_domain: The same for each trust domain, if Envoy only accepts a CA for its own domain; otherwise empty.
    """

    admitted: Access
    revocable: Access
    by_domain: tuple[tuple[str, Access], ...] = ()


@dataclass(frozen=True, slots=True)
class SplitListener:
    """A listener's parts. They follow from the whole listener and the options, so only those are compared.

    Attributes:
        listener: The part that remains.
        route_suffixes: The encoded fields to be added to a route configuration, by its name.
        access: By the names of the filters and route configurations that decide on access.
        authorizers: For each chain, the names in `access` that drain it when they take access away.
        logged_chains: For the names in `access` whose filter chain has a connection log, the chain's name in that log.
        has_http: Whether an HTTP connection manager was split.
        plain: The whole listener of which this one is a variant (see VARIANT_MARK), if any.
        completed_routes: A cache: the version of a route configuration, and that configuration with its suffix.
    """

    options: SplitOptions
    listener: Encoded = field(compare=False)
    filters: Mapping[str, Encoded] = field(compare=False)
    routes: Mapping[str, Encoded] = field(compare=False)
    route_suffixes: Mapping[str, bytes] = field(compare=False)
    access: Mapping[str, Access] = field(compare=False)
    authorizers: tuple[tuple[str, ...], ...] = field(compare=False)
    logged_chains: Mapping[str, str] = field(compare=False)
    has_http: bool = field(compare=False)
    plain: Encoded | None = field(default=None, compare=False)
    completed_routes: dict[str, tuple[str, Encoded]] = field(default_factory=dict, compare=False)

    @property
    def route_names(self) -> set[str]:
        return {*self.routes, *self.route_suffixes}


class Delta(NamedTuple):
    """A change to one proxy's desired resources of one type."""

    type_url: str
    upserts: tuple[Encoded, ...]
    removed: tuple[str, ...]


# type URL -> resource name -> resource: everything one proxy should have.
type Snapshot = Mapping[str, Mapping[str, Encoded]]


GRPC_STATUSES = (
    "OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS",
    "PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE", "UNIMPLEMENTED",
    "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED",
)  # fmt: skip
"""gRPC's status codes, in the order of their numbers."""

STAT_SCOPE = "raftmesh"
"""The prefix of the statistics that count traffic (xds/envoy/messages/traffic_stats.py)."""
LATENCY_BOUNDS_MS = (
    0.5, 1, 2, 3, 5, 7.5, 10, 15, 20, 30, 50, 75, 100, 150, 200, 300, 500, 750, 1_000, 1_500, 2_000, 3_000, 5_000,
    10_000, 15_000, 30_000, 60_000,
)  # fmt: skip
"""The bucket bounds of the latency histograms. They cannot change: running proxies have them in their bootstrap."""
