"""Decides whether a credential can be sent to a URL safely."""

import ipaddress
from urllib.parse import urlsplit


def is_confidential(url: str) -> bool:
    """Return whether the network cannot read what is sent to a URL: it uses TLS, or leads to this machine."""
    try:
        parts = urlsplit(url)
    except ValueError:
        return False
    host = parts.hostname or ""
    return is_loopback(host) if parts.scheme == "http" else parts.scheme == "https" and bool(host)


def is_loopback(host: str) -> bool:
    """Return whether a host name or address can only be reached from the same machine."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
