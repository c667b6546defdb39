"""A client of the replicas' HTTP API for the demo."""

import asyncio
import time
from collections.abc import Mapping, Sequence
from http.client import HTTPException
from typing import Any

import aiohttp

from raftmesh_api.headers import REQUEST_ID_HEADER
from raftmesh_api.transport.local_token import find_token
from raftmesh_api.transport.responses import CONNECT_S, READ_BYTES, ApiResponse, check_size, decoded_body

TIMEOUT_S = 10.0
RETRY_S = 0.05
# Raised by every call if the replica cannot be reached, or its response is incomplete.
FAILURES = (aiohttp.ClientError, TimeoutError)


class ApiError(Exception):
    """An error response, with its status and body."""

    def __init__(self, status: int, body: object) -> None:
        super().__init__(f"status {status}: {str(body)[:300]}")
        self.status = status


async def read_response(response: aiohttp.ClientResponse) -> ApiResponse:
    """Read a whole response, whatever its status. Raises ResponseTooLarge."""
    content = bytearray()
    async for chunk in response.content.iter_chunked(READ_BYTES):
        content += chunk
        check_size(content)
    return ApiResponse(response.status, decoded_body(content), response.headers)


class Api:
    """One client for all replicas, with their local tokens; `replica` is a base URL. All raise ApiError."""

    def __init__(self, timeout_s: float = TIMEOUT_S) -> None:
        self._timeout = aiohttp.ClientTimeout(total=timeout_s, sock_connect=CONNECT_S)
        self._credentials: dict[str, dict[str, str]] = {}  # headers, by replica

    async def __aenter__(self) -> Api:
        self._session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0), timeout=self._timeout)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._session.close()

    async def _ask(
        self,
        method: str,
        replica: str,
        path: str,
        document: Mapping[str, Any] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> ApiResponse:
        async def send() -> ApiResponse:
            sent = {**self._credentials.get(replica, {}), **(headers or {})}
            async with self._session.request(method, replica + path, json=document, headers=sent) as response:
                return await read_response(response)

        response = await send()
        if response.status == 401:  # the first request since the replica started
            try:
                access = await asyncio.to_thread(find_token, replica, None, TIMEOUT_S, TIMEOUT_S)
            except (OSError, HTTPException) as error:
                raise aiohttp.ClientConnectionError(str(error)) from error
            if access.token:
                self._credentials[replica] = {"Authorization": f"Bearer {access.token}"}
                response = await send()
        if response.status >= 300:
            raise ApiError(response.status, response.body)
        return response

    async def put(self, replica: str, path: str, document: Mapping[str, Any]) -> int:
        """Write through `replica`. Returns the log index of the write."""
        return (await self._ask("PUT", replica, path, document)).index

    async def get(self, replica: str, path: str) -> Any:
        return (await self._ask("GET", replica, path)).body

    async def delete(self, replica: str, path: str) -> None:
        await self._ask("DELETE", replica, path)

    async def post(self, replica: str, path: str, document: Mapping[str, Any]) -> Any:
        return (await self._ask("POST", replica, path, document)).body

    async def transact(self, replica: str, operations: Sequence[Mapping[str, Any]], request_id: str) -> None:
        """Write several resources in one transaction, which is applied once however often it is sent."""
        await self._ask(
            "POST", replica, "/transactions", {"operations": operations}, {REQUEST_ID_HEADER: request_id}
        )

    async def sign_in_link(self, replica: str) -> str:
        """Return a sign-in link to the web UI, valid until the replica stops and for at most 12 hours."""
        return replica + str((await self.post(replica, "/login/links?reusable=true", {}))["path"])

    async def dataplane_token(self, replica: str, mesh: str, name: str, **fields: Any) -> str:
        """Request a token for one proxy.

        Args:
            fields: Additional request fields, such as `dataplane` in place of the name.
        """
        body = {"mesh": mesh, "name": name, "validFor": "24h", **fields}
        return str(await self._once_present("POST", replica, "/tokens/dataplane", body))

    async def apply(self, replica: str, mesh: str, documents: Sequence[Mapping[str, Any]]) -> None:
        """Write resources in one transaction, once the replica has their mesh."""
        await self._once_present("GET", replica, f"/meshes/{mesh}")
        await self.post(
            replica,
            "/transactions",
            {"operations": [{"op": "put", "resource": document} for document in documents]},
        )

    async def _once_present(
        self, method: str, replica: str, path: str, body: Mapping[str, Any] | None = None
    ) -> Any:
        """Retry after a 404: a cluster that has just started may not have its mesh yet."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            try:
                return (await self._ask(method, replica, path, body)).body
            except ApiError as error:
                if error.status != 404 or time.monotonic() > deadline:
                    raise
            await asyncio.sleep(RETRY_S)

    async def ready(self, replica: str) -> bool:
        try:
            async with self._session.get(replica + "/ready") as response:
                return (await read_response(response)).status == 200
        except FAILURES:
            return False

    async def differences(self, replica: str) -> int:
        """Compare a replica's view with its store, and return the number of differences found since it started."""
        return int((await self.get(replica, "/consistent"))["differencesSinceStart"])

    async def leader(self, replicas: Sequence[str]) -> str | None:
        """Return the id of the leader that a quorum-holding replica among `replicas` knows."""
        for replica in replicas:
            try:
                status = await self.get(replica, "/cluster")
            except (ApiError, *FAILURES):
                continue
            if status["leader"] and status["hasQuorum"]:
                return str(status["leader"])
        return None
