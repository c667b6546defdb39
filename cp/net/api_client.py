"""An asynchronous client of our own HTTP API, for the demo, fault injection and benchmarks.

Each call sends one request to one replica. The caller decides about retries and other replicas: a test has to know
which replica responded. Commands and users have raftmesh/client, which fails over.
"""

from __future__ import annotations

import os
import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Any

import aiohttp
import orjson

from raftmesh_api.transport.responses import (
    CONNECT_S,
    READ_BYTES,
    ApiResponse,
    Event,
    EventReader,
    certificate_problem,
    check_size,
    decoded_body,
)

# Raised by every call if the replica cannot be reached, or its response is incomplete.
FAILURES = (aiohttp.ClientError, TimeoutError)


class ApiClient:
    """An async context manager. `url` in each call is the whole URL, so that one client serves all replicas."""

    def __init__(
        self,
        *,
        token: str = "",
        headers: Mapping[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
        timeout_s: float | None = 60.0,
        read_timeout_s: float | None = None,
        connect_s: float = CONNECT_S,
    ) -> None:
        """headers: of every request. timeout_s: for a complete response. read_timeout_s: between two parts of one."""
        self._headers = dict(headers or {})
        if token:
            self._headers["Authorization"] = f"Bearer {token}"
        self._tls = tls
        self._timeout = aiohttp.ClientTimeout(
            total=timeout_s, sock_connect=connect_s, sock_read=read_timeout_s
        )
        self._session: aiohttp.ClientSession | None = None

    async def __aenter__(self) -> ApiClient:
        connector = aiohttp.TCPConnector(limit=0, ssl=self._tls or True)
        self._session = aiohttp.ClientSession(
            connector=connector, timeout=self._timeout, headers=self._headers
        )
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()

    def open(
        self,
        method: str,
        url: str,
        *,
        body: Any = None,
        params: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> AbstractAsyncContextManager[aiohttp.ClientResponse]:
        """Send a request. The caller reads the body of the response."""
        assert self._session is not None, "use `async with`"
        sent = dict(headers or {})
        data = None
        if body is not None:
            data = orjson.dumps(body)
            sent["Content-Type"] = "application/json"
        return self._session.request(
            method, url, data=data, params=params, headers=sent, read_bufsize=READ_BYTES
        )

    async def ask(
        self,
        method: str,
        url: str,
        *,
        body: Any = None,
        params: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> ApiResponse:
        """Send a request and read the complete response, whatever its status. Raises FAILURES, ResponseTooLarge."""
        async with self.open(method, url, body=body, params=params, headers=headers) as response:
            return ApiResponse(response.status, await read_body(response), response.headers)


async def read_body(response: aiohttp.ClientResponse) -> Any:
    """Return the body as JSON, or as text if it is not JSON. Raises ResponseTooLarge."""
    content = bytearray()
    async for chunk in response.content.iter_chunked(READ_BYTES):
        content += chunk
        check_size(content)
    return decoded_body(content)


async def events(response: aiohttp.ClientResponse) -> AsyncIterator[Event]:
    """Yield the complete server-sent events of a stream. An event that a broken connection cut off is discarded.

    Raises aiohttp.ClientPayloadError for one larger than EVENT_BYTES_MAX.
    """
    reader = EventReader()
    async for data in response.content.iter_any():
        try:
            complete = reader.feed(data)
        except ValueError as error:
            raise aiohttp.ClientPayloadError(str(error)) from None
        for event in complete:
            yield event


def why(error: Exception, *, is_replica: bool = True) -> str:
    """Return the reason why a request failed, in the words of the system, e.g. "Connection refused".

    is_replica: whether the server is one, so that the remedy for a certificate is a flag of the command line.
    """
    if isinstance(error, TimeoutError):
        return "timed out"
    cause = getattr(error, "certificate_error", None)
    if is_replica and isinstance(cause, ssl.SSLCertVerificationError):
        return certificate_problem(cause)
    if isinstance(error, aiohttp.ClientConnectorError) and not isinstance(error, aiohttp.ClientSSLError):
        number = error.os_error.errno or 0
        return os.strerror(number) if number > 0 else error.os_error.strerror or str(error.os_error)
    return str(error) or type(error).__name__
