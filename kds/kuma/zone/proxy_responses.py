"""Answers Global's requests for the Envoy configuration dump, statistics or clusters of a proxy in this zone.

The zone opens a stream for each, on which Global sends requests (kds/kuma/proxy_requests.py). They are answered in
parallel and in any order, each once: a Global that runs Kuma ends the stream when it gets a response for which it no
longer waits.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from kds.kuma.messages import MESSAGE_BYTES_MAX, parse_from_peer, serialize
from kds.kuma.proxy_requests import ASPECTS, BY_METHOD, QUERY_PREFIX, CannotInspect
from kds.port import Read, Write
from mesh.resource import ResourceKey

log = logging.getLogger(__name__)

# Kuma's Global gives up after 10 s.
TIMEOUT_S = 9.0
REQUESTS_MAX = 100
_KINDS = ("Dataplane", "ZoneIngress", "ZoneEgress")
_JSON = 1
_HEAD_BYTES = 1 << 10

type Inspect = Callable[[ResourceKey, str, Mapping[str, str]], Awaitable[bytes]]
"""Returns the response of a proxy's Envoy. The arguments are the proxy, the last part of the path in our API (a key of
proxy_requests.ASPECTS), and the query. Raises CannotInspect."""


async def serve_requests(
    method: str,
    inspect: Inspect,
    read: Read,
    write: Write,
) -> None:
    """Answer Global's proxy inspection requests concurrently, until the stream closes.

    Errors of `read` are passed on. A failure to send a response is only logged.

    Raises:
        CallRefused: A request is malformed.
    """
    free = asyncio.Semaphore(REQUESTS_MAX)
    writing = asyncio.Lock()

    async def respond(request: Any) -> None:
        try:
            response = await respond_to(method, request, inspect)
            async with writing:
                await write(response)
        finally:
            free.release()

    responses: set[asyncio.Future[None]] = set()

    def done(response: asyncio.Future[None]) -> None:
        responses.discard(response)
        if not response.cancelled() and response.exception() is not None:
            log.debug(
                "failed to respond to a request from Global: %s", response.exception()
            )  # the stream has ended

    try:
        while (data := await read()) is not None:
            request = parse_from_peer(BY_METHOD[method].request, data)
            await free.acquire()
            started = asyncio.ensure_future(respond(request))
            responses.add(started)
            started.add_done_callback(done)
    finally:
        for task in responses:
            task.cancel()
        await asyncio.gather(*responses, return_exceptions=True)


async def respond_to(method: str, request: Any, inspect: Inspect) -> bytes:
    """Return the response to one request: the result, or the reason why there is none."""
    aspect, path = BY_METHOD[method], _PATHS[method]
    key = ResourceKey(request.resource_type, request.resource_mesh, request.resource_name)
    response: dict[str, Any] = {"request_id": request.request_id}
    try:
        if key.kind not in _KINDS and not key.kind.startswith(QUERY_PREFIX):
            raise CannotInspect(f"resource_type: {key.kind[:80]!r} is not a proxy kind")
        async with asyncio.timeout(TIMEOUT_S):
            result = await inspect(key, path, _query(request))
        if len(result) > MESSAGE_BYTES_MAX - _HEAD_BYTES:
            size = f"{len(result) >> 20} MiB, more than Global accepts"
            raise CannotInspect(f"the response has {size}; ask the zone's control plane")
        response[aspect.field] = result
    except CannotInspect as error:
        response["error"] = str(error)
    except TimeoutError:
        response["error"] = f"{key.kind} {key.name[:253]}: no response within {TIMEOUT_S:g} s"
    return serialize(aspect.response(**response))


_PATHS = {aspect.method: path for path, aspect in ASPECTS.items()}


def _query(request: Any) -> dict[str, str]:
    """Convert the options in a proxy inspection request to the equivalent HTTP API query parameters."""
    parameters = {}
    if getattr(request, "include_eds", False):
        parameters["include_eds"] = "true"
    if getattr(request, "used_only", False):
        parameters["usedonly"] = "true"
    if getattr(request, "format", None) == _JSON:
        parameters["format"] = "json"
    return parameters
