"""The command operators of Envoy that every author may use in log formats and header values.

The allowed operators describe the request or its connections. All others are restricted, since they may read the
variables, files or secrets of the proxy's host.
"""

import re
from collections.abc import Iterator

_OF_REQUESTS = """
    REQ RESP TRAILER REQUEST_HEADER RESPONSE_HEADER RESPONSE_TRAILER PATH QUERY_PARAM
    PROTOCOL UPSTREAM_PROTOCOL RESPONSE_CODE RESPONSE_CODE_DETAILS RESPONSE_FLAGS RESPONSE_FLAGS_LONG
    GRPC_STATUS GRPC_STATUS_NUMBER LOCAL_REPLY_BODY UPSTREAM_REQUEST_ATTEMPT_COUNT
    STREAM_ID TRACE_ID UNIQUE_ID ACCESS_LOG_TYPE ROUTE_NAME VIRTUAL_CLUSTER_NAME
"""
_TIMES_AND_SIZES = """
    START_TIME START_TIME_LOCAL EMIT_TIME EMIT_TIME_LOCAL DURATION COMMON_DURATION ROUNDTRIP_DURATION
    REQUEST_DURATION REQUEST_TX_DURATION RESPONSE_DURATION RESPONSE_TX_DURATION
    DOWNSTREAM_HANDSHAKE_DURATION UPSTREAM_CONNECTION_POOL_READY_DURATION
    BYTES_RECEIVED BYTES_SENT BYTES_RETRANSMITTED PACKETS_RETRANSMITTED
    REQUEST_HEADERS_BYTES RESPONSE_HEADERS_BYTES RESPONSE_TRAILERS_BYTES
"""
_OF_CONNECTIONS = """
    CONNECTION_ID UPSTREAM_CONNECTION_ID CONNECTION_TERMINATION_DETAILS REQUESTED_SERVER_NAME FILTER_CHAIN_NAME
    UPSTREAM_HOST UPSTREAM_HOST_NAME UPSTREAM_CLUSTER UPSTREAM_CLUSTER_RAW
    DOWNSTREAM_DIRECT_REMOTE_ADDRESS DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT DOWNSTREAM_DIRECT_REMOTE_PORT
    DOWNSTREAM_PEER_FINGERPRINT_256 DOWNSTREAM_PEER_SERIAL
"""
# Each of these exists with the prefixes DOWNSTREAM_ and UPSTREAM_.
_OF_BOTH_SIDES = """
    LOCAL_ADDRESS LOCAL_ADDRESS_WITHOUT_PORT LOCAL_PORT REMOTE_ADDRESS REMOTE_ADDRESS_WITHOUT_PORT REMOTE_PORT
    WIRE_BYTES_RECEIVED WIRE_BYTES_SENT HEADER_BYTES_RECEIVED HEADER_BYTES_SENT TRANSPORT_FAILURE_REASON
    TLS_CIPHER TLS_VERSION LOCAL_URI_SAN LOCAL_DNS_SAN PEER_URI_SAN PEER_DNS_SAN PEER_SUBJECT PEER_ISSUER
    PEER_CERT PEER_CERT_V_START PEER_CERT_V_END
"""
# The control plane replaces these in log formats.
_PLACEHOLDERS = """
    KUMA_MESH KUMA_ZONE KUMA_SOURCE_SERVICE KUMA_SOURCE_ADDRESS KUMA_SOURCE_ADDRESS_WITHOUT_PORT
    KUMA_DESTINATION_SERVICE KUMA_TRAFFIC_DIRECTION
"""
PLACEHOLDERS = frozenset(_PLACEHOLDERS.split())
ALLOWED = frozenset(
    (
        *(_OF_REQUESTS + _TIMES_AND_SIZES + _OF_CONNECTIONS + _PLACEHOLDERS).split(),
        *(f"{side}_{name}" for side in ("DOWNSTREAM", "UPSTREAM") for name in _OF_BOTH_SIDES.split()),
    )
)

# An escaped percent sign, a whole operator, or a stray percent sign.
_TOKEN = re.compile(r"%%|%(?P<name>[A-Z0-9_]+)(?:\([^()]*\))?(?::[0-9]+)?%|%")
# The three letters tell an operator from percent-encoding, and from the specifiers of a time format.
_WITH_ARGUMENT = re.compile(r"%([A-Z]{3}[A-Z0-9_]*)\(")


def restricted_in_format(text: str) -> Iterator[str]:
    """Yield the restricted operators of a format as `%NAME%`, and `%` for a percent sign that begins no operator."""
    yield from restricted_in_text(text)
    for token in _TOKEN.finditer(text):
        if token[0] == "%":
            yield "%"
        elif token["name"] and token["name"] not in ALLOWED:
            yield f"%{token['name']}%"


def restricted_in_text(text: str) -> Iterator[str]:
    """Yield the restricted operators that have an argument, at any position of any text, even an escaped one.

    This does not depend on which fields Envoy formats, or on how a value is split or rewritten before it is parsed.
    """
    return (f"%{name}%" for name in _WITH_ARGUMENT.findall(text) if name not in ALLOWED)
