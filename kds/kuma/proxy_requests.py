"""Sends Global's requests for a proxy's configuration dump, statistics or clusters to the proxy's zone.

The zone opens one stream for each request type. Responses that arrive after a timeout are ignored. A raftmesh Global
also sends its own queries to raftmesh zones on the statistics stream.
"""

import asyncio
import uuid
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from kds.kuma import messages
from kds.port import Write
from mesh.resource import ResourceKey

# A zone answers within 10 s, also if the proxy does not respond.
RESPONSE_TIMEOUT_S = 15.0
QUERY_PREFIX = "raftmesh.io/"
"""The `resource_type` prefix of a query to the zone's control plane. Its `resource_name` is the query as JSON."""


class Aspect(NamedTuple):
    """The gRPC method and message classes for one type of proxy inspection: configuration, statistics or clusters.

    Attributes:
        field: The name of the response field that holds the result.
    """

    method: str
    request: type[Any]
    response: type[Any]
    field: str


ASPECTS: Final[Mapping[str, Aspect]] = {
    "xds": Aspect(messages.CONFIGS, messages.ConfigRequest, messages.ConfigResponse, "config"),
    "stats": Aspect(messages.STATS, messages.StatsRequest, messages.StatsResponse, "stats"),
    "clusters": Aspect(messages.CLUSTERS, messages.ClustersRequest, messages.ClustersResponse, "clusters"),
}
"""The types of proxy inspection, by the last segment of their HTTP API path."""
BY_METHOD: Final = {aspect.method: aspect for aspect in ASPECTS.values()}
_FORMATS = {"text": 0, "json": 1}


class CannotInspect(Exception):
    """A request for a proxy's Envoy admin data has failed. The message gives the reason, often from the zone."""


class ProxyRequests:
    """Sends proxy inspection requests to a zone on one stream, and matches the responses by request ID."""

    def __init__(self, method: str, write: Write) -> None:
        self._aspect = BY_METHOD[method]
        self._write = write
        self._waiting: dict[str, asyncio.Future[bytes]] = {}
        self._writing = asyncio.Lock()

    async def ask(self, proxy: ResourceKey, options: Mapping[str, str]) -> bytes:
        """Request a proxy's Envoy admin data from its zone, and return the response body.

        Args:
            proxy: The proxy's key in its own zone.
            options: The query parameters of the HTTP API request.

        Raises:
            CannotInspect: The format is unsupported, or the zone reported an error, timed out or disconnected.
        """
        format = options.get("format", "text")
        if format not in _FORMATS:
            raise CannotInspect(f"format: {format[:40]!r} is not available through Global; use text or json")
        request = self._aspect.request(
            request_id=str(uuid.uuid4()),
            resource_type=proxy.kind,
            resource_name=proxy.name,
            resource_mesh=proxy.mesh,
        )
        fields = request.DESCRIPTOR.fields_by_name
        if "include_eds" in options and "include_eds" in fields:
            request.include_eds = True
        if "usedonly" in options and "used_only" in fields:
            request.used_only = True
        if "format" in fields:
            request.format = _FORMATS[format]
        answered: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._waiting[request.request_id] = answered
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                async with self._writing:
                    await self._write(messages.serialize(request))
                return await answered
        except TimeoutError:
            raise CannotInspect(f"the zone did not respond within {RESPONSE_TIMEOUT_S:g} s") from None
        finally:
            self._waiting.pop(request.request_id, None)

    def answered(self, data: bytes) -> None:
        """Complete the pending request that a zone's response belongs to. Raises CallRefused if it is malformed."""
        response = messages.parse_from_peer(self._aspect.response, data)
        waiting = self._waiting.get(response.request_id)
        if waiting is None or waiting.done():
            return
        if response.error:
            waiting.set_exception(CannotInspect(response.error))
        else:
            waiting.set_result(bytes(getattr(response, self._aspect.field)))

    def close(self) -> None:
        """Fail all pending requests with CannotInspect, because the stream has closed."""
        for waiting in self._waiting.values():
            if not waiting.done():
                waiting.set_exception(CannotInspect("the connection with the zone was lost"))
