"""MeshRetry: configures the retries of failed requests and connection attempts."""

from collections.abc import Iterator, Sequence
from http import HTTPStatus
from typing import Literal

import msgspec

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Count, Duration, Int32, Model, PolicyKind, Tags, default
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import BYTES, PLAIN_HTTP, HeaderMatch, HeaderName, TargetRef
from mesh.reader import Reader
from mesh.resource import Resource

GrpcStatus = Literal["Canceled", "DeadlineExceeded", "Internal", "ResourceExhausted", "Unavailable"]
"""The gRPC statuses on which a call can be retried."""


class BackOff(Model):
    """The exponential back-off between attempts. Each delay is random, below a bound that grows with each retry.

    Attributes:
        base_interval: The bound for the delay before the first retry. By default, 25ms.
        max_interval: The longest delay between two attempts. By default, ten times `baseInterval`.
    """

    base_interval: Duration | None = None
    max_interval: Duration | None = None


class ResetHeader(Model):
    """A response header that says when the client may retry, such as `retry-after`.

    Attributes:
        name: The header's name, in lower case.
        format: Whether the value is a delay in `Seconds` or a `UnixTimestamp`.
    """

    name: HeaderName
    format: Literal["Seconds", "UnixTimestamp"]


class RateLimitedBackOff(Model):
    """The back-off that replaces `backOff` if a response header says when the client may retry.

    Attributes:
        reset_headers: The headers to look for, in order. At least one is required.
        max_interval: The longest delay that a header may ask for. By default, 5m.
    """

    reset_headers: tuple[ResetHeader, ...] | None = None
    max_interval: Duration | None = None


class HostSelection(Model):
    """A rule for the endpoints that a retry avoids.

    Attributes:
        predicate: Whether to avoid the endpoints that were already tried (`OmitPreviousHosts`), those with `tags`
            (`OmitHostsWithTags`), or the priority levels that were already tried (`OmitPreviousPriorities`).
        tags: The tags of the endpoints to avoid, for `OmitHostsWithTags`.
        update_frequency: The number of attempts before the tried priority levels are excluded, for
            `OmitPreviousPriorities`.
    """

    predicate: Literal["OmitPreviousHosts", "OmitHostsWithTags", "OmitPreviousPriorities"]
    tags: Tags | None = None
    update_frequency: Int32 = default(2)


class Tcp(Model):
    """The retries of failed connection attempts to TCP destinations.

    Attributes:
        max_connect_attempt: The maximum number of connection attempts, including the first. By default, 1.
    """

    max_connect_attempt: Count | None = None


class Http(Model):
    """The retries of HTTP requests.

    Attributes:
        num_retries: The maximum number of retries after the first attempt; 0 disables retries. By default, 1.
        per_try_timeout: The timeout of each attempt. By default, only the request timeout applies.
        retry_on: The failures to retry: the conditions `5xx`, `GatewayError`, `Reset`, `Retriable4xx`,
            `ConnectFailure`, `EnvoyRatelimited`, `RefusedStream` and `Http3PostConnectFailure`, and statuses such as
            `"503"`. If no condition is listed, `ConnectFailure` and `RefusedStream` apply, under which no server has
            got the request; without a status either, so does `GatewayError`. Entries such as `HttpMethodGet` limit
            retries to these methods.
        retriable_response_headers: Conditions on response headers. A response that matches any of them is retried.
        retriable_request_headers: Conditions on request headers. Only a request that matches one of them, or one of the
            methods in `retryOn`, is retried.
        host_selection_max_attempts: How many times another endpoint is chosen if `hostSelection` rejects one, before
            the last choice is used anyway. By default, 1.
    """

    num_retries: Count | None = None
    per_try_timeout: Duration | None = None
    back_off: BackOff | None = None
    rate_limited_back_off: RateLimitedBackOff | None = None
    retry_on: tuple[str, ...] | None = None
    retriable_response_headers: tuple[HeaderMatch, ...] | None = None
    retriable_request_headers: tuple[HeaderMatch, ...] | None = None
    host_selection: tuple[HostSelection, ...] | None = None
    host_selection_max_attempts: int | None = None


class Grpc(Model):
    """The retries of gRPC calls.

    Attributes:
        num_retries: The maximum number of retries after the first attempt; 0 disables retries. By default, 1.
        per_try_timeout: The timeout of each attempt. By default, only the request timeout applies.
        retry_on: The gRPC statuses to retry. By default, `Canceled`, `ResourceExhausted` and `Unavailable`, as well as
            connection failures, resets, refused streams and gateway errors.
    """

    num_retries: Count | None = None
    per_try_timeout: Duration | None = None
    back_off: BackOff | None = None
    rate_limited_back_off: RateLimitedBackOff | None = None
    retry_on: tuple[GrpcStatus, ...] | None = None


class PolicyConfig(Model):
    """The retry settings for each protocol. At least one must be set."""

    tcp: Tcp | None = None
    http: Http | None = None
    grpc: Grpc | None = None


class To(Model):
    """The retries of outbound traffic to a destination.

    Attributes:
        target_ref: The destination that the entry applies to, or `kind: Mesh` for all destinations.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class MeshRetry(Model):
    """The retries of the traffic that the selected proxies send.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    to: tuple[To, ...] = ()


HTTP_RETRY_ON = frozenset(
    {
        "5xx",
        "GatewayError",
        "Reset",
        "Retriable4xx",
        "ConnectFailure",
        "EnvoyRatelimited",
        "RefusedStream",
        "Http3PostConnectFailure",
        "HttpMethodConnect",
        "HttpMethodDelete",
        "HttpMethodGet",
        "HttpMethodHead",
        "HttpMethodOptions",
        "HttpMethodPatch",
        "HttpMethodPost",
        "HttpMethodPut",
        "HttpMethodTrace",
        *(str(status.value) for status in HTTPStatus),
    }
)
"""The allowed values of `http.retryOn`: Envoy's conditions, request methods, and the standard HTTP statuses."""


def validate(resource: Resource[MeshRetry], reader: Reader) -> Errors:
    spec = resource.spec
    top = policy_checks.top_kind(spec.target_ref)
    yield from policy_checks.top_ref(spec, policy_checks.top_kinds(resource, "MeshHTTPRoute"))
    kinds = policy_checks.call_targets(top)
    for index, outlet in enumerate(spec.to):
        yield from policy_checks.target_ref(outlet.target_ref, f"spec.to[{index}].targetRef", kinds)
        yield from _config(outlet.default, f"spec.to[{index}].default.conf")


def _config(config: PolicyConfig, path: str) -> Errors:
    if config.tcp is None and config.http is None and config.grpc is None:
        yield FieldError(path, "at least one of the 'tcp', 'http', 'grpc' must be specified")
    if config.tcp is not None:
        if config.tcp == Tcp():
            yield FieldError(f"{path}.tcp", policy_checks.NOT_EMPTY)
        yield from policy_checks.greater_than_zero(
            config.tcp.max_connect_attempt, f"{path}.tcp.maxConnectAttempt"
        )
    if config.http is not None:
        yield from _http(config.http, f"{path}.http")
    if config.grpc is not None:
        yield from _request(config.grpc, f"{path}.grpc")


def _request(config: Http | Grpc, path: str) -> Errors:
    """Check the settings that HTTP and gRPC retries share."""
    if config in (Http(), Grpc()):
        yield FieldError(path, policy_checks.NOT_EMPTY)
    yield from policy_checks.non_negative_duration(config.per_try_timeout, f"{path}.perTryTimeout")
    if config.back_off is not None:
        if config.back_off == BackOff():
            yield FieldError(f"{path}.backOff", policy_checks.NOT_EMPTY)
        yield from policy_checks.positive_duration(
            config.back_off.base_interval, f"{path}.backOff.baseInterval"
        )
        yield from policy_checks.positive_duration(
            config.back_off.max_interval, f"{path}.backOff.maxInterval"
        )
    if (limited := config.rate_limited_back_off) is not None:
        at = f"{path}.rateLimitedBackOff"
        if not limited.reset_headers:
            yield FieldError(f"{at}.resetHeaders", policy_checks.DEFINED)
        yield from policy_checks.positive_duration(limited.max_interval, f"{at}.maxInterval")


def _http(http: Http, path: str) -> Errors:
    yield from _request(http, path)
    for index, item in enumerate(http.retry_on or ()):
        if item not in HTTP_RETRY_ON:
            yield FieldError(f"{path}.retryOn[{index}]", f"unknown item '{item}'")
    yield from _hosts(http.host_selection or (), f"{path}.hostSelection")


def _hosts(selections: Sequence[HostSelection], path: str) -> Errors:
    priorities = 0
    for index, selection in enumerate(selections):
        at = f"{path}[{index}]"
        if selection.predicate == "OmitHostsWithTags" and not selection.tags:
            yield FieldError(f"{at}.tags", policy_checks.DEFINED)
        if selection.predicate == "OmitPreviousPriorities":
            priorities += 1
            if selection.update_frequency <= 0:
                yield FieldError(f"{at}.updateFrequency", "must be defined and greater than zero")
            if priorities > 1:
                yield FieldError(f"{at}.predicate", "OmitPreviousPriorities must only be specified once")


def _pattern_warnings(resource: Resource[MeshRetry]) -> Iterator[str]:
    for index, outlet in enumerate(resource.spec.to):
        if (http := outlet.default.http) is not None:
            path = f"spec.to[{index}].default.http"
            yield from policy_checks.unusable_conditions(
                http.retriable_response_headers, f"{path}.retriableResponseHeaders"
            )
            yield from policy_checks.unusable_conditions(
                http.retriable_request_headers, f"{path}.retriableRequestHeaders"
            )


KIND = PolicyKind(
    name="MeshRetry",
    path="meshretries",
    spec_type=MeshRetry,
    initial_names=("mesh-retry-all",),
    selectors=("retryOn", "retriableRequestHeaders", "retriableResponseHeaders"),
    config_type=PolicyConfig,
    short="mr",
    in_kumactl=True,
    order=1400,
    protocols={"default.http": PLAIN_HTTP, "default.grpc": frozenset({"grpc"}), "default.tcp": BYTES},
    pattern_warnings=_pattern_warnings,
    validate=validate,
    warn=policy_checks.warnings,
    description="Which failed requests and connections are retried, and how often.",
    grpc_settings=(
        "to.default.tcp",
        "to.default.http",
        "to.default.grpc.numRetries",
        "to.default.grpc.backOff",
        "to.default.grpc.retryOn",
    ),
    protects=False,
    example="""
        # Retry a request to backend up to three times if it fails with status 503.
        name: backend-retry
        spec:
          targetRef: {kind: Mesh}
          to:
          - targetRef: {kind: MeshService, name: backend}
            default:
              http: {numRetries: 3, perTryTimeout: 2s, retryOn: ["503"]}
    """,
)
