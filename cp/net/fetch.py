"""Send HTTP requests from the control plane to other servers: Vault, login providers, Envoys, workers and replicas.

No server may exhaust the control plane's memory or redirect its credentials. So every request has a time limit, every
body has a size limit, redirects are returned instead of followed, and nothing is decompressed.
"""

import os
import ssl
import urllib.request
from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager, suppress
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import aiohttp
import msgspec

from raftmesh_api.transport.urls import is_confidential


class FetchError(Exception):
    """An HTTP request got no usable response. The message begins with the URL, and quotes neither body."""


class Redirected(FetchError):
    """The server responded with a redirect instead of JSON."""


class Response[T](NamedTuple):
    """The status code and the complete body of an HTTP response, which may be an error response."""

    status: int
    body: T


def open_session(
    *,
    timeout_s: float,
    connect_timeout_s: float | None = None,
    read_timeout_s: float | None = None,
    tls: ssl.SSLContext | bool = True,
    connector: aiohttp.BaseConnector | None = None,
) -> aiohttp.ClientSession:
    """Return an HTTP client session with timeouts and without decompression. The caller must close it.

    Args:
        timeout_s: The time limit for each request, including the response body.
        read_timeout_s: The longest pause between two parts of a response.
        tls: The context that verifies servers, or True to use the system's CAs.
        connector: A custom connector, such as for a Unix socket or another resolver. With it, `tls` is ignored.
    """
    return aiohttp.ClientSession(
        connector=connector or aiohttp.TCPConnector(ssl=tls),
        timeout=aiohttp.ClientTimeout(
            total=timeout_s, sock_connect=connect_timeout_s, sock_read=read_timeout_s
        ),
        headers={"Accept-Encoding": "identity"},
        auto_decompress=False,
    )


def outbound_proxy(url: str) -> str | None:
    """Return the proxy that HTTPS_PROXY and NO_PROXY select for a server outside the cluster, if any.

    aiohttp's `trust_env` would also send the passwords in ~/.netrc, and show plain requests for localhost, with their
    tokens, to the proxy in HTTP_PROXY.

    Raises:
        FetchError: HTTPS_PROXY is invalid. The message does not quote it, because it can contain a password.
    """
    server = urlsplit(url).netloc
    is_local = is_confidential(f"http://{server}")
    proxy = urllib.request.getproxies().get("https")
    if not proxy or is_local or urllib.request.proxy_bypass(server):
        return None
    if "://" not in proxy:
        proxy = f"http://{proxy}"
    with suppress(ValueError):
        parts = urlsplit(proxy)
        if parts.scheme in ("http", "https") and parts.hostname and parts.port != 0:
            return proxy
    raise FetchError(
        f"{url}: HTTPS_PROXY must be http://[USER:PASSWORD@]HOST:PORT, with a URL-encoded password"
    )


def send(
    session: aiohttp.ClientSession,
    url: str,
    *,
    params: Mapping[str, str] | None = None,
    headers: Mapping[str, str] | None = None,
    data: bytes | Mapping[str, str] | None = None,
    json: object = None,
    proxy: str | None = None,
) -> AbstractAsyncContextManager[aiohttp.ClientResponse]:
    """Return a context manager that sends a GET, or a POST if there is a body, and gives the unread response.

    Redirects are not followed, and aiohttp's errors are passed on.

    Args:
        data: The raw request body, or the fields of a form.
    """
    method = "GET" if data is None and json is None else "POST"
    return session.request(
        method, url, params=params, headers=headers, data=data, json=json, proxy=proxy, allow_redirects=False
    )


async def read_at_most(response: aiohttp.ClientResponse, bytes_max: int) -> bytes:
    """Read a response's body, and return at most its first `bytes_max` bytes."""
    body = bytearray()
    while len(body) < bytes_max and (chunk := await response.content.readany()):
        body += chunk
    del body[bytes_max:]
    return bytes(body)


async def fetch(
    session: aiohttp.ClientSession, url: str, *, bytes_max: int, **request: Any
) -> Response[bytes]:
    """Send an HTTP request, and return the status and body of its response.

    Args:
        request: The keyword arguments of `send`.

    Raises:
        FetchError: The server cannot be reached, is too slow, or sends more than `bytes_max` bytes.
    """
    try:
        async with send(session, url, **request) as response:
            body = await read_at_most(response, bytes_max + 1)
    except aiohttp.ClientHttpProxyError as error:
        # aiohttp's own message has the proxy's URL, which can contain a password.
        raise FetchError(f"{url}: the proxy in HTTPS_PROXY responded with status {error.status}") from None
    except (aiohttp.ClientError, OSError) as error:
        route = " through the proxy in HTTPS_PROXY" if request.get("proxy") else ""
        raise FetchError(f"{url}{route}: {why(error)}") from error
    if len(body) > bytes_max:
        raise FetchError(f"{url}: the response exceeds {bytes_max} bytes")
    return Response(response.status, body)


def why(error: Exception) -> str:
    """Return a short reason why a request failed, such as the operating system's "Connection refused"."""
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, aiohttp.ClientConnectorError) and not isinstance(error, aiohttp.ClientSSLError):
        number = error.os_error.errno or 0
        return os.strerror(number) if number > 0 else error.os_error.strerror or str(error.os_error)
    return str(error) or type(error).__name__


async def fetch_json[T](
    session: aiohttp.ClientSession, url: str, body_type: type[T], *, bytes_max: int, **request: Any
) -> Response[T]:
    """Send an HTTP request as `fetch` does, and decode the response's JSON body as `body_type`.

    Raises:
        FetchError: The request failed, or the body is not JSON of that type.
    """
    status, body = await fetch(session, url, bytes_max=bytes_max, **request)
    try:
        return Response(status, msgspec.json.decode(body, type=body_type))
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        if 300 <= status < 400:
            raise Redirected(f"{url}: status {status}: redirects are not followed") from None
        raise FetchError(f"{url}: status {status} without the expected JSON object") from None
