"""From Envoy's response flags and details to the outcome of a request or connection. Pure."""

import re
from typing import NamedTuple

from observe.traffic.failures import (
    DESTINATION,
    GATEWAY_HANDSHAKES,
    GRPC_ERRORS,
    REDIRECTS,
    Failure,
    Reason,
    grpc_name,
)
from observe.traffic.history.episodes import EMPTY, RETRIED, Signal
from xds.envoy.policies import revocation

FAILURES, SUSPECTS, ATTEMPTS = "failures", "suspects", "attempts"
# A proxy responds with these when it does not reach its application; so may the application.
_OF_PROXIES, _GRPC_OF_PROXIES = frozenset({502, 503, 504}), frozenset({14})
_POLICY = re.compile(r"matched_policy\[kri_[^_]*_[^_]*_[^_]*_([\w.-]{0,63}?)_([a-z0-9.-]{1,253})_")
# The details of a response to a request that Envoy cannot pass on as it is.
_UNACCEPTABLE = ("upgrade_failed", "low_version", "missing_host_header", "http1.")
# Envoy's local close reasons at the end of the drain of a filter chain, and of a whole listener.
_DRAINED = ("filter_chain_is_being_removed", "purging_socket_that_have_not_progressed_to_connections")
# Clients can cause these failures in a healthy mesh.
_OF_CLIENTS = (
    Reason.CANCELLED,
    Reason.CALLER_WITHOUT_MTLS,
    Reason.TLS_FAILED,
    Reason.TOKEN_REJECTED,
    Reason.TOKEN_MISMATCH,
    Reason.UNKNOWN_SIGNING_KEY,
    *GATEWAY_HANDSHAKES,
    Reason.RATE_LIMITED,
)

# In each table the first match counts.
_BY_FLAG = (
    ("FI", Reason.FAULT_INJECTED),
    ("RL", Reason.RATE_LIMITED),
    ("RLSE", Reason.RATE_LIMITER_FAILED),
    ("UH", Reason.NO_ENDPOINTS),
    ("NR", Reason.NO_ROUTE),
    ("NC", Reason.UNKNOWN_DESTINATION),
    ("UO", Reason.CIRCUIT_OPEN),
    ("UT", Reason.TIMEOUT),
    ("UPE", Reason.PROTOCOL_ERROR),
    ("UF", Reason.CONNECTION_FAILED),
    ("UC", Reason.CONNECTION_CLOSED),
    ("UR", Reason.CONNECTION_CLOSED),
)
_AS_CLIENT = (
    ("connection_refused", Reason.CONNECTION_REFUSED),
    ("expired", Reason.CERTIFICATE_EXPIRED),
    ("not_yet_valid", Reason.CERTIFICATE_EXPIRED),
    ("san_match", Reason.WRONG_IDENTITY),
    ("verify_san", Reason.WRONG_IDENTITY),
    ("certificate_verify_failed", Reason.SERVER_NOT_TRUSTED),
    ("alert_unknown_ca", Reason.CALLER_NOT_TRUSTED),
    ("alert_certificate_unknown", Reason.CALLER_NOT_TRUSTED),
    ("wrong_version_number", Reason.SERVER_WITHOUT_TLS),
    ("broken_pipe", Reason.CONNECTION_CLOSED),
    ("reset_by_peer", Reason.CONNECTION_CLOSED),
    ("remote_connection_failure}", Reason.CONNECTION_CLOSED),  # connected, and closed during the handshake
    ("tls_error", Reason.TLS_FAILED),
)
_AS_SERVER = (
    ("http_request", Reason.CALLER_WITHOUT_MTLS),
    ("wrong_version_number", Reason.CALLER_WITHOUT_MTLS),
    ("peer_did_not_return_a_certificate", Reason.CALLER_WITHOUT_MTLS),
    ("expired", Reason.CERTIFICATE_EXPIRED),
    ("not_yet_valid", Reason.CERTIFICATE_EXPIRED),
    ("certificate_verify_failed", Reason.CALLER_NOT_TRUSTED),
    ("alert_unknown_ca", Reason.SERVER_NOT_TRUSTED),
    ("ssl_routines", Reason.TLS_FAILED),
)
_OF_TOKENS = (
    ("jwks_remote_fetch", Reason.KEYS_UNAVAILABLE),
    ("key_to_match_kid_or_alg", Reason.UNKNOWN_SIGNING_KEY),
    ("audiences_in_jwt_are_not_allowed", Reason.TOKEN_MISMATCH),
    ("jwt_issuer_is_not_configured", Reason.TOKEN_MISMATCH),
    ("jwt_verification_fails", Reason.UNKNOWN_SIGNING_KEY),
)
# With TLS 1.3, OpenSSL sends its alert about a certificate unencrypted, which BoringSSL takes for a bad record.
_REFUSED_CERTIFICATE = re.compile(r"alert_\w*(certificate|unknown_ca)|bad_record_mac")
_OF_APPLICATION = {
    Reason.CONNECTION_REFUSED: Reason.APPLICATION_REFUSED,
    Reason.CONNECTION_FAILED: Reason.APPLICATION_UNREACHABLE,
    Reason.NO_ENDPOINTS: Reason.APPLICATION_UNREACHABLE,
    Reason.CONNECTION_CLOSED: Reason.APPLICATION_CLOSED,
}


class Outcome(NamedTuple):
    """The classified result of a request or connection, which decides the edge statistics to which it adds.

    Attributes:
        counts: Whether it is a request or connection; not so an attempt, or a latency alone.
        status: The class of the HTTP status; "" for a connection.
        grpc: The name of the gRPC status.
        shares: The list of Values to which `failure` belongs.
        retried: The failed attempts before its success.
        is_empty: Whether it is a connection on which no byte was sent.
    """

    counts: bool = True
    status: str = ""
    grpc: str = ""
    failure: Failure | None = None
    shares: str = ""
    retried: int = 0
    is_empty: bool = False

    def without_facts(self) -> Outcome:
        """Return a low-cardinality copy, without the failure's details and with at most one retry."""
        failure = self.failure and Failure(self.failure.reason, seen_by=self.failure.seen_by)
        return self._replace(failure=failure, retried=min(self.retried, 1))

    def without_places(self) -> Outcome:
        """Return a copy without the failure's instance, version and addresses, which change with each deployment."""
        return self._replace(failure=self.failure and self.failure.without_places())

    def signal(self) -> Signal | None:
        """Return its symptom; None for a plain success, and for a drain, which is over at once."""
        failure = self.failure
        if failure is None and self.is_empty:
            return EMPTY
        if failure is None:
            return RETRIED if self.retried else None
        if failure.reason == Reason.DRAINED:
            return None
        is_of_client = failure.reason in _OF_CLIENTS or self.status == "4xx"
        return Signal(
            failure.reason, failure.status, failure.grpc_status, self.shares == FAILURES and not is_of_client
        )


class Logged(NamedTuple):
    """The access log fields from which an outcome is derived.

    Attributes:
        grpc: The gRPC status; None if it is not a gRPC call.
        details: Envoy's details, in lower case and with "_" for spaces.
    """

    status: int
    grpc: int | None
    flags: frozenset[str]
    attempts: int
    details: str

    @property
    def is_drained(self) -> bool:
        """Whether this proxy closed the connection at the end of a drain."""
        return any(reason in self.details for reason in _DRAINED)

    @staticmethod
    def parse(status: str, grpc: str, flags: str, attempts: str, details: str) -> Logged:
        """Parse the fields in a statistic's name.

        A numeric field counts as absent unless it has one to three digits.
        """
        code, grpc_code, tries = (
            int(field) if len(field) <= 3 and field.isdecimal() else None
            for field in (status, grpc, attempts)
        )
        text = details.replace(" ", "_").lower()
        return Logged(code or 0, grpc_code, frozenset(flags.split(",")) - {"-"}, tries or 1, text)


def of_request(logged: Logged, *, is_last_hop: bool, is_inbound: bool = False) -> Outcome:
    """Return the outcome of a request.

    Args:
        is_last_hop: Whether the upstream is the server itself, and not another proxy.
    """
    status, grpc = logged.status, logged.grpc
    has_left = bool(logged.flags & {"DC", "DR"}) or logged.details.endswith("remote_reset")
    reason = _of_proxy(logged)
    # At an inbound, such a request is not that of a caller with a proxy, which would have rejected it.
    if reason is None and not is_inbound and 400 <= status < 500 and logged.details.startswith(_UNACCEPTABLE):
        reason = Reason.REQUEST_REJECTED
    # A 5xx is a failure even if the caller has left: many clients do not read the body of an error.
    if reason is None and has_left and 0 < status < 500:
        grpc = None if grpc is None else 1  # CANCELLED, where Envoy infers UNKNOWN
    elif reason is None and not status:
        reason = Reason.CANCELLED if has_left or is_inbound else Reason.UNKNOWN
    elif reason is None and (status >= 500 or grpc in GRPC_ERRORS) and not 400 <= status < 500:
        reason = Reason.APPLICATION_ERROR if status >= 500 else Reason.GRPC_ERROR
        if not is_last_hop and (status in _OF_PROXIES or grpc in _GRPC_OF_PROXIES):
            reason = Reason.UNKNOWN
    named = Outcome(
        True, f"{status // 100}xx" if 100 <= status < 600 else "none", "" if grpc is None else grpc_name(grpc)
    )
    if reason is not None:
        return named._replace(failure=_failure(reason, logged, is_inbound), shares=FAILURES)
    if status >= 400 or status in REDIRECTS or (grpc or 0) > 1:
        named = named._replace(failure=Failure(Reason.APPLICATION_ERROR, status, grpc or 0), shares=SUSPECTS)
    elif has_left:
        named = named._replace(failure=Failure(Reason.CANCELLED.value, status), shares=SUSPECTS)
    return named._replace(retried=logged.attempts - 1)


def of_connection(logged: Logged, *, is_inbound: bool = False) -> Outcome:
    """Return the outcome of a connection through a TCP proxy."""
    flags = logged.flags & {"UH", "NC", "NR", "UO", "UF", "URX"}
    if flags == {"UF"}:  # without URX, a later attempt succeeded
        flags = frozenset()
    reason = Reason.RATE_LIMITED if flags == {"URX"} else _of_proxy(logged._replace(flags=flags))
    if reason is None and logged.details.endswith("unanswered:true"):
        return Outcome(failure=Failure(Reason.CANCELLED.value), shares=SUSPECTS, retried=logged.attempts - 1)
    if reason is None:
        return Outcome(retried=logged.attempts - 1)
    return Outcome(failure=_failure(reason, logged, is_inbound), shares=FAILURES)


def of_handshake(logged: Logged, details: str) -> Reason | None:
    """Return why a listener rejected a connection; None if it did not, or the client only went away."""
    if "NR" in logged.flags:
        return Reason.NO_LISTENER
    if "transport_socket_timeout" in logged.details:
        return Reason.CALLER_WITHOUT_MTLS  # it has waited for the server's greeting
    if "connection_rejected" in details:
        return None  # a filter has closed it during the handshake, such as at a circuit breaker
    if (
        "tls_error|" in details
    ):  # the TLS inspector found plain text, which a permissive listener goes on to serve
        return None
    return next((reason for text, reason in _AS_SERVER if text in details), None)


def of_gateway_client(version: str, has_name: str, is_empty: str, flags: str, error: str) -> Outcome | None:
    """Return the outcome of a connection to a gateway's TLS port, from the fields of `tls`; None for a port probe."""
    if is_empty != "true":
        return Outcome()
    error = error.replace(" ", "_").lower()
    if flags == "NR" and has_name == "true":
        reason = Reason.UNKNOWN_SERVER_NAME
    elif _REFUSED_CERTIFICATE.search(error):
        reason = Reason.CERTIFICATE_REFUSED
    elif flags == "NR" or "ssl_routines" in error:
        reason = Reason.HANDSHAKE_FAILED
    elif not version.startswith("TLS"):
        return None
    elif flags not in ("", "-"):
        return Outcome()  # the backend of a TCP proxy has failed, which its own edge counts
    else:
        # Many clients refuse a certificate without an alert, which looks like a browser's unused connection.
        return Outcome(failure=Failure(Reason.CANCELLED.value), shares=SUSPECTS, is_empty=True)
    return Outcome(failure=Failure(reason.value, seen_by=DESTINATION), shares=FAILURES)


def _of_proxy(logged: Logged) -> Reason | None:
    """Return the failure reason if this proxy sent a local reply or terminated the call; otherwise None."""
    details = logged.details
    if logged.is_drained:
        return Reason.DRAINED
    if "rbac_access_denied" in details:
        return Reason.TOKEN_DENIED if "matched_policy[meshjwt]" in details else Reason.DENIED
    if details.startswith("jwt_authn_access_denied"):
        return next((reason for text, reason in _OF_TOKENS if text in details), Reason.TOKEN_REJECTED)
    if details in ("ext_authz_denied", "ext_authz_error"):
        return Reason.OPA_DENIED if details == "ext_authz_denied" else Reason.OPA_FAILED
    if details == "direct_response" and logged.status >= 400:
        return Reason.NO_ROUTE if logged.status == 404 else Reason.UNKNOWN_DESTINATION
    if details == "stream_idle_timeout":
        return Reason.STREAM_IDLE
    if details in ("max_duration_timeout", "upstream_max_stream_duration_reached"):
        return Reason.STREAM_TOO_LONG
    if details == "via_upstream":  # flags may be left from earlier attempts
        return None
    flags = logged.flags
    if flags & {"UF", "UC", "UR", "UT"} and "overflow" not in details:  # the limit only prevented a retry
        flags -= {"UO"}
    reason = next((reason for flag, reason in _BY_FLAG if flag in flags), None)
    if reason == Reason.PROTOCOL_ERROR and 0 < logged.status < 500 and logged.grpc is None:
        return Reason.CONNECTION_CLOSED  # in the middle of a response
    if reason in (Reason.CONNECTION_FAILED, Reason.CONNECTION_CLOSED):
        return next((precise for text, precise in _AS_CLIENT if text in details), reason)
    return reason


def _failure(reason: Reason, logged: Logged, is_inbound: bool) -> Failure:
    named = _POLICY.search(logged.details) if reason == Reason.DENIED else None
    policy = "" if named is None else ".".join(filter(None, (named[2], named[1])))
    if f"matched_policy[{revocation.POLICY}]" in logged.details:
        policy = revocation.POLICY
    if is_inbound:
        reason = _OF_APPLICATION.get(reason, reason)
    return Failure(reason.value, logged.status, logged.grpc or 0, policy=policy)
