"""Why a request or connection failed: a closed set of reasons, their facts, and their wording. Pure."""

from enum import StrEnum
from http import HTTPStatus
from typing import NamedTuple

from xds.types import GRPC_STATUSES


class Reason(StrEnum):
    """Why a call failed. The values are part of the API; docs/observability/traffic.md lists them."""

    # The caller's proxy did not try, or gave up.
    NO_ENDPOINTS = "no-endpoints"
    NO_ROUTE = "no-route"
    UNKNOWN_DESTINATION = "unknown-destination"
    NAME_NOT_RESOLVED = "name-not-resolved"
    PASSTHROUGH_BLOCKED = "passthrough-blocked"
    NOT_LOADED = "not-loaded"
    REQUEST_REJECTED = "request-rejected"
    CIRCUIT_OPEN = "circuit-open"
    TIMEOUT = "timeout"
    STREAM_IDLE = "stream-idle"
    STREAM_TOO_LONG = "stream-too-long"
    CANCELLED = "cancelled"
    # Between the proxies, or between a proxy and a server outside the mesh.
    CONNECTION_REFUSED = "connection-refused"
    CONNECTION_FAILED = "connection-failed"
    CONNECTION_CLOSED = "connection-closed"
    PROTOCOL_ERROR = "protocol-error"
    CALLER_NOT_TRUSTED = "caller-not-trusted"
    SERVER_NOT_TRUSTED = "server-not-trusted"
    WRONG_IDENTITY = "wrong-identity"
    CERTIFICATE_EXPIRED = "certificate-expired"
    CALLER_WITHOUT_MTLS = "caller-without-mtls"
    SERVER_WITHOUT_TLS = "server-without-tls"
    TLS_FAILED = "tls-failed"
    NO_LISTENER = "no-listener"
    # Between a gateway and its clients.
    CERTIFICATE_REFUSED = "certificate-refused"
    UNKNOWN_SERVER_NAME = "unknown-server-name"
    HANDSHAKE_FAILED = "handshake-failed"
    # A policy.
    DENIED = "denied"
    TOKEN_REJECTED = "token-rejected"
    TOKEN_MISMATCH = "token-mismatch"
    UNKNOWN_SIGNING_KEY = "unknown-signing-key"
    TOKEN_DENIED = "token-denied"
    KEYS_UNAVAILABLE = "keys-unavailable"
    OPA_DENIED = "opa-denied"
    OPA_FAILED = "opa-failed"
    RATE_LIMITED = "rate-limited"
    RATE_LIMITER_FAILED = "rate-limiter-failed"
    FAULT_INJECTED = "fault-injected"
    # A proxy on the way has replaced a listener or a filter chain, and its drain time has ended.
    DRAINED = "drained"
    # Behind the destination's proxy.
    APPLICATION_REFUSED = "application-refused"
    APPLICATION_UNREACHABLE = "application-unreachable"
    APPLICATION_CLOSED = "application-closed"
    APPLICATION_ERROR = "application-error"
    GRPC_ERROR = "grpc-error"
    UNKNOWN = "unknown"


CALLER, DESTINATION, ZONE_PROXY = "caller", "destination", "zone-proxy"
REDIRECTS = frozenset({301, 302, 303, 307, 308})  # 304 is a success
GATEWAY_HANDSHAKES = (Reason.CERTIFICATE_REFUSED, Reason.UNKNOWN_SERVER_NAME, Reason.HANDSHAKE_FAILED)
TIMEOUTS = (Reason.TIMEOUT, Reason.STREAM_IDLE, Reason.STREAM_TOO_LONG)


class Failure(NamedTuple):
    """A failure reason with its details. A detail that is unknown or does not apply is empty.

    Attributes:
        reason: A value of Reason; a newer replica may send one that this build does not know.
        status: The HTTP status of the response; 0 without one, and for TCP.
        grpc_status: The gRPC status; 0 if it is no gRPC call.
        instance: The name of the destination's Dataplane, or of the zone proxy in front of it.
        address: The "ip:port" that was dialled. For the reasons "application-*", that of the application.
        version: The `version` of the instance, or of the subset that has no endpoints.
        policy: The name of the MeshTrafficPermission that denied the call; empty if none allows it.
        peer: The caller as the destination saw it: its SPIFFE ID, or its IP address if the handshake failed.
        seen_by: Whose proxy knew the reason: CALLER, DESTINATION or ZONE_PROXY.
        via: "ZoneIngress" or "ZoneEgress" if `instance` and `address` are those of a zone proxy.
    """

    reason: str
    status: int = 0
    grpc_status: int = 0
    instance: str = ""
    address: str = ""
    version: str = ""
    policy: str = ""
    peer: str = ""
    seen_by: str = CALLER
    via: str = ""

    def without_places(self) -> Failure:
        """Return a copy without the instance, version and addresses, which change with each deployment."""
        peer = self.peer if self.peer.startswith("spiffe:") else ""
        return self._replace(instance="", address="", version="", peer=peer)


GRPC_ERRORS = frozenset({2, 4, 12, 13, 14, 15})
"""The gRPC statuses that OpenTelemetry counts as errors of a server."""

# {at} is " at ADDRESS" or nothing; {server} is "the destination", or the zone proxy in front of it.
_WORDING: dict[str, str] = {
    Reason.NO_ENDPOINTS: "the destination has no healthy instance{of_version}",
    Reason.NO_ROUTE: "no route matches the request",
    Reason.UNKNOWN_DESTINATION: "the route leads to a destination that does not exist",
    Reason.NAME_NOT_RESOLVED: "the host name{named} does not resolve",
    Reason.PASSTHROUGH_BLOCKED: "the address{named} is outside the mesh, and passthrough is not allowed",
    Reason.NOT_LOADED: "the caller's proxy timed out loading the destination for the address{named}",
    Reason.REQUEST_REJECTED: "the caller's proxy responded with status {status}, because the request {fault}",
    Reason.CIRCUIT_OPEN: "the circuit breaker is open: too many connections or pending requests",
    Reason.TIMEOUT: "the response did not arrive within the timeout",
    Reason.STREAM_IDLE: "the stream was idle for longer than its idle timeout",
    Reason.STREAM_TOO_LONG: "the stream has reached its maximum duration",
    Reason.CANCELLED: "the caller gave up before the response arrived",
    Reason.CONNECTION_REFUSED: "{server} refused the connection{at}",
    Reason.CONNECTION_FAILED: "{server} is unreachable{at}",
    Reason.CONNECTION_CLOSED: "{server} closed the connection{at} without a complete response",
    Reason.PROTOCOL_ERROR: "the two ends do not speak the same protocol",
    Reason.CALLER_NOT_TRUSTED: "the caller's CA is not trusted",
    Reason.SERVER_NOT_TRUSTED: "the destination's CA is not trusted",
    Reason.WRONG_IDENTITY: "the server{at} has the certificate of another service",
    Reason.CERTIFICATE_EXPIRED: "a certificate has expired or is not valid yet",
    Reason.CALLER_WITHOUT_MTLS: "the caller{peer} has no mesh certificate, and the destination requires mTLS",
    Reason.SERVER_WITHOUT_TLS: "the server{at} does not speak TLS",
    Reason.TLS_FAILED: "the TLS handshake{at} failed",
    Reason.NO_LISTENER: "the receiving proxy has no listener for this connection",
    Reason.CERTIFICATE_REFUSED: "the client refused the gateway's certificate",
    Reason.UNKNOWN_SERVER_NAME: "the client asked for a host name (SNI) that no listener has",
    Reason.HANDSHAKE_FAILED: "the client sent no TLS or no host name (SNI), or has no version or cipher in common",
    Reason.DENIED: "denied, because no permission allows the caller{peer}",
    Reason.TOKEN_REJECTED: "the token of the end user is missing, expired or malformed",
    Reason.TOKEN_MISMATCH: "the token has another issuer or audience than the policy requires",
    Reason.UNKNOWN_SIGNING_KEY: "the token is signed with a key that is not in its issuer's key set",
    Reason.TOKEN_DENIED: "no entry of `allow` matches the request, or the port does not have HTTP",
    Reason.KEYS_UNAVAILABLE: "the proxy could not fetch the keys of the token's issuer",
    Reason.OPA_DENIED: "denied by OPA",
    Reason.OPA_FAILED: "denied, because OPA is absent, slow or failed",
    Reason.RATE_LIMITED: "rejected by a rate limit",
    Reason.RATE_LIMITER_FAILED: "the rate limit service did not respond in time",
    Reason.FAULT_INJECTED: "aborted by fault injection",
    Reason.DRAINED: "closed by a drain, after a change of the proxy's listener",
    Reason.APPLICATION_REFUSED: "the application refused the connection{at}",
    Reason.APPLICATION_UNREACHABLE: "the application is unreachable{at}",
    Reason.APPLICATION_CLOSED: "the application closed the connection{at} without a complete response",
    Reason.APPLICATION_ERROR: "the application responded with status {status}",
    Reason.GRPC_ERROR: "the application responded with gRPC status {grpc}",
}
# By the status with which Envoy rejects a request.
_FAULTS = {
    403: "asks for a tunnel, or an upgrade other than WebSocket",
    431: "has more than 64 KiB of headers, or more than 2,000",
}
_SERVERS = {"ZoneIngress": "the zone ingress", "ZoneEgress": "the zone egress"}


def is_cut(failure: Failure) -> bool:
    """Return whether a timeout has ended a response that had begun, so that the status is the application's."""
    # A proxy's own response to a gRPC call has the status 200, too.
    is_local_reply = grpc_name(failure.grpc_status) in ("DEADLINE_EXCEEDED", "UNAVAILABLE")
    return failure.reason in TIMEOUTS and 0 < failure.status < 400 and not is_local_reply


def describe(failure: Failure) -> str:
    """Return the reason as a clause for users, such as "the application refused the connection at 10.0.0.10:8081"."""
    if failure.reason == Reason.DENIED and failure.policy:
        return f"denied by the permission {failure.policy}"
    if failure.reason == Reason.TIMEOUT and is_cut(failure):
        return "the response had begun, and did not end within the timeout"
    if failure.reason == Reason.UNKNOWN and failure.status:
        status = (
            f"gRPC status {grpc_name(failure.grpc_status)}"
            if failure.status == 200
            else f"status {failure.status}"
        )
        return f"the destination responded with {status}, and has not reported why"
    return _WORDING.get(failure.reason, "the proxy did not report a reason").format(
        at=failure.address and f" at {failure.address}",
        named=failure.address and f" {failure.address}",
        of_version=failure.version and f" of version {failure.version}",
        peer=failure.peer and f" {failure.peer}",
        server=_SERVERS.get(failure.via, "the destination"),
        status=failure.status,
        fault=_FAULTS.get(failure.status, "is not valid HTTP"),
        grpc=grpc_name(failure.grpc_status),
    )


def grpc_name(status: int) -> str:
    """Return the name of a gRPC status, such as "UNAVAILABLE"."""
    return GRPC_STATUSES[status] if 0 <= status < len(GRPC_STATUSES) else "UNKNOWN"


def is_throttled(failure: Failure) -> bool:
    """Return whether a response says that a quota is used up: status 429, or its equivalent in gRPC."""
    return (
        failure.status == HTTPStatus.TOO_MANY_REQUESTS
        or grpc_name(failure.grpc_status) == "RESOURCE_EXHAUSTED"
    )
