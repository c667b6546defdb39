"""MeshGlobalRateLimit: one limit for the requests to all instances of a service.

Without a rate limit service, the instances get equal shares. Shares in proportion to the reported load lag seconds
behind it, and reject requests below the limit meanwhile. Envoy's quota protocol (RLQS) is unfinished, and ignores a dry
run. Envoy's own division needs the local cluster in the bootstrap, and knows one service for each proxy. The rate limit
service is configured by a file, because xDS for it would be another API with its own authentication.
"""

from collections.abc import Sequence
from functools import partial
from typing import Annotated, Literal
from urllib.parse import urlsplit

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Credential, Duration, Model, PolicyKind, Url
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import REQUESTS, HeaderName, TargetRef
from mesh.kinds.traffic.meshratelimit import OnRateLimit, response_header_errors
from mesh.reader import Reader
from mesh.resource import Resource

UNITS = {10**9: "second", 60 * 10**9: "minute", 3600 * 10**9: "hour", 24 * 3600 * 10**9: "day"}
"""The time units that a rate limit service supports, by their length in nanoseconds."""
RATE_KEY, COUNTER_KEY = "rate", "counter"
"""The keys of the entries in a rate limit descriptor: for `Rate.name`, and for the name of the counter."""
TLS_SCHEMES = ("https", "grpcs")
_TIMEOUT_NS_MIN, _TIMEOUT_NS_MAX = 10**6, 60 * 10**9


class Rate(Model):
    """A request rate that all instances share.

    Attributes:
        num: The number of requests that all instances together accept in each interval.
        interval: The length of the interval: `1s`, `1m`, `1h` or `24h`.
    """

    num: Annotated[int, Meta(ge=1, le=2**31 - 1)]
    interval: Duration

    @property
    def interval_ns(self) -> int:
        return policy_checks.duration_ns(self.interval) or 0

    @property
    def name(self) -> str:
        """The rate's name in rate limit descriptors, such as "100-per-second"."""
        return f"{self.num}-per-{UNITS[self.interval_ns]}"


class ValueLimit(Model):
    """The limit for the requests that have one value of the header.

    Attributes:
        value: The header value that the limit applies to.
    """

    value: Annotated[Credential, Meta(min_length=1, max_length=256, pattern=r"^[ -~]*$")]
    request_rate: Rate


class OnRequest(Model):
    """Additional limits for requests that have specific values of a header.

    Attributes:
        kind: The part of the request to match. Only headers are supported.
        name: The header's name, in lower case.
    """

    kind: Literal["OnHeader"]
    name: HeaderName
    limits: Annotated[tuple[ValueLimit, ...], Meta(min_length=1, max_length=32)]


class Http(Model):
    """The limits for HTTP and gRPC requests.

    Attributes:
        disabled: Whether to turn the limits off, for example to override a less specific policy.
        request_rate: The limit for all requests together.
    """

    disabled: bool | None = None
    request_rate: Rate | None = None
    ratelimit_on_request: Annotated[tuple[OnRequest, ...], Meta(max_length=8)] | None = None
    on_rate_limit: OnRateLimit | None = None

    @property
    def rates(self) -> list[Rate]:
        """The rate for all requests, if there is one, followed by the rates for header values."""
        by_value = [
            limit.request_rate for header in self.ratelimit_on_request or () for limit in header.limits
        ]
        return by_value if self.request_rate is None else [self.request_rate, *by_value]


class RateLimitService(Model):
    """A server that implements Envoy's rate limit protocol, and that proxies call for each request.

    Attributes:
        url: The server's URL: `http://host:port`, or `https://host:port` for TLS. Without it, no server is called, and
            the limit is divided among the healthy instances.
        timeout: The timeout of one call to the server, from 1ms to 1m. By default, 20ms.
        limit_on_service_fail: Whether a request is rejected with status 500 if the call fails. By default, it is
            allowed.
    """

    url: Annotated[Url, Meta(max_length=512)] | None = None
    timeout: Duration | None = None
    limit_on_service_fail: bool | None = None


class Backend(Model):
    """The service that counts the requests of all instances."""

    rate_limit_service: RateLimitService | None = None


class PolicyConfig(Model):
    """A rate limit that all instances share.

    Attributes:
        mode: Whether requests over the limit are rejected (`Limit`, the default) or only counted (`Shadow`).
    """

    http: Http | None = None
    mode: Literal["Limit", "Shadow"] | None = None
    backend: Backend | None = None

    @property
    def service(self) -> RateLimitService:
        """The settings of the rate limit service; an empty struct if there are none."""
        return (self.backend and self.backend.rate_limit_service) or RateLimitService()


class To(Model):
    """The shared limit for requests that pass through a builtin gateway.

    Attributes:
        target_ref: Must be `kind: Mesh`, which stands for all traffic through the gateway.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class From(Model):
    """The shared limit for inbound requests, in the deprecated form that `rules` replaces.

    Attributes:
        target_ref: Must be `kind: Mesh`, which stands for all clients.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class Rule(Model):
    """The shared limit for inbound requests."""

    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class MeshGlobalRateLimit(Model):
    """Rate limits that the selected instances of each service share.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    from_: tuple[From, ...] = msgspec.field(default=(), name="from")
    to: tuple[To, ...] = ()
    rules: tuple[Rule, ...] = ()


def validate(resource: Resource[MeshGlobalRateLimit], reader: Reader) -> Errors:
    spec = resource.spec
    yield from policy_checks.top_ref(spec, policy_checks.top_kinds(resource))
    yield from policy_checks.lists(spec, replaced=("from",))
    yield from policy_checks.sides(spec.target_ref, to=spec.to, rules=spec.rules, from_=spec.from_)
    lists: dict[str, Sequence[From | To | Rule]] = {"from": spec.from_, "to": spec.to, "rules": spec.rules}
    for name, entries in lists.items():
        for index, entry in enumerate(entries):
            yield from _config(entry.default, f"spec.{name}[{index}].default")


def _config(config: PolicyConfig, path: str) -> Errors:
    if config == PolicyConfig():
        yield FieldError(path, "must have at least one defined: http, mode, backend")
    service, at = config.service, f"{path}.backend.rateLimitService"
    if service.url is not None and not _is_service_url(service.url):
        yield FieldError(f"{at}.url", "must be http://host:port, or https://host:port for TLS")
    timeout_ns = policy_checks.duration_ns(service.timeout)
    if timeout_ns is not None and not _TIMEOUT_NS_MIN <= timeout_ns <= _TIMEOUT_NS_MAX:
        yield FieldError(f"{at}.timeout", "must be between 1ms and 1m")
    if (http := config.http) is None:
        return
    yield from _rate(http.request_rate, f"{path}.http.requestRate")
    seen: set[tuple[str, str]] = set()
    for index, header in enumerate(http.ratelimit_on_request or ()):
        for number, limit in enumerate(header.limits):
            at = f"{path}.http.ratelimitOnRequest[{index}].limits[{number}]"
            yield from _rate(limit.request_rate, f"{at}.requestRate")
            if (header.name, limit.value) in seen:
                yield FieldError(f"{at}.value", "is repeated; give each value of a header one limit")
            seen.add((header.name, limit.value))
    if http.on_rate_limit is not None:
        yield from policy_checks.in_range(
            http.on_rate_limit.status, f"{path}.http.onRateLimit.status", 400, 511
        )
        yield from response_header_errors(http.on_rate_limit.headers, f"{path}.http.onRateLimit.headers")


def _rate(rate: Rate | None, path: str) -> Errors:
    if rate is not None and rate.interval_ns not in UNITS:
        yield FieldError(f"{path}.interval", "must be one of 1s, 1m, 1h, 24h")


def _is_service_url(url: str) -> bool:
    if not policy_checks.is_url(url):
        return False
    parts = urlsplit(url)
    has_more = "@" in parts.netloc or parts.path.strip("/") or parts.query or parts.fragment
    return parts.scheme in ("http", "grpc", *TLS_SCHEMES) and bool(parts.port) and not has_more


def uses_service(reader: Reader, mesh: str) -> bool:
    """Return whether any policy of a mesh names a rate limit service."""
    configs = (
        config for policy in KIND.list(reader, mesh) for config in policy_checks.defaults_of(policy.spec)
    )
    return any(config.service.url for config in configs)


KIND = PolicyKind(
    name="MeshGlobalRateLimit",
    path="meshglobalratelimits",
    spec_type=MeshGlobalRateLimit,
    config_type=PolicyConfig,
    short="mgrl",
    from_is_rules=True,
    order=1180,
    protects=False,
    to_of_gateways=True,
    protocols={"default.http": REQUESTS},
    validate=validate,
    warn=partial(policy_checks.warnings, to_of_gateways=True),
    description="Limits the rate of requests to all instances of a service together.",
    example="""
        # All instances of backend together accept 100 requests per second.
        name: backend-total
        spec:
          targetRef: {kind: Dataplane, labels: {app: backend}}
          rules:
          - default:
              http: {requestRate: {num: 100, interval: 1s}}
    """,
)
