"""An asynchronous client of the control plane's HTTP API, for fault injection and tests.

Each call sends one request to one replica, without failover, because a test has to know which replica
responded. The command line and users' programs use raftmesh/client, which does fail over.
"""

import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Any

import aiohttp
import orjson

from raftmesh.demo.client import read_response
from raftmesh_api.transport.responses import CONNECT_S, READ_BYTES, ApiResponse, Event, EventReader

# Raised by every call if the replica cannot be reached, or its response is incomplete.
FAILURES = (aiohttp.ClientError, TimeoutError)


class ApiClient:
    """An HTTP client of the API, used with `async with`. Each call takes a full URL, so it can reach any replica."""

    def __init__(
        self,
        *,
        token: str = "",
        headers: Mapping[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
        timeout_s: float | None = 60.0,
        read_timeout_s: float | None = None,
        connect_s: float = CONNECT_S,
        resends: bool = True,
    ) -> None:
        """Configure the client. Its connection pool is opened by `async with`.

        Args:
            token: The bearer token to send, or "" for none.
            headers: Headers that are added to every request.
            timeout_s: The time limit for a whole request, including the response body.
            read_timeout_s: The longest pause between two parts of a response.
            connect_s: The time limit for opening a connection.
            resends: Whether aiohttp may send a GET, PUT or DELETE again if the connection closes before its response.
        """
        self._resends = resends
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
        self._session._retry_connection = self._resends  # aiohttp has no public switch for this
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
        """Return a context manager that sends a request with an optional JSON body, and gives the unread response."""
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
        """Send a request and return the complete response, whatever its status.

        Raises:
            aiohttp.ClientError, TimeoutError: The replica cannot be reached, or its response is incomplete.
            ResponseTooLarge: The body exceeds the size limit.
        """
        async with self.open(method, url, body=body, params=params, headers=headers) as response:
            return await read_response(response)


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
