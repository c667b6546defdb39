"""Validation checks that several kinds share. Most yield a FieldError for each fault of the field at `path`."""

import base64
import binascii
import ipaddress
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import msgspec

from mesh.errors import FieldError
from mesh.kinds.common import ports_of
from mesh.limits import LABEL_NAME_CHARS_MAX, NAME_CHARS_MAX
from mesh.resource import SERVICE_TAG, Resource

type Errors = Iterator[FieldError]

PORT_RANGE = "port must be in the range [1, 65535]"
PROTOCOLS = ("grpc", "http", "http2", "kafka", "tcp")
# These are accepted too, and proxied like tcp.
_OTHER_PROTOCOLS = ("tls", "mysql")
TAG_NAME = "tag name must consist of alphanumeric characters, dots, dashes, slashes and underscores"
TAG_VALUE = "tag value must consist of alphanumeric characters, dots, dashes and underscores"
SELECTOR_VALUE = (
    'tag value must consist of alphanumeric characters, dots, dashes, slashes and underscores or be "*"'
)
TAG_VALUE_EMPTY = "tag value must be non-empty"
NOT_A_NAME = (
    "invalid characters. A lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, "
    "'-' or '.', and must start and end with an alphanumeric character"
)
NOT_IP = "address has to be valid IP address"
NOT_IP_OR_NAME = "address has to be valid IP address or domain name"

_TAG_NAME = re.compile(r"[a-zA-Z0-9.\-_:/]*")
_TAG_VALUE = re.compile(r"[a-zA-Z0-9.\-_:]*")
_SELECTOR_VALUE = re.compile(r"[a-zA-Z0-9.\-_:/]*|\*")
_DNS_NAME = re.compile(r"([a-zA-Z0-9_][a-zA-Z0-9_-]{0,62})(\.[a-zA-Z0-9_][a-zA-Z0-9_-]{0,62})*\.?")


def key(path: str, name: str) -> str:
    """Return the field path of a map entry, such as `tags["version"]`."""
    return f'{path}["{name}"]'


def set_fields(struct: msgspec.Struct) -> dict[str, Any]:
    """Return the fields of a struct that are not None, by their names in documents."""
    fields = zip(struct.__struct_encode_fields__, msgspec.structs.astuple(struct), strict=True)
    return {name: value for name, value in fields if value is not None}


def is_ip(text: str) -> bool:
    """Return whether the text is an IPv4 or IPv6 address without a zone suffix such as `%eth0`."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return "%" not in text  # the zone of a link-local address means nothing on other machines


def is_dns_name(text: str) -> bool:
    """Return whether the text has the syntax of a DNS name. Underscores and a trailing dot are allowed."""
    return len(text) <= NAME_CHARS_MAX and _DNS_NAME.fullmatch(text) is not None


def is_port(number: int) -> bool:
    return 1 <= number <= 65535


def port(path: str, number: int) -> Errors:
    """Check that a port number is between 1 and 65535."""
    if not is_port(number):
        yield FieldError(path, PORT_RANGE)


def address(path: str, text: str) -> Errors:
    """Check that a proxy's address is an IP address or DNS name, and not the wildcard `0.0.0.0` or `::`."""
    if not text:
        yield FieldError(path, "address can't be empty")
    elif text in ("0.0.0.0", "::"):
        yield FieldError(path, "must not be 0.0.0.0 or ::")
    elif not is_ip(text) and not is_dns_name(text):
        yield FieldError(path, NOT_IP_OR_NAME)


def protocol_error(text: str) -> str:
    """Return the error message for an unsupported inbound protocol, or "" for a supported one. Case is ignored."""
    if text.lower() in (*PROTOCOLS, *_OTHER_PROTOCOLS):
        return ""
    return f'has an invalid value "{text}". Allowed values: {", ".join(PROTOCOLS)}'


def tag_set(path: str, tags: Mapping[str, str]) -> Errors:
    """Check the syntax of a proxy's tags, whose values cannot be wildcards."""
    return _tags(path, tags, _TAG_VALUE, TAG_VALUE)


def selector(path: str, tags: Mapping[str, str]) -> Errors:
    """Check the syntax of tags that select proxies or listeners. Their values may contain slashes, or be `*`."""
    return _tags(path, tags, _SELECTOR_VALUE, SELECTOR_VALUE)


def _tags(path: str, tags: Mapping[str, str], allowed: re.Pattern[str], reason: str) -> Errors:
    for name in sorted(tags):
        value = tags[name]
        if not name:
            yield FieldError(path, "tag name must be non-empty")
        elif not _TAG_NAME.fullmatch(name):
            yield FieldError(key(path, name), TAG_NAME)
        if not value:
            yield FieldError(key(path, name), TAG_VALUE_EMPTY)
        elif not allowed.fullmatch(value):
            yield FieldError(key(path, name), reason)


def tag_rule(path: str, tags: Mapping[str, str] | None) -> Errors:
    """Check a tag selector that must contain at least one tag."""
    if tags:
        yield from selector(path, tags)
    else:
        yield FieldError(path, "must have at least one tag")


def service_tag(path: str, tags: Mapping[str, str] | None) -> Errors:
    """Check that the tags include `kuma.io/service`."""
    if SERVICE_TAG not in (tags or {}):
        yield FieldError(path, f'mandatory tag "{SERVICE_TAG}" is missing')


def is_base64(text: str) -> bool:
    """Return whether the text is valid base64. Line breaks are allowed."""
    try:
        base64.b64decode(text.replace("\r", "").replace("\n", ""), validate=True)
    except binascii.Error, ValueError:
        return False
    return True


def quote(names: Iterable[str]) -> str:
    """Return the names in double quotes, separated by commas, for an error message."""
    return ", ".join(f'"{name}"' for name in names)


def warn_of_server_names(resource: Resource) -> Iterable[str]:
    """Yield a warning for each port of a service whose name has dots or is too long for a DNS label.

    The name becomes part of the TLS server name (SNI), which cross-zone traffic requires.
    """
    name = resource.display_name
    if not (error := _label_error(name)):
        return
    for port in ports_of(resource):
        yield (
            f'Invalid {resource.kind} SNI (port "{port.section}"): name "{name}" does not '
            f"conform to RFC 1123: {error}. This is deprecated."
        )


def _label_error(name: str) -> str:
    if "." in name:
        return "must not contain dots"
    if len(name) > LABEL_NAME_CHARS_MAX:
        return f"must be no more than {LABEL_NAME_CHARS_MAX} characters"
    return ""
