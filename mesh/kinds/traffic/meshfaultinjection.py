"""MeshFaultInjection: injects faults into requests, for testing clients."""

import re
from collections.abc import Iterator
from functools import partial
from typing import Annotated

import msgspec

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Duration, Int32, IntOrString, Model, PolicyKind
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import REQUESTS, HeaderMatch, Match, TargetRef
from mesh.reader import Reader
from mesh.resource import Resource


class Abort(Model):
    """A fault that answers requests with an HTTP status, instead of forwarding them.

    Attributes:
        http_status: The HTTP status of the response, up to 599. A status from 100 to 199 is accepted, but has no
            effect.
        percentage: The percentage of requests to abort, from 0 to 100, as an integer or a decimal string.
    """

    http_status: Int32
    percentage: IntOrString


class Delay(Model):
    """A fault that delays requests before they are forwarded.

    Attributes:
        value: The duration of the delay.
        percentage: The percentage of requests to delay, from 0 to 100, as an integer or a decimal string.
    """

    value: Duration
    percentage: IntOrString


class ResponseBandwidth(Model):
    """A fault that limits the bandwidth of responses.

    Attributes:
        limit: The maximum bandwidth, as an integer with the unit `kbps`, `Mbps` or `Gbps`, such as `50Mbps`.
        percentage: The percentage of responses to limit, from 0 to 100, as an integer or a decimal string.
    """

    limit: str
    percentage: IntOrString


class Fault(Model):
    """Faults to inject into HTTP requests."""

    abort: Abort | None = None
    delay: Delay | None = None
    response_bandwidth: ResponseBandwidth | None = None


class PolicyConfig(Model):
    """The faults to inject.

    Attributes:
        http: The faults for HTTP and gRPC requests. Each entry is applied independently of the others.
    """

    http: tuple[Fault, ...] | None = None


class To(Model):
    """The faults for requests that pass through a builtin gateway.

    Attributes:
        target_ref: Must be `kind: Mesh`, which stands for all traffic through the gateway.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class From(Model):
    """The faults for inbound requests, in the deprecated form that `rules` replaces.

    Attributes:
        target_ref: The clients that the entry applies to, selected by service or tags; `kind: Mesh` for all clients.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class RequestMatch(Match):
    """A condition on inbound requests. All fields that are set must match.

    Attributes:
        headers: Conditions on the request's headers, all of which must match. Kuma does not have this field.
    """

    headers: Annotated[tuple[HeaderMatch, ...], msgspec.Meta(max_length=16)] | None = None


class Rule(Model, kw_only=True):
    """The faults for inbound requests.

    Attributes:
        matches: The clients and requests that the rule applies to; one of the entries must match. By default, all.
    """

    matches: tuple[RequestMatch, ...] | None = None
    default: PolicyConfig


class MeshFaultInjection(Model):
    """The faults that the selected proxies inject into requests.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    from_: tuple[From, ...] = msgspec.field(default=(), name="from")
    to: tuple[To, ...] = ()
    rules: tuple[Rule, ...] = ()


_FROM = ("Mesh", "MeshSubset", "MeshService", "MeshServiceSubset")
_BANDWIDTH = re.compile(r"\d*\s?[kMG]bps")


def validate(resource: Resource[MeshFaultInjection], reader: Reader) -> Errors:
    spec = resource.spec
    ref = spec.target_ref
    yield from policy_checks.top_ref(spec, policy_checks.top_kinds(resource))
    yield from policy_checks.lists(spec, required=False, replaced=("from",))
    if spec.to and not policy_checks.includes_gateways(ref):
        yield FieldError("spec.to", policy_checks.TO_NEEDS_GATEWAY)
    if spec.from_ and policy_checks.includes_gateways(ref):
        yield FieldError("spec.from", policy_checks.FROM_AT_GATEWAY)
    yield from policy_checks.targeted(spec.from_, "from", _FROM, _config)
    yield from policy_checks.targeted(spec.to, "to", ("Mesh",), _config)
    for index, rule in enumerate(spec.rules):
        for position, match in enumerate(rule.matches or ()):
            yield from _match(match, f"spec.rules[{index}].matches[{position}]")
        yield from _config(rule.default, f"spec.rules[{index}].default")


def matches_headers(resource: Resource) -> bool:
    """Return whether a resource is a MeshFaultInjection with a condition on headers.

    Kuma would drop that condition, and inject the fault into other requests, too.
    """
    rules = resource.spec.rules if isinstance(resource.spec, MeshFaultInjection) else ()
    return any(match.headers for rule in rules for match in rule.matches or ())


def _match(match: RequestMatch, path: str) -> Errors:
    if match.spiffe_id is None and match.sni is None and not match.headers:
        yield FieldError(path, "must specify at least one of 'spiffeID' or 'sni'")
    yield from policy_checks.identity(match.spiffe_id, match.sni, path)
    for index, header in enumerate(match.headers or ()):
        if header.type in ("Present", "Absent") and header.value:
            yield FieldError(f"{path}.headers[{index}].value", policy_checks.NOT_DEFINED)
        elif header.type not in ("Present", "Absent") and not header.value:
            yield FieldError(f"{path}.headers[{index}].value", policy_checks.MUST_BE_SET)


def _pattern_warnings(resource: Resource[MeshFaultInjection]) -> Iterator[str]:
    for index, rule in enumerate(resource.spec.rules):
        for position, match in enumerate(rule.matches or ()):
            path = f"spec.rules[{index}].matches[{position}].headers"
            yield from policy_checks.unusable_conditions(match.headers, path)


def _config(config: PolicyConfig, path: str) -> Errors:
    for index, fault in enumerate(config.http or ()):
        if (abort := fault.abort) is not None:
            at = f"{path}.http.abort[{index}]"
            yield from policy_checks.in_range(abort.http_status, f"{at}.httpStatus", 100, 599)
            yield from policy_checks.percentage(abort.percentage, f"{at}.percentage")
        if (delay := fault.delay) is not None:
            at = f"{path}.http.delay[{index}]"
            yield from policy_checks.non_negative_duration(delay.value, f"{at}.value")
            yield from policy_checks.percentage(delay.percentage, f"{at}.percentage")
        if (bandwidth := fault.response_bandwidth) is not None:
            at = f"{path}.http.responseBandwidth[{index}]"
            if not _BANDWIDTH.fullmatch(bandwidth.limit):
                yield FieldError(f"{at}.limit", "must be in kbps/Mbps/Gbps units")
            yield from policy_checks.percentage(bandwidth.percentage, f"{at}.percentage")


KIND = PolicyKind(
    name="MeshFaultInjection",
    path="meshfaultinjections",
    spec_type=MeshFaultInjection,
    config_type=PolicyConfig,
    short="mfi",
    in_kumactl=True,
    order=800,
    to_of_gateways=True,
    by_caller=True,
    protocols={"default.http": REQUESTS},
    pattern_warnings=_pattern_warnings,
    validate=validate,
    warn=partial(
        policy_checks.warnings,
        to_of_gateways=True,
        old_from="'from' field is deprecated, use 'rules' with SPIFFE-based 'matches' instead",
    ),
    description="Injects faults into requests, for testing clients.",
    protects=False,
    example="""
        # Fail 5% of the requests to backend with status 503.
        name: backend-errors
        spec:
          targetRef: {kind: Dataplane, labels: {app: backend}}
          rules:
          - default:
              http:
              - abort: {httpStatus: 503, percentage: 5}
    """,
)
