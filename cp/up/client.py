"""A client of the replicas' HTTP API for the demo."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from typing import Any

from cp.http.api_client import FAILURES, ApiClient
from cp.http.api_response import Answer
from cp.http.headers import REQUEST_ID_HEADER

TIMEOUT_S = 10.0
RETRY_S = 0.05


class ApiError(Exception):
    """An error response, with its status and body."""

    def __init__(self, status: int, body: object) -> None:
        super().__init__(f"status {status}: {str(body)[:300]}")
        self.status = status


class Api:
    """One client for all replicas; `replica` in each call is a base URL. All raise ApiError."""

    def __init__(self) -> None:
        self._client = ApiClient(timeout_s=TIMEOUT_S)

    async def __aenter__(self) -> Api:
        await self._client.__aenter__()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._client.close()

    async def _ask(self, method: str, url: str, document: Mapping[str, Any] | None = None) -> Answer:
        answer = await self._client.ask(method, url, body=document)
        if answer.status >= 300:
            raise ApiError(answer.status, answer.body)
        return answer

    async def put(self, replica: str, path: str, document: Mapping[str, Any]) -> int:
        """Write through `replica`. Returns the log index of the write."""
        return (await self._ask("PUT", replica + path, document)).index

    async def get(self, replica: str, path: str) -> Any:
        return (await self._ask("GET", replica + path)).body

    async def delete(self, replica: str, path: str) -> None:
        await self._ask("DELETE", replica + path)

    async def post(self, replica: str, path: str, document: Mapping[str, Any]) -> Any:
        return (await self._ask("POST", replica + path, document)).body

    async def transact(self, replica: str, operations: Sequence[Mapping[str, Any]], request_id: str) -> None:
        """Write several resources in one transaction, which is applied once however often it is sent."""
        headers = {REQUEST_ID_HEADER: request_id}
        url, body = f"{replica}/transactions", {"operations": operations}
        answer = await self._client.ask("POST", url, body=body, headers=headers)
        if answer.status >= 300:
            raise ApiError(answer.status, answer.body)

    async def dataplane_token(self, replica: str, mesh: str, name: str, **fields: Any) -> str:
        """A token for one proxy. fields: of the request, such as `dataplane` in place of the name.

        Retries after a 404: a cluster that has just started may not have its default mesh yet.
        """
        body = {"mesh": mesh, "name": name, "validFor": "24h", **fields}
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            try:
                return str(await self.post(replica, "/tokens/dataplane", body))
            except ApiError as error:
                if error.status != 404 or time.monotonic() > deadline:
                    raise
            await asyncio.sleep(RETRY_S)

    async def ready(self, replica: str) -> bool:
        try:
            return (await self._client.ask("GET", replica + "/ready")).status == 200
        except FAILURES:
            return False

    async def differences(self, replica: str) -> int:
        """The number of resources in which a replica's view ever differed from its store; compares them again."""
        return int((await self.get(replica, "/consistent"))["differencesSinceStart"])

    async def leader(self, replicas: Sequence[str]) -> str | None:
        """The id of the leader that a quorum-holding replica among `replicas` knows."""
        for replica in replicas:
            try:
                status = await self.get(replica, "/cluster")
            except (ApiError, *FAILURES):
                continue
            if status["leader"] and status["hasQuorum"]:
                return str(status["leader"])
        return None
