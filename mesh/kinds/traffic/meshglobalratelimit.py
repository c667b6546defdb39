"""MeshGlobalRateLimit: one limit for the requests to all instances of a service (ADR 129)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Annotated, Literal
from urllib.parse import urlsplit

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Duration, Model, PolicyKind
from mesh.kinds.policy_checks import Errors
from mesh.kinds.policy_structs import REQUESTS, HeaderName, TargetRef
from mesh.kinds.traffic.meshratelimit import OnRateLimit, response_header_errors
from mesh.reader import Reader
from mesh.resource import Resource

UNITS = {10**9: "second", 60 * 10**9: "minute", 3600 * 10**9: "hour", 24 * 3600 * 10**9: "day"}
"""The intervals that a rate limit service knows, by their nanoseconds."""
RATE_KEY, COUNTER_KEY = "rate", "counter"
"""The keys of a descriptor: `Rate.name`, and the name of what is counted."""
TLS_SCHEMES = ("https", "grpcs")
_TIMEOUT_NS_MIN, _TIMEOUT_NS_MAX = 10**6, 60 * 10**9


class Rate(Model):
    """A number per interval. num: how many all instances allow together. interval: 1s, 1m, 1h or 24h."""

    num: Annotated[int, Meta(ge=1, le=2**31 - 1)]
    interval: Duration

    @property
    def interval_ns(self) -> int:
        return policy_checks.duration_ns(self.interval) or 0

    @property
    def name(self) -> str:
        """The rate in descriptors, such as "100-per-second"."""
        return f"{self.num}-per-{UNITS[self.interval_ns]}"


class ValueLimit(Model):
    """The limit for one value. value: of the header."""

    value: Annotated[str, Meta(min_length=1, max_length=256, pattern=r"^[ -~]*$")]
    request_rate: Rate


class OnRequest(Model):
    """Further limits for requests with certain values of a header. kind: what is compared. name: of the header."""

    kind: Literal["OnHeader"]
    name: HeaderName
    limits: Annotated[tuple[ValueLimit, ...], Meta(min_length=1, max_length=32)]


class Http(Model):
    """Limits of HTTP requests. disabled: no limit."""

    disabled: bool | None = None
    request_rate: Rate | None = None
    ratelimit_on_request: Annotated[tuple[OnRequest, ...], Meta(max_length=8)] | None = None
    on_rate_limit: OnRateLimit | None = None

    @property
    def rates(self) -> list[Rate]:
        """All its rates."""
        by_value = [limit.request_rate for each in self.ratelimit_on_request or () for limit in each.limits]
        return by_value if self.request_rate is None else [self.request_rate, *by_value]


class RateLimitService(Model):
    """A server of Envoy's rate limit protocol, which proxies ask for each request.

    url: `http://host:port`, or `https://` for TLS. Without one, the limit is divided among the healthy instances.
    timeout: of one call; by default 20ms. limitOnServiceFail: if true, respond with status 500 when the call fails.
    """

    url: Annotated[str, Meta(max_length=512)] | None = None
    timeout: Duration | None = None
    limit_on_service_fail: bool | None = None


class Backend(Model):
    """Where requests are counted."""

    rate_limit_service: RateLimitService | None = None


class PolicyConfig(Model):
    """A limit for all instances. mode: `Shadow` only counts the requests over the limit; by default `Limit`."""

    http: Http | None = None
    mode: Literal["Limit", "Shadow"] | None = None
    backend: Backend | None = None

    @property
    def service(self) -> RateLimitService:
        """The settings of the rate limit service, which may be empty."""
        return (self.backend and self.backend.rate_limit_service) or RateLimitService()


class To(Model):
    """Limits at a gateway."""

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class From(Model):
    """Limits of inbound traffic."""

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class Rule(Model):
    """Limits of inbound traffic."""

    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class MeshGlobalRateLimit(Model):
    """Rate limits that the selected instances of each service share."""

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


def service_advice(policy: Resource[MeshGlobalRateLimit], reader: Reader) -> Iterator[str]:
    """Yield a reminder if a rate limit service may have to learn the rates of a policy."""
    configs = (
        each for other in KIND.list(reader, policy.mesh) for each in policy_checks.defaults_of(other.spec)
    )
    if any(config.service.url for config in configs):
        yield (
            "the rate limit service only enforces the rates in its configuration; "
            f"update it with `raftmesh install rate-limits --mesh {policy.mesh}`"
        )


KIND = PolicyKind(
    name="MeshGlobalRateLimit",
    path="meshglobalratelimits",
    spec_type=MeshGlobalRateLimit,
    config_type=PolicyConfig,
    arg="meshglobalratelimit",
    singular="Mesh Global Rate Limit",
    plural="Mesh Global Rate Limits",
    short="mgrl",
    from_is_rules=True,
    order=1180,
    protects=False,
    to_of_gateways=True,
    protocols={"default.http": REQUESTS},
    validate=validate,
    warn=policy_checks.warnings,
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
