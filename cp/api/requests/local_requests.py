"""The origin of a request without a token: this machine, a forwarded client, or a page of another site.

A browser sends what any page tells it to, with the rights of its machine or of its client certificate. So:

* for `apiServer.authn.localhostIsAdmin`, a request is local if it arrives at the HTTP port over loopback, is addressed
  to a loopback name, and no header indicates that a proxy forwarded it (`not_local`). A TCP relay adds no header,
  which is why that setting is off by default;
* pages of other sites cannot use rights that are not in the request itself (`foreign_page`). A page whose name
  resolves to this machine (DNS rebinding) differs from our own only by the Host header, so that must be known.
"""

import ipaddress
from collections.abc import Callable, Container
from functools import lru_cache
from urllib.parse import urlsplit

from aiohttp import HttpVersion11, web

from raftmesh_api.transport.local_token import SocketAddress, is_same_machine
from raftmesh_api.transport.urls import is_loopback

# Headers with which proxies, load balancers and tunnels mark forwarded requests.
FORWARDED = (
    "Forwarded",
    "Via",
    "X-Forwarded",
    "X-Forwarded-For",
    "X-Forwarded-Host",
    "X-Forwarded-Port",
    "X-Forwarded-Proto",
    "X-Forwarded-Server",
    "X-Original-Forwarded-For",
    "X-Envoy-External-Address",
    "X-Client-IP",
    "X-Cluster-Client-IP",
    "X-Real-IP",
    "True-Client-IP",
    "CF-Connecting-IP",
    "Fastly-Client-IP",
)
_FORWARDED = frozenset(name.lower() for name in FORWARDED)
# Content types that a page can send without a preflight request.
_FORMS = ("application/x-www-form-urlencoded", "multipart/form-data", "text/plain")
_READS = ("GET", "HEAD", "OPTIONS")


def not_local(request: web.Request) -> str:
    """Return why the request is not treated as local; "" if it is."""
    if not within_replica(request):
        peer = request.transport.get_extra_info("peername") if request.transport else None
        if not isinstance(peer, tuple):
            return "the connection is closed"
        if not _is_loopback(peer[0].partition("%")[0]):
            return f"the connection comes from {peer[0]}"
    if request.secure:  # a zone ingress relays TLS connections
        return "apiServer.authn.localhostIsAdmin does not apply to the HTTPS port"
    for name in request.headers:
        if name.lower() in _FORWARDED or name.lower().startswith("x-forwarded"):
            return f"the header {name} shows that a proxy forwarded it"
    if request.version < HttpVersion11:
        return "it uses HTTP/1.0, as nginx does by default for forwarded requests"
    if request.headers.get("Sec-Fetch-Site", "none") not in ("none", "same-origin") or _is_foreign(request):
        return "a page on another site sent it"
    if not _is_loopback(_host(request)):
        return f"it is addressed to {request.host[:80]!r}, which is not a loopback name"
    return ""


def ends_on_this_machine(request: web.Request) -> tuple[SocketAddress, SocketAddress] | None:
    """Return the socket addresses of the client and the server if both are on this host; otherwise None."""
    if request.transport is None:
        return None
    client, opened = request.transport.get_extra_info("peername"), request.transport.get_extra_info("socket")
    if not isinstance(client, tuple) or opened is None:
        return None
    try:
        server = opened.getsockname()
    except OSError:  # the connection is closed
        return None
    return (client, server) if is_same_machine(client, server) else None


def within_replica(request: web.Request) -> bool:
    """Return whether the request comes from another process of this replica, over its Unix socket."""
    peer = request.transport.get_extra_info("peername") if request.transport else None
    return isinstance(peer, str | bytes)


def foreign_page(request: web.Request, names: Container[str], is_allowed: Callable[[str], bool]) -> str:
    """Return why a request may be a cross-site or DNS rebinding attack; "" if it is not.

    Args:
        names: This control plane's host names.
        is_allowed: Returns whether pages of an origin may use the API.
    """
    origin = request.headers.get("Origin")
    if origin is not None and is_allowed(origin):
        return ""
    if _is_foreign(request):
        return f"it comes from a page of {str(origin)[:80]!r} (allow it with apiServer.corsAllowedDomains)"
    if request.headers.get("Sec-Fetch-Site", "none") not in ("none", "same-origin"):
        return "it comes from a page on another site"
    host = _host(request)
    is_known = request.secure or host in names or _is_own(host)  # with TLS, the name fits the certificate
    if not is_known:
        return f"unknown host name {host[:80]!r} (add it to apiServer.authn.hostNames)"
    if request.method not in _READS and request.content_type in _FORMS and _is_browser(request):
        return "a browser sent a form; use the content type application/json"
    return ""


def _is_foreign(request: web.Request) -> bool:
    """Whether the Origin header differs from the Host header; "null" always does."""
    origin = request.headers.get("Origin")
    return origin is not None and origin.partition("://")[2] != request.host


def _host(request: web.Request) -> str:
    try:
        return urlsplit(f"//{request.host}").hostname or ""
    except ValueError:  # brackets without an IPv6 address
        return ""


def _is_own(host: str) -> bool:
    """Whether the host is an address or a name without a dot, which no attacker can register."""
    if not host:
        return False
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return "." not in host or host.endswith(".localhost")
    return True


def _is_browser(request: web.Request) -> bool:
    headers = request.headers
    return any(
        name in headers for name in ("Origin", "Referer", "Sec-Fetch-Mode", "Sec-Fetch-Site")
    ) or headers.get("User-Agent", "").startswith("Mozilla/")


@lru_cache(maxsize=1024)
def _is_loopback(host: str) -> bool:
    """Whether a host name or address is loopback."""
    return host == "ip6-localhost" or is_loopback(host)
