"""The application probe proxy: orchestrators check an application through it, whatever the mesh demands of callers.

    GET /PORT/PATH   an HTTP request to the application
    GET /tcp/PORT    a connection
    GET /grpc/PORT   the standard gRPC health check

Requests come from the address that a transparent proxy lets through.
"""

from __future__ import annotations

import socket
import ssl
import struct
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Final
from urllib.parse import unquote

from dp.http.client import Address, Failed, pass_address, request
from dp.http.messages import Request, ServerResponse
from mesh.proxies.types import PROBE_TTL

TIMEOUT_S: Final = 1.0
TIMEOUT_S_MAX: Final = 60.0
HEALTHY: Final = ServerResponse(200, "HEALTHY\n")
UNHEALTHY: Final = ServerResponse(503, "UNHEALTHY\n")
UNKNOWN: Final = ServerResponse(503, "UNKNOWN\n")
UNDECLARED: Final = ServerResponse(403, "the pod declares no such probe\n")
_SETTINGS: Final = "x-kuma-probes-"
# Of the connection to this proxy, not of the request.
_OWN_HEADERS: Final = frozenset(
    {"host", "connection", "accept-encoding", "content-length", "transfer-encoding"}
)


@dataclass(frozen=True, slots=True)
class ProbeProxy:
    """host: the proxy's own address, at which the application listens.

    declared: the only paths to serve, with their queries, since these requests bypass mTLS; None for all.
    """

    host: str
    declared: Sequence[str] | None = None

    def respond(self, asked: Request) -> ServerResponse:
        """Return the state of the application that a path names."""
        if self.declared is not None and _normal(asked.path) not in map(_normal, self.declared):
            return UNDECLARED
        kind, _, rest = asked.path.removeprefix("/").partition("/")
        text, is_http = (rest, False) if kind in ("tcp", "grpc") else (kind, True)
        if not text.isdecimal() or not 1 <= int(text[:6]) <= 65535:
            return UNKNOWN
        settings = {
            name.removeprefix(_SETTINGS): value
            for name, value in asked.headers.items()
            if name.startswith(_SETTINGS)
        }
        timeout_s = _timeout_s(settings)
        if is_http:
            return self._http(int(text), f"/{rest}", asked.headers, settings, timeout_s)
        try:
            with closing(self._connected(int(text), timeout_s)) as connection:
                is_healthy = kind == "tcp" or _serves(connection, settings.get("grpc-service", ""))
        except (OSError, EOFError):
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
        self, port: int, path: str, headers: Mapping[str, str], settings: Mapping[str, str], timeout_s: float
    ) -> ServerResponse:
        context = None
        if settings.get("scheme", "").upper() == "HTTPS":  # as orchestrators: any certificate will do
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        passed_on = {
            name: value
            for name, value in headers.items()
            if name not in _OWN_HEADERS and not name.startswith(_SETTINGS)
        }
        if "host" in settings:
            passed_on["Host"] = settings["host"]
        address = Address(host=self.host, port=port, context=context, source=pass_address(self.host))
        try:
            response = request(address, "GET", path, headers=passed_on, timeout_s=timeout_s, limit_bytes=0)
        except Failed:
            return UNHEALTHY
        return HEALTHY if 200 <= response.status < 400 else ServerResponse(response.status, UNHEALTHY.body)


def _normal(path: str) -> tuple[str, str]:
    """The path and the query, however a client escapes them."""
    path, _, query = path.partition("#")[0].partition("?")
    return unquote(path), unquote(query)


def _timeout_s(settings: Mapping[str, str]) -> float:
    text = settings.get("timeout", "")
    return min(float(text), TIMEOUT_S_MAX) if text[:9].isdecimal() and int(text[:9]) else TIMEOUT_S


# --- gRPC -------------------------------------------------------------------------------------------
# One request over HTTP/2 (RFC 9113). The library for gRPC can choose no source address, and needs a third of the
# runner's memory.

_DATA, _HEADERS, _RESET, _OPTIONS, _GOAWAY = 0, 1, 3, 4, 7
_END_STREAM, _END_HEADERS, _ACK = 1, 4, 1
_SERVING: Final = b"\x08\x01"  # HealthCheckResponse{status: SERVING}
_FRAME_BYTES_MAX: Final = 1 << 14


def _serves(connection: socket.socket, service: str) -> bool:
    """Whether grpc.health.v1.Health says that a service is SERVING. Raises OSError, EOFError."""
    name = service.encode()[:100]
    message = b"\x0a" + bytes([len(name)]) + name if name else b""
    fields = {
        ":method": "POST",
        ":scheme": "http",
        ":path": "/grpc.health.v1.Health/Check",
        ":authority": "localhost",
        "content-type": "application/grpc",
        "te": "trailers",
    }
    head = b"".join(b"\x00" + _text(field) + _text(value) for field, value in fields.items())
    body = struct.pack(">BI", 0, len(message)) + message
    connection.sendall(
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
        + _frame(_OPTIONS, 0, 0, b"")
        + _frame(_HEADERS, _END_HEADERS, 1, head)
        + _frame(_DATA, _END_STREAM, 1, body)
    )
    with connection.makefile("rb") as incoming:
        while True:
            size_high, size_low, kind, flags, _ = struct.unpack(">BHBBI", _exactly(incoming.read(9), 9))
            size = size_high << 16 | size_low
            if size > _FRAME_BYTES_MAX:
                return False
            content = _exactly(incoming.read(size), size)
            if kind == _OPTIONS and not flags & _ACK:
                connection.sendall(_frame(_OPTIONS, _ACK, 0, b""))
            elif kind == _DATA and content:
                return content[5:] == _SERVING
            elif kind in (_RESET, _GOAWAY) or (kind == _HEADERS and flags & _END_STREAM):
                return False


def _exactly(data: bytes, size: int) -> bytes:
    if len(data) < size:
        raise EOFError
    return data


def _frame(kind: int, flags: int, stream: int, content: bytes) -> bytes:
    return struct.pack(">BHBBI", 0, len(content), kind, flags, stream) + content


def _text(text: str) -> bytes:
    return bytes([len(text)]) + text.encode()
