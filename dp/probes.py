"""The application probe proxy: orchestrators check an application through it, whatever the mesh demands of callers.

    GET /PORT/PATH          an HTTP request to the application, for a probe or a lifecycle hook
    GET /tcp/PORT           a connection
    GET /grpc/PORT          the standard gRPC health check
    GET /scrape/PORT/PATH   the application's metrics; the only response whose body is passed on

Requests come from the address that a transparent proxy lets through.
"""

import re
import socket
import string
import threading
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import quote, unquote, urljoin, urlsplit

from dp.grpc_health import is_serving
from dp.http.client import Address, Failed, Response, pass_address, request, unverified_context
from dp.http.messages import NO_RESPONSE, Request, ServerResponse
from mesh.proxies.declared_probes import allowed_headers
from mesh.proxies.types import PROBE_TTL

TIMEOUT_S: Final = 1.0
TIMEOUT_S_MAX: Final = 60.0
# A hook has no timeout of its own: it ends with the pod's grace period.
HOOK_TIMEOUT_S: Final = 86_400.0
SCRAPE: Final = "/scrape/"
SCRAPE_BYTES_MAX: Final = 32 << 20
# Each takes memory, and anybody can ask for one.
SCRAPES_AT_ONCE: Final = 4
REQUESTS_MAX: Final = 10  # in a chain of redirects, as for the kubelet
_REDIRECTS: Final = (301, 302, 303, 307, 308)
# Other headers could make the application serve another path or host.
_HARMLESS_HEADERS: Final = (
    "accept",
    "accept-encoding",
    "authorization",
    "user-agent",
    "x-prometheus-scrape-timeout-seconds",
)
HEALTHY: Final = ServerResponse(200, "HEALTHY\n")
UNHEALTHY: Final = ServerResponse(503, "UNHEALTHY\n")
UNKNOWN: Final = ServerResponse(503, "UNKNOWN\n")
UNDECLARED: Final = ServerResponse(403, "the pod declares no such probe\n")
_SETTINGS: Final = "x-kuma-probes-"
# These headers describe the connection to the probe proxy, and are not forwarded.
_OWN_HEADERS: Final = frozenset(
    {"host", "connection", "accept-encoding", "content-length", "transfer-encoding"}
)


@dataclass(frozen=True, slots=True)
class ProbeProxy:
    """Forwards probes, lifecycle hooks and scrapes to the application.

    Attributes:
        host: The proxy's own address, at which the application listens.
        declared: The only paths to serve, with their queries and headers, since these requests bypass mTLS; None for
            all.
    """

    host: str
    declared: Sequence[str] | None = None
    _scrapes: threading.Semaphore = field(default_factory=lambda: threading.Semaphore(SCRAPES_AT_ONCE))

    def respond(self, asked: Request) -> ServerResponse:
        """Run the requested probe or scrape, if it is allowed, and return its result."""
        if any("\r" in value or "\n" in value for value in asked.headers.values()):
            return ServerResponse(400, "a header must not span several lines\n")
        if self.declared is None:
            return self._probe(asked)
        declared = [path for path in self.declared if _normal(path) == _normal(asked.path)]
        if declared and declared[0].startswith(SCRAPE):
            # Not the client's spelling of the path, which the application might read differently.
            return self._scrape(declared[0], asked.headers)
        declared = [path for path in declared if _segments(path) == _segments(asked.path)]
        if not declared:
            return UNDECLARED
        # The application may trust a header that only its sidecar can set for other requests.
        choices = [allowed_headers(path, asked.headers) for path in declared]
        matching = [headers for headers in choices if headers is not None]
        if not matching:
            return UNDECLARED
        return self._probe(Request(asked.path, max(matching, key=len)), has_declared_headers=True)

    def _probe(self, asked: Request, *, has_declared_headers: bool = False) -> ServerResponse:
        kind, _, rest = asked.path.partition("#")[0].removeprefix("/").partition("/")
        text, is_http = (rest, False) if kind in ("tcp", "grpc") else (kind, True)
        if not text.isdecimal() or not 1 <= int(text[:6]) <= 65535:
            return UNKNOWN
        settings = {
            name.removeprefix(_SETTINGS): value
            for name, value in asked.headers.items()
            if name.startswith(_SETTINGS)
        }
        if is_http:
            return self._http(int(text), f"/{rest}", asked.headers, settings, has_declared_headers)
        try:
            with closing(self._connected(int(text), _timeout_s(settings))) as connection:
                is_healthy = kind == "tcp" or is_serving(connection, settings.get("grpc-service", ""))
        except OSError, EOFError:
            return UNHEALTHY
        return HEALTHY if is_healthy else UNHEALTHY

    def _connected(self, port: int, timeout_s: float) -> socket.socket:
        """Connect with the TTL for which the redirection rules choose the source address of probes."""
        if ":" in self.host:
            connection = socket.socket(socket.AF_INET6)
            connection.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS, PROBE_TTL)
        else:
            connection = socket.socket(socket.AF_INET)
            connection.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, PROBE_TTL)
        try:
            connection.settimeout(timeout_s)
            connection.bind((pass_address(self.host), 0))
            connection.connect((self.host, port))
        except BaseException:
            connection.close()
            raise
        return connection

    def _http(
        self,
        port: int,
        path: str,
        headers: Mapping[str, str],
        settings: Mapping[str, str],
        has_declared_headers: bool,
    ) -> ServerResponse:
        passed_on = {
            name: value
            for name, value in headers.items()
            if name not in _OWN_HEADERS and not name.startswith(_SETTINGS)
        }
        if "host" in settings:
            passed_on["Host"] = settings["host"]
        scheme = "https" if settings.get("scheme", "").upper() == "HTTPS" else "http"
        is_hook = "hook" in settings
        timeout_s = HOOK_TIMEOUT_S if is_hook else _timeout_s(settings)
        # With other headers, the client could choose the target of a redirect, and so reach an undeclared path.
        follows = has_declared_headers or passed_on.keys() <= set(_HARMLESS_HEADERS)
        try:
            response = self._get(
                self._url(scheme, port, path), passed_on, timeout_s, follows_redirects=follows
            )
        except Failed:
            # For the kubelet, a hook has succeeded if it gets any response.
            return NO_RESPONSE if is_hook else UNHEALTHY
        return HEALTHY if 200 <= response.status < 400 else ServerResponse(response.status, UNHEALTHY.body)

    def _scrape(self, declared: str, headers: Mapping[str, str]) -> ServerResponse:
        """Forward a scrape, within the concurrency limit.

        It counts until its response is sent, because the body stays in memory while a client reads slowly.
        """
        self._scrapes.acquire()
        try:
            return self._metrics(declared, headers)._replace(release=self._scrapes.release)
        except BaseException:
            self._scrapes.release()
            raise

    def _metrics(self, declared: str, headers: Mapping[str, str]) -> ServerResponse:
        port, _, path = declared.removeprefix(SCRAPE).partition("/")
        passed_on = {name: headers[name] for name in _HARMLESS_HEADERS if name in headers}
        url = self._url("http", int(port), f"/{path}")
        try:
            response = self._get(url, passed_on, TIMEOUT_S_MAX, limit_bytes=SCRAPE_BYTES_MAX)
        except Failed:
            return ServerResponse(502, f"the application does not respond at port {port}\n")
        if len(response.body) > SCRAPE_BYTES_MAX:
            return ServerResponse(502, f"the metrics are larger than {SCRAPE_BYTES_MAX >> 20} MiB\n")
        encoding = response.headers.get("Content-Encoding")
        return ServerResponse(
            response.status,
            response.body,
            content_type=response.headers.get("Content-Type", "text/plain"),
            headers={"Content-Encoding": encoding} if encoding else {},
        )

    def _url(self, scheme: str, port: int, path: str) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{scheme}://{host}:{port}{path}"

    def _get(
        self,
        url: str,
        headers: Mapping[str, str],
        timeout_s: float,
        *,
        limit_bytes: int = 0,
        follows_redirects: bool = True,
    ) -> Response:
        """Request a URL of the application. Like the kubelet, follow redirects to the same host. Raises Failed."""
        redirects = _REDIRECTS if follows_redirects else ()
        try:
            for _ in range(REQUESTS_MAX):
                parts = urlsplit(url)
                path = f"{parts.path}?{parts.query}" if parts.query else parts.path
                address = self._address(parts.scheme, parts.port)
                response = request(
                    address, "GET", path, headers=headers, timeout_s=timeout_s, limit_bytes=limit_bytes
                )
                location = response.headers.get("Location") if response.status in redirects else None
                url = urljoin(url, quote(location, safe=string.punctuation)) if location else ""
                if urlsplit(url).hostname != parts.hostname:
                    return response
        except ValueError as error:
            raise Failed("invalid redirect") from error
        raise Failed("too many redirects")

    def _address(self, scheme: str, port: int | None) -> Address:
        # As for orchestrators, any certificate will do.
        context = unverified_context() if scheme == "https" else None
        port = port or (443 if context else 80)
        return Address(host=self.host, port=port, context=context, source=pass_address(self.host))


def _normal(path: str) -> tuple[str, str]:
    """The path and the query, however a client escapes them."""
    path, _, query = path.partition("#")[0].partition("?")
    return unquote(path), unquote(query)


def _segments(path: str) -> list[str]:
    """The delimiters of a path and its query, and the unescaped text between them. Escaping changes their meaning."""
    return [unquote(segment) for segment in re.split("([/?&=])", path.partition("#")[0])]


def _timeout_s(settings: Mapping[str, str]) -> float:
    text = settings.get("timeout", "")
    return min(float(text), TIMEOUT_S_MAX) if text[:9].isdecimal() and int(text[:9]) else TIMEOUT_S
