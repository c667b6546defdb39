"""MeshRateLimit: limits the rate of inbound requests and connections."""

from collections.abc import Iterator, Sequence

import msgspec

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Count, Duration, Model, PolicyKind
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import BYTES, REQUESTS, Match, TargetRef
from mesh.kinds.traffic.meshhealthcheck import HeadersToAdd
from mesh.limits import RATE_INTERVAL_MIN_NS
from mesh.reader import Reader
from mesh.resource import Resource


class Rate(Model):
    """A rate that each proxy enforces on its own, with a token bucket.

    Attributes:
        num: The number of requests or connections that the proxy accepts in each interval.
        interval: The length of the interval, which must be more than 50ms.
    """

    num: Count
    interval: Duration


class OnRateLimit(Model):
    """The response to requests that exceed the limit.

    Attributes:
        status: The HTTP status of the response, which should be 400 or higher. By default, 429.
        headers: The headers to add to the response.
    """

    status: Count | None = None
    headers: HeadersToAdd | None = None


class Http(Model):
    """The limit for HTTP and gRPC requests.

    Attributes:
        disabled: Whether to turn the limit off, for example to override a less specific policy.
        request_rate: The maximum rate of requests.
    """

    disabled: bool | None = None
    request_rate: Rate | None = None
    on_rate_limit: OnRateLimit | None = None


class Tcp(Model):
    """The limit for new TCP connections.

    Attributes:
        disabled: Whether to turn the limit off, for example to override a less specific policy.
        connection_rate: The maximum rate of new connections.
    """

    disabled: bool | None = None
    connection_rate: Rate | None = None


class Local(Model):
    """The limits that each proxy enforces on its own. At least one of `http` and `tcp` must be set."""

    http: Http | None = None
    tcp: Tcp | None = None


class PolicyConfig(Model):
    """The rate limits to enforce."""

    local: Local | None = None


class To(Model):
    """The limits for traffic that passes through a builtin gateway.

    Attributes:
        target_ref: Must be `kind: Mesh`, which stands for all traffic through the gateway.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class From(Model):
    """The limits for inbound traffic, in the deprecated form that `rules` replaces.

    Attributes:
        target_ref: Must be `kind: Mesh`, which stands for all clients.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class Rule(Model):
    """The limits for inbound traffic. A rule that matches on `spiffeID` cannot have a `tcp` limit.

    Attributes:
        matches: The clients that the rule applies to; one of the entries must match. By default, all clients.
    """

    matches: tuple[Match, ...] | None = None
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class MeshRateLimit(Model):
    """The rate limits that each selected proxy enforces on its own.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    from_: tuple[From, ...] = msgspec.field(default=(), name="from")
    to: tuple[To, ...] = ()
    rules: tuple[Rule, ...] = ()


_GATEWAY_RULES = (
    "must not be defined if spec.targetRef includes gateways, as the whole mesh does; "
    "select sidecars with kind: Dataplane, or use spec.to for gateways"
)


def validate(resource: Resource[MeshRateLimit], reader: Reader) -> Errors:
    spec = resource.spec
    ref = spec.target_ref
    supported = policy_checks.top_kinds(resource, "MeshHTTPRoute")
    yield from policy_checks.top_ref(spec, supported)
    yield from policy_checks.lists(spec, required=False)
    gateways = policy_checks.includes_gateways(ref)
    if spec.to and not gateways:
        yield FieldError("spec.to", policy_checks.TO_NEEDS_GATEWAY)
    if spec.from_ and gateways:
        yield FieldError("spec.from", policy_checks.FROM_AT_GATEWAY)
    if spec.rules and gateways:
        yield FieldError("spec.rules", _GATEWAY_RULES)
    yield from policy_checks.targeted(spec.from_, "from", ("Mesh",), _config)
    yield from policy_checks.targeted(spec.to, "to", ("Mesh",), _config)
    for index, rule in enumerate(spec.rules):
        path = f"spec.rules[{index}]"
        yield from policy_checks.matches(rule.matches, path)
        yield from _config(rule.default, f"{path}.default")
        if (
            policy_checks.by_identity(rule.matches)
            and rule.default.local
            and rule.default.local.tcp is not None
        ):
            yield FieldError(f"{path}.default.local.tcp", policy_checks.NOT_BY_IDENTITY)


def _config(config: PolicyConfig, path: str) -> Errors:
    at = f"{path}.local"
    if config.local is None:
        yield FieldError(at, policy_checks.DEFINED)
        return
    http, tcp = config.local.http, config.local.tcp
    if http is None and tcp is None:
        yield FieldError(at, "must have at least one defined: tcp, http")
    if tcp is not None:
        if tcp.disabled is None and tcp.connection_rate is None:
            yield FieldError(f"{at}.tcp", "must have at least one defined: disabled, connectionRate")
        yield from _rate(tcp.connection_rate, f"{at}.tcp.connectionRate")
    if http is not None:
        if http.disabled is None and http.request_rate is None and http.on_rate_limit is None:
            text = "must have at least one defined: disabled, requestRate, onRateLimit"
            yield FieldError(f"{at}.http", text)
        yield from _rate(http.request_rate, f"{at}.http.requestRate")
        if http.on_rate_limit is not None:
            yield from policy_checks.greater_than_zero(
                http.on_rate_limit.status, f"{at}.http.onRateLimit.status"
            )


def response_header_errors(headers: HeadersToAdd | None, path: str) -> Errors:
    """Yield an error for each `host` header in a response, for which Envoy would reject the rate limit filter."""
    if headers is None:
        return
    for field, entries in (("set", headers.set), ("add", headers.add)):
        for index, header in enumerate(entries or ()):
            if header.name == "host":
                yield FieldError(
                    f"{path}.{field}[{index}].name", "a response cannot have the header host; remove it"
                )


def _rate(rate: Rate | None, path: str) -> Errors:
    if rate is None:
        return
    yield from policy_checks.greater_than_zero(rate.num, f"{path}.num")
    if (policy_checks.duration_ns(rate.interval) or 0) <= RATE_INTERVAL_MIN_NS:
        yield FieldError(f"{path}.interval", "must be greater than: 50ms")


def _warn(resource: Resource[MeshRateLimit]) -> Iterator[str]:
    yield from policy_checks.warnings(resource, to_of_gateways=True)
    spec = resource.spec
    lists: dict[str, Sequence[From | Rule | To]] = {"from": spec.from_, "rules": spec.rules, "to": spec.to}
    for name, entries in lists.items():
        for number, entry in enumerate(entries):
            http = entry.default.local.http if entry.default.local is not None else None
            response = http.on_rate_limit if http is not None else None
            if response is not None and response.status is not None and response.status < 400:
                path = f"spec.{name}[{number}].default.local.http.onRateLimit.status"
                yield f"'{path}' must be 400 or higher. Please update your configuration."
            # Kuma accepts a `host` header, so it only causes a warning here.
            path = f"spec.{name}[{number}].default.local.http.onRateLimit.headers"
            for error in response_header_errors(response.headers if response else None, path):
                yield f"'{error.field}' is left out: {error.reason}"


KIND = PolicyKind(
    name="MeshRateLimit",
    path="meshratelimits",
    spec_type=MeshRateLimit,
    config_type=PolicyConfig,
    short="mrl",
    in_kumactl=True,
    from_is_rules=True,
    order=900,
    to_of_gateways=True,
    by_caller=True,
    protocols={"default.local.http": REQUESTS, "default.local.tcp": REQUESTS | BYTES},
    validate=validate,
    warn=_warn,
    description="Limits the rate of inbound requests and connections.",
    protects=False,
    example="""
        # Each instance of backend accepts 100 requests per second.
        name: backend-limit
        spec:
          targetRef: {kind: Dataplane, labels: {app: backend}}
          rules:
          - default:
              local:
                http: {requestRate: {num: 100, interval: 1s}}
    """,
)
