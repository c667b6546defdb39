"""Decides whether a credential can be sent to a URL safely."""

import ipaddress
from urllib.parse import urlsplit


def is_confidential(url: str) -> bool:
    """Return whether the network cannot read what is sent to a URL: it uses TLS, or leads to this machine."""
    try:
        parts = urlsplit(url)
        host = parts.hostname or ""
        if parts.scheme == "http":
            return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False
    return parts.scheme == "https" and bool(host)
