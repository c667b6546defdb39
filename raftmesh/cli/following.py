"""Follow a stream of the API across broken connections and dead replicas, without gaps or duplicates.

A server-sent event is complete when its empty line has arrived: what a broken connection truncated is requested
again. The stream resumes after the last complete commit, snapshot or bookmark, at whichever address
answers. The first connection has to succeed; later ones are retried until the command is interrupted.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Mapping

import orjson

from cp.net.api_client import FAILURES, ApiClient, Event, decoded, events, why
from cp.net.api_response import CONNECT_S
from mesh.backoff import Backoff
from raftmesh.cli.client import TRY_ANOTHER, Target, target_of, tls_context
from raftmesh.cli.contexts import ControlPlane
from raftmesh.cli.errors import CommandError, Unreachable
from raftmesh.cli.transport import RequestFailed

SILENCE_S = 60.0  # idle streams carry bookmarks more often than that
RETRY_S_MIN, RETRY_S_MAX = 0.1, 5.0
_TRY_ANOTHER = (429, *TRY_ANOTHER)
COMPACTED = "--since {}: the changes after this index were compacted; start again without --since"


class StreamLost(Exception):
    """A stream ended, or could not be had here; another address may have it."""


class Follower:
    """One stream of one command."""

    def __init__(self, control_plane: ControlPlane, path: str, params: Mapping[str, str]) -> None:
        self._control_plane = control_plane
        self._path = path
        self._params = dict(params) | {"watch": "true"}
        self._connected = False

    async def messages(self) -> AsyncIterator[Event]:
        """Yield snapshots and commits, endlessly. Raises CommandError."""
        backoff = Backoff(RETRY_S_MIN, RETRY_S_MAX)
        tls = tls_context(self._control_plane)
        async with ApiClient(tls=tls, timeout_s=None, read_timeout_s=SILENCE_S) as api:
            while True:
                failures: list[str] = []
                for address in self._control_plane.addresses:
                    began_at = self._params.get("since")
                    try:
                        target = await asyncio.to_thread(
                            target_of, self._control_plane, address, tls, CONNECT_S
                        )
                        async for message in self._stream(api, target):
                            yield message
                    except (StreamLost, RequestFailed, *FAILURES) as error:
                        failures.append(f"{address}: {why(error)}")
                    if self._params.get("since") != began_at:
                        backoff.succeeded()
                await self._between(failures, backoff.failed())

    async def _between(self, failures: list[str], pause_s: float) -> None:
        """After all addresses failed: raise Unreachable if none ever answered, else warn and wait."""
        reasons = "; ".join(failures)
        if not self._connected:
            raise Unreachable(f"cannot reach the control plane: {reasons}")
        print(f"Warning: the stream was interrupted, reconnecting: {reasons}", file=sys.stderr)
        await asyncio.sleep(pause_s)

    async def _stream(self, api: ApiClient, target: Target) -> AsyncIterator[Event]:
        async with api.open(
            "GET", target.url + self._path, params=self._params, headers=target.headers
        ) as response:
            if response.status in _TRY_ANOTHER:
                raise StreamLost(f"status {response.status}")
            if response.status == 410:
                raise CommandError(COMPACTED.format(self._params.get("since", "")))
            if response.status != 200:
                raise target.error(response.status, await decoded(response))
            self._connected = True
            async for event in events(response):
                if event.name == "compacted":
                    raise CommandError(COMPACTED.format(self._params.get("since", event.index)))
                if event.name != "bookmark":
                    yield event
                if event.name != "snapshot" or orjson.loads(event.data)["last"]:
                    self._params["since"] = str(event.index)
        raise StreamLost("the stream ended")
