"""MeshRateLimit: limits the rate of inbound requests and connections."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Count, Duration, Model, PolicyKind
from mesh.kinds.policy_checks import Errors
from mesh.kinds.policy_limits import RATE_INTERVAL_MIN_NS
from mesh.kinds.policy_structs import BYTES, REQUESTS, Match, TargetRef
from mesh.kinds.traffic.meshhealthcheck import HeadersToAdd
from mesh.reader import Reader
from mesh.resource import Resource


class Rate(Model):
    """A number per interval. num: how many each proxy allows. interval: in which time."""

    num: Count
    interval: Duration


class OnRateLimit(Model):
    """The response to requests over the limit. status: instead of 429."""

    status: Count | None = None
    headers: HeadersToAdd | None = None


class Http(Model):
    """Limit of HTTP requests. disabled: no limit."""

    disabled: bool | None = None
    request_rate: Rate | None = None
    on_rate_limit: OnRateLimit | None = None


class Tcp(Model):
    """Limit of connections. disabled: no limit."""

    disabled: bool | None = None
    connection_rate: Rate | None = None


class Local(Model):
    """Limits that each proxy applies on its own."""

    http: Http | None = None
    tcp: Tcp | None = None


class PolicyConfig(Model):
    """Rate limits."""

    local: Local | None = None


class To(Model):
    """Limits at a gateway."""

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class From(Model):
    """Limits of inbound traffic."""

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class Rule(Model):
    """Limits of inbound traffic from some clients or from all."""

    matches: tuple[Match, ...] | None = None
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class MeshRateLimit(Model):
    """Rate limits of the selected proxies."""

    target_ref: TargetRef | None = None
    from_: tuple[From, ...] = msgspec.field(default=(), name="from")
    to: tuple[To, ...] = ()
    rules: tuple[Rule, ...] = ()


_GATEWAY_FROM = (
    "must not be defined when the scope includes a Gateway, select only proxyType Sidecar or select only "
    "gateways and use spec.to"
)


def validate(resource: Resource[MeshRateLimit], reader: Reader) -> Errors:
    spec = resource.spec
    ref = spec.target_ref
    supported = policy_checks.top_kinds(resource, "MeshHTTPRoute")
    yield from policy_checks.top_ref(spec, supported)
    yield from policy_checks.lists(spec, required=False)
    gateways = policy_checks.includes_gateways(ref)
    if spec.to and not gateways:
        yield FieldError("spec.to", policy_checks.NOT_DEFINED)
    if spec.from_ and gateways:
        yield FieldError("spec.from", _GATEWAY_FROM)
    if spec.rules and gateways:
        yield FieldError("spec.rules", policy_checks.NOT_DEFINED)
    for index, inlet in enumerate(spec.from_):
        yield from policy_checks.target_ref(inlet.target_ref, f"spec.from[{index}].targetRef", ("Mesh",))
        yield from _config(inlet.default, f"spec.from[{index}].default")
    for index, outlet in enumerate(spec.to):
        yield from policy_checks.target_ref(outlet.target_ref, f"spec.to[{index}].targetRef", ("Mesh",))
        yield from _config(outlet.default, f"spec.to[{index}].default")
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
    """Report the header for which Envoy rejects a rate limit filter."""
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
    yield from policy_checks.warnings(resource)
    spec = resource.spec
    lists: dict[str, Sequence[From | Rule | To]] = {"from": spec.from_, "rules": spec.rules, "to": spec.to}
    for name, entries in lists.items():
        for number, entry in enumerate(entries):
            http = entry.default.local.http if entry.default.local is not None else None
            response = http.on_rate_limit if http is not None else None
            if response is not None and response.status is not None and response.status < 400:
                path = f"spec.{name}[{number}].default.local.http.requestRate.status"
                yield f"'{path}' must be 400 or higher. Please update your configuration."
            # Kuma admits this header, so it is no error here.
            path = f"spec.{name}[{number}].default.local.http.onRateLimit.headers"
            for error in response_header_errors(response.headers if response else None, path):
                yield f"'{error.field}' is left out: {error.reason}"


KIND = PolicyKind(
    name="MeshRateLimit",
    path="meshratelimits",
    spec_type=MeshRateLimit,
    config_type=PolicyConfig,
    arg="meshratelimit",
    singular="Mesh Rate Limit",
    plural="Mesh Rate Limits",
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
