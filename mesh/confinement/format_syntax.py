"""The syntax of Envoy's command operators in log formats and header values.

Envoy rejects a whole cluster or listener for one malformed format, so such a format is refused for every author.
A test compares these tables with the real Envoy.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from mesh.confinement.command_operators import ALLOWED, PLACEHOLDERS
from mesh.confinement.conditions import FORMAT
from mesh.confinement.uses import values_with
from mesh.documents.json_form import texts_in
from mesh.errors import FieldError
from mesh.kinds.policy_checks import header_text


class Syntax(NamedTuple):
    """The argument syntax of one Envoy command operator.

    Attributes:
        argument: A regular expression for the text in parentheses; it matches "" if that is optional.
        example: A valid argument.
        has_length: Whether `:LENGTH` may follow.
    """

    argument: str = ""
    example: str = ""
    has_length: bool = False


_HEADER = r":?[A-Za-z0-9!#$&'*+.^_`|~-]+"
_ADDRESSES = """
    DOWNSTREAM_DIRECT_LOCAL DOWNSTREAM_DIRECT_REMOTE DOWNSTREAM_LOCAL DOWNSTREAM_REMOTE UPSTREAM_LOCAL UPSTREAM_REMOTE
"""
_TIMES = """
    START_TIME START_TIME_LOCAL EMIT_TIME EMIT_TIME_LOCAL
    DOWNSTREAM_PEER_CERT_V_START DOWNSTREAM_PEER_CERT_V_END UPSTREAM_PEER_CERT_V_START UPSTREAM_PEER_CERT_V_END
"""
_RESTRICTED_WITHOUT_ARGUMENT = """
    CUSTOM_FLAGS DOWNSTREAM_CX_RTT DOWNSTREAM_DECOMPRESSED_HEADER_BYTES_RECEIVED
    DOWNSTREAM_DECOMPRESSED_HEADER_BYTES_SENT DOWNSTREAM_DETECTED_CLOSE_TYPE DOWNSTREAM_DIRECT_LOCAL_ADDRESS
    DOWNSTREAM_DIRECT_LOCAL_ADDRESS_ENDPOINT_ID DOWNSTREAM_DIRECT_LOCAL_PORT DOWNSTREAM_LOCAL_ADDRESS_ENDPOINT_ID
    DOWNSTREAM_LOCAL_CLOSE_REASON DOWNSTREAM_LOCAL_EMAIL_SAN DOWNSTREAM_LOCAL_IP_SAN DOWNSTREAM_LOCAL_OTHERNAME_SAN
    DOWNSTREAM_LOCAL_SUBJECT DOWNSTREAM_PEER_CHAIN_FINGERPRINTS_1 DOWNSTREAM_PEER_CHAIN_FINGERPRINTS_256
    DOWNSTREAM_PEER_CHAIN_SERIALS DOWNSTREAM_PEER_EMAIL_SAN DOWNSTREAM_PEER_FINGERPRINT_1 DOWNSTREAM_PEER_IP_SAN
    DOWNSTREAM_PEER_ISSUER_FINGERPRINT_256 DOWNSTREAM_PEER_ISSUER_SERIAL DOWNSTREAM_PEER_OTHERNAME_SAN
    DOWNSTREAM_TLS_GROUP DOWNSTREAM_TLS_SESSION_ID HOSTNAME LISTENER_NAME ROUTE_RESOLUTION_COUNT
    ROUTE_RESOLUTION_TIME_US SPAN_ID TLS_JA3_FINGERPRINT TLS_JA4_FINGERPRINT UPSTREAM_CONNECTION_IDS_ATTEMPTED
    UPSTREAM_DECOMPRESSED_HEADER_BYTES_RECEIVED UPSTREAM_DECOMPRESSED_HEADER_BYTES_SENT UPSTREAM_DETECTED_CLOSE_TYPE
    UPSTREAM_HOSTS_ATTEMPTED UPSTREAM_HOSTS_ATTEMPTED_WITHOUT_PORT UPSTREAM_HOST_NAMES_ATTEMPTED
    UPSTREAM_HOST_NAMES_ATTEMPTED_WITHOUT_PORT UPSTREAM_HOST_NAME_WITHOUT_PORT UPSTREAM_LOCAL_CLOSE_REASON
    UPSTREAM_LOCAL_IP_SAN UPSTREAM_PEER_IP_SAN UPSTREAM_REMOTE_ADDRESS_ENDPOINT_ID UPSTREAM_SERVER_NAME
    UPSTREAM_TLS_GROUP UPSTREAM_TLS_SESSION_ID
"""
_SYNTAX_BY_NAMES = {
    _RESTRICTED_WITHOUT_ARGUMENT: Syntax(),
    "REQ RESP TRAILER REQUEST_HEADER RESPONSE_HEADER RESPONSE_TRAILER STREAM_INFO_REQ": Syntax(
        rf"{_HEADER}(\?{_HEADER})?", "x-request-id", has_length=True
    ),
    "CEL TYPED_CEL DYNAMIC_METADATA ENVIRONMENT FILTER_STATE UPSTREAM_FILTER_STATE QUERY_PARAM": Syntax(
        ".+", "name", has_length=True
    ),
    "CLUSTER_METADATA UPSTREAM_METADATA PER_REQUEST_STATE": Syntax(".+", "name"),
    "METADATA": Syntax(".+", "DYNAMIC:name", has_length=True),
    "COALESCE": Syntax(".+", '{"operators": ["PROTOCOL"]}', has_length=True),
    "XFCC_VALUE": Syntax(".+", "uri"),
    "QUERY_PARAMS": Syntax("(ORIG|DECODED)?", "ORIG", has_length=True),
    "PATH": Syntax("(WQ|NQ)?(:(ORIG|PATH|ORIG_OR_PATH))?", "NQ:ORIG_OR_PATH", has_length=True),
    "GRPC_STATUS": Syntax("(CAMEL_STRING|SNAKE_STRING|NUMBER)?", "SNAKE_STRING"),
    "COMMON_DURATION": Syntax("[^:]+:[^:]+(:[mun]s)?", "DS_RX_BEG:US_TX_BEG:us"),
    "RESPONSE_CODE_DETAILS": Syntax("(ALLOW_WHITESPACES)?", "ALLOW_WHITESPACES"),
    "REQUESTED_SERVER_NAME": Syntax(
        "((SNI_ONLY|SNI_FIRST|HOST_FIRST)(:(ORIG|HOST|ORIG_OR_HOST))?)?", "HOST_FIRST:ORIG_OR_HOST"
    ),
    # The specifier %n, with any flags, is a line break.
    _TIMES: Syntax("(?!.*%[-_^#0-9]*[EO]?n).*", "%Y-%m-%d"),
    " ".join(f"{name}_ADDRESS_WITHOUT_PORT" for name in _ADDRESSES.split()): Syntax("[0-9]{0,3}", "16"),
}
OPERATORS: Mapping[str, Syntax] = dict.fromkeys(sorted(ALLOWED - PLACEHOLDERS), Syntax()) | {
    name: syntax for names, syntax in _SYNTAX_BY_NAMES.items() for name in names.split()
}

# An escaped percent sign, a whole operator, or a stray percent sign.
_TOKEN = re.compile(r"%%|%(?P<name>[A-Z0-9_]+)(?:\((?P<argument>.*?)\))?(?::(?P<length>[0-9]+))?%|%")
_PLACEHOLDER = re.compile(f"%(?:{'|'.join(sorted(PLACEHOLDERS))})%")
_LENGTH_DIGITS_MAX = 9
# Header values that are split at commas: here under `add`, and also under `set` in Kuma zones.
_SPLIT_FIELDS = (".requestHeadersToAdd.", ".onRateLimit.headers.set[")


def format_errors(kind: str, spec: Mapping[str, Any]) -> Iterator[FieldError]:
    """Yield an error for each format in a policy that Envoy would reject."""
    for field, value in values_with(FORMAT, kind, spec):
        for path, text in texts_in(value, field):
            if kind == "MeshAccessLog":
                reason = syntax_error(_TOKEN.sub(_fill_placeholder, text))
            else:
                reason = syntax_error(text) or _split_error(path, text)
            if reason:
                yield FieldError(path, reason)
            elif kind != "MeshAccessLog":  # the formats of all other policies are header values
                yield from header_text(text, path)


def _fill_placeholder(token: re.Match[str]) -> str:
    """Return a format token with Kuma's placeholders, such as %KUMA_MESH%, replaced by "-".

    Only whole tokens count: Kuma's own test cases have placeholders between escaped percent signs.
    """
    return _PLACEHOLDER.sub("-", token[0])


def _split_error(path: str, text: str) -> str:
    is_split = any(field in path for field in _SPLIT_FIELDS)
    if is_split and any(map(syntax_error, text.split(","))):
        return "a comma separates header values, so a command operator cannot contain one; remove it"
    return ""


def syntax_error(text: str) -> str:
    """Return why Envoy would reject a format; "" if it is well-formed."""
    for token in _TOKEN.finditer(text):
        if token[0] == "%":
            return (
                f"the % at position {token.start()} begins no command operator; write %% for a percent sign"
            )
        if token[0] == "%%":
            continue
        name = token["name"]
        if (syntax := OPERATORS.get(name)) is None:
            return (
                f"%{name:.80}% is not a command operator of Envoy; correct it, or write %% for a percent sign"
            )
        digits_max = _LENGTH_DIGITS_MAX if syntax.has_length else 0
        if len(token["length"] or "") > digits_max or not re.fullmatch(
            syntax.argument, token["argument"] or ""
        ):
            example = f"%{name}({syntax.example})%" if syntax.example else f"%{name}%"
            return f"the command operator {token[0]:.80} is malformed; write it like {example}"
    return ""
