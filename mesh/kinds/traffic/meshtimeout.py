"""MeshTimeout: timeouts of connections, requests and streams."""

from functools import partial

import msgspec

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Duration, Model, PolicyKind
from mesh.kinds.checks import Errors, set_fields
from mesh.kinds.policy_structs import REQUESTS, Match, TargetRef
from mesh.reader import Reader
from mesh.resource import Resource


class Http(Model):
    """The timeouts of HTTP requests and connections. `0s` disables a timeout.

    The defaults are for fields that none of the applicable MeshTimeouts sets. The mesh's default policies may set other
    values. In a mesh of Kuma 3.0, inbounds have no `requestTimeout`, and a `streamIdleTimeout` of 1h.

    Attributes:
        request_timeout: The time allowed from the end of a request to the end of its response, including all retries.
            By default, 15s.
        stream_idle_timeout: The time for which a request and its response may have no activity. By default, 30m, or 5s
            at the listeners of a builtin gateway.
        max_stream_duration: The maximum total duration of a request and its response. By default, there is no limit.
            Proxies do not apply it to the protocol `grpc`.
        max_connection_duration: The age at which a connection is drained and closed. It does not apply to the protocol
            `grpc`. By default, there is no limit, but a connection to another zone takes new requests for only 20 s.
        request_headers_timeout: The time in which all headers of a request must arrive. By default, there is no limit,
            or 500ms at the listeners of a builtin gateway.
    """

    request_timeout: Duration | None = None
    stream_idle_timeout: Duration | None = None
    max_stream_duration: Duration | None = None
    max_connection_duration: Duration | None = None
    request_headers_timeout: Duration | None = None


class PolicyConfig(Model):
    """The timeouts of connections and of HTTP requests.

    The defaults are for fields that none of the applicable MeshTimeouts sets. The mesh's default policies may set other
    values. In a mesh of Kuma 3.0, the defaults of inbounds are 10s and 2h.

    Attributes:
        connection_timeout: The time in which a connection must be established. By default, 5s.
        idle_timeout: The time after which a connection without traffic is closed; `0s` disables it. By default, 1h, or
            5m at the listeners of a builtin gateway. A proxy may close its own pooled HTTP connections earlier.
    """

    connection_timeout: Duration | None = None
    idle_timeout: Duration | None = None
    http: Http | None = None


class To(Model):
    """The timeouts for outbound traffic to a destination.

    Attributes:
        target_ref: The destination that the entry applies to, or `kind: Mesh` for all destinations.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class From(Model):
    """The timeouts for inbound traffic, in the deprecated form that `rules` replaces.

    Attributes:
        target_ref: Must be `kind: Mesh`, which stands for all clients.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class Rule(Model):
    """The timeouts for inbound traffic.

    A rule that matches on `spiffeID` can only set `http.requestTimeout` and `http.streamIdleTimeout`.

    Attributes:
        matches: The clients that the rule applies to; one of the entries must match. By default, all clients.
    """

    matches: tuple[Match, ...] | None = None
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class MeshTimeout(Model):
    """The timeouts of the selected proxies.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    to: tuple[To, ...] = ()
    from_: tuple[From, ...] = msgspec.field(default=(), name="from")
    rules: tuple[Rule, ...] = ()


_ROUTE_REASON = "can't be specified when top-level TargetRef is referencing MeshHTTPRoute"


def validate(resource: Resource[MeshTimeout], reader: Reader) -> Errors:
    spec = resource.spec
    top = policy_checks.top_kind(spec.target_ref)
    supported = policy_checks.top_kinds(resource, "MeshHTTPRoute")
    yield from policy_checks.top_ref(spec, supported)
    yield from policy_checks.lists(spec)
    if spec.from_ and top in ("MeshGateway", "MeshHTTPRoute"):
        yield FieldError("spec.from", policy_checks.NOT_DEFINED)
    check = partial(_config, on_route=top == "MeshHTTPRoute")
    yield from policy_checks.targeted(spec.from_, "from", ("Mesh",), _config)
    yield from policy_checks.targeted(spec.to, "to", policy_checks.call_targets(top), check)
    for index, rule in enumerate(spec.rules):
        path = f"spec.rules[{index}]"
        yield from policy_checks.matches(rule.matches, path)
        yield from check(rule.default, f"{path}.default")
        if policy_checks.by_identity(rule.matches):
            yield from _identity(rule.default, f"{path}.default")


def _config(config: PolicyConfig, path: str, *, on_route: bool = False) -> Errors:
    if on_route:
        for name in _connection_fields(config):
            yield FieldError(f"{path}.{name}", _ROUTE_REASON)
    if config.connection_timeout is None and config.idle_timeout is None and config.http is None:
        yield FieldError(path, "at least one timeout should be configured")
    yield from policy_checks.positive_duration(config.connection_timeout, f"{path}.connectionTimeout")
    yield from policy_checks.non_negative_duration(config.idle_timeout, f"{path}.idleTimeout")
    if config.http is not None:
        yield from _http(config.http, f"{path}.http")


def _connection_fields(config: PolicyConfig) -> list[str]:
    """Return the names of the set fields that apply to whole connections, and so cannot differ by route."""
    names = []
    if config.connection_timeout is not None:
        names.append("connectionTimeout")
    if config.idle_timeout is not None:
        names.append("idleTimeout")
    if config.http is not None and config.http.max_stream_duration is not None:
        names.append("http.maxStreamDuration")
    if config.http is not None and config.http.max_connection_duration is not None:
        names.append("http.maxConnectionDuration")
    return names


def _http(http: Http, path: str) -> Errors:
    if http == Http():
        yield FieldError(path, "at least one timeout in this section should be configured")
    for name, timeout in set_fields(http).items():
        yield from policy_checks.non_negative_duration(timeout, f"{path}.{name}")


def _identity(config: PolicyConfig, path: str) -> Errors:
    """Check that a rule that matches on the client's identity only sets timeouts that a route can have."""
    names = list(_connection_fields(config))
    if config.http is not None and config.http.request_headers_timeout is not None:
        names.append("http.requestHeadersTimeout")
    for name in names:
        yield FieldError(f"{path}.{name}", policy_checks.NOT_BY_IDENTITY)


KIND = PolicyKind(
    name="MeshTimeout",
    path="meshtimeouts",
    spec_type=MeshTimeout,
    initial_names=("mesh-timeout-all", "mesh-timeout-to-all", "mesh-gateways-timeout-all"),
    config_type=PolicyConfig,
    short="mt",
    in_kumactl=True,
    from_is_rules=True,
    order=1000,
    by_caller=True,
    routes_inherit=True,
    protocols={"default.http": REQUESTS},
    validate=validate,
    warn=policy_checks.warnings,
    description="Timeouts of connections, requests and streams.",
    grpc_settings=("to.default.http.requestTimeout", "to.default.http.maxStreamDuration"),
    protects=False,
    example="""
        # Requests from web to backend time out after 5 seconds.
        name: backend-timeout
        spec:
          targetRef: {kind: Dataplane, labels: {app: web}}
          to:
          - targetRef: {kind: MeshService, name: backend}
            default:
              connectionTimeout: 2s
              http: {requestTimeout: 5s}
    """,
)
