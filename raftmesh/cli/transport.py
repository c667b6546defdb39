"""One HTTP request of a command, with Python's own client.

Most commands send one request and exit. Importing aiohttp and asyncio would take as long as all the rest of such a
command (ADR 56). Commands that follow a stream use cp/net/api_client.py.
"""

from __future__ import annotations

import base64
import contextlib
import ssl
import time
from collections.abc import Mapping
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection, IncompleteRead
from typing import Any, NamedTuple
from urllib.parse import SplitResult, quote, unquote, urljoin, urlsplit

from cp.auth.login.local_token import LocalAccess, find_token
from cp.net.api_response import CONNECT_S, READ_BYTES, Answer, certificate_problem, check_size, decoded_body

REDIRECTS_MAX = 10
_REDIRECTS = (301, 302, 303, 307, 308)
_REDIRECTS_OF_WRITES = (307, 308)  # the others would turn a write into a GET
_CREDENTIALS = ("authorization", "cookie", "proxy-authorization")
_ALLOWED_IN_TARGET = "/?%!$&'()*+,;=:@"


class RequestFailed(Exception):
    """There is no complete response. The text is the reason in the words of the system, e.g. "Connection refused"."""


class Request(NamedTuple):
    """url: with its query. body: None for a request without one."""

    method: str
    url: str
    headers: Mapping[str, str]
    body: bytes | None = None


def send(request: Request, tls: ssl.SSLContext | None, timeout_s: float) -> Answer:
    """Send a request, follow redirects, and read the complete response, whatever its status.

    timeout_s: for all of that; 0 for no limit. Raises RequestFailed, AnswerTooLarge.
    """
    deadline = time.monotonic() + timeout_s if timeout_s > 0 else None
    for name, value in request.headers.items():
        if "\n" in value or "\r" in value:  # the error of http.client would print the value, such as a token
            raise RequestFailed(f"header {name}: must not contain a line break")
    try:
        for _ in range(REDIRECTS_MAX):
            answer = _exchange(request, tls, deadline)
            followed = _REDIRECTS if request.method == "GET" else _REDIRECTS_OF_WRITES
            if answer.status not in followed or "Location" not in answer.headers:
                return answer
            request = _redirected(request, answer.headers["Location"])
    except (OSError, HTTPException, ValueError) as error:
        raise RequestFailed(_reason(error)) from None
    raise RequestFailed(f"more than {REDIRECTS_MAX} redirects")


def local_access(url: str, tls: ssl.SSLContext | None, timeout_s: float) -> LocalAccess:
    """The local token for a base URL, if there is one. timeout_s: 0 for no limit. Raises RequestFailed."""
    try:
        return find_token(url, tls, min(CONNECT_S, timeout_s or CONNECT_S), timeout_s or None)
    except (OSError, HTTPException, ValueError) as error:
        raise RequestFailed(_reason(error)) from None


def _reason(error: Exception) -> str:
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, IncompleteRead):
        return "the response is incomplete"
    if isinstance(error, ssl.SSLCertVerificationError):
        return certificate_problem(error)
    if isinstance(error, OSError):
        return error.strerror or str(error)
    return "the response is not valid HTTP" if isinstance(error, HTTPException) else str(error)


def _redirected(request: Request, location: str) -> Request:
    """The request to the new location; without credentials if that is another server."""
    url, headers = urljoin(request.url, location), request.headers
    if urlsplit(url)[:2] != urlsplit(request.url)[:2]:
        headers = {name: value for name, value in headers.items() if name.lower() not in _CREDENTIALS}
    return request._replace(url=url, headers=headers)


def _exchange(request: Request, tls: ssl.SSLContext | None, deadline: float | None) -> Answer:
    url = urlsplit(request.url)
    target = quote((url.path or "/") + (f"?{url.query}" if url.query else ""), safe=_ALLOWED_IN_TARGET)
    headers = {name: value.encode() for name, value in {**_basic_auth(url), **request.headers}.items()}
    with contextlib.closing(
        _connection(url, tls, min(CONNECT_S, _left_s(deadline) or CONNECT_S))
    ) as connection:
        connection.connect()
        socket = connection.sock
        socket.settimeout(_left_s(deadline))
        # A server that refuses a large body may answer and close before it has read all of it.
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            connection.request(request.method, target, request.body, headers)
        with HTTPResponse(socket, method=request.method) as response:
            socket.settimeout(_left_s(deadline))
            response.begin()
            content = bytearray()
            while chunk := response.read1(READ_BYTES):
                content += chunk
                check_size(content)
                socket.settimeout(_left_s(deadline))
            if response.length:
                raise IncompleteRead(bytes(content), response.length)
            received: Any = response.headers  # a mapping that ignores case, in all but its type
            return Answer(response.status, decoded_body(content), received)


def _connection(url: SplitResult, tls: ssl.SSLContext | None, connect_s: float) -> HTTPConnection:
    if url.scheme not in ("http", "https") or not url.hostname:
        raise ValueError("not an HTTP URL")
    if url.scheme == "https":
        return HTTPSConnection(url.hostname, url.port or 443, timeout=connect_s, context=tls)
    return HTTPConnection(url.hostname, url.port or 80, timeout=connect_s)


def _basic_auth(url: SplitResult) -> dict[str, str]:
    if url.username is None:
        return {}
    credentials = f"{unquote(url.username)}:{unquote(url.password or '')}"
    return {"Authorization": f"Basic {base64.b64encode(credentials.encode()).decode()}"}


def _left_s(deadline: float | None) -> float | None:
    """Seconds until the deadline; None without one. Raises TimeoutError after it."""
    if deadline is None:
        return None
    if (left_s := deadline - time.monotonic()) <= 0:
        raise TimeoutError
    return left_s
