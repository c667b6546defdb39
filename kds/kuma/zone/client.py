"""A zone's gRPC calls to Global, which share one channel. If one fails, all are closed, and the zone reconnects.

GlobalToZoneSync    Global sends its resources             run by KumaExchange, if Global runs Kuma
ZoneToGlobalSync    this zone sends its own
StreamXDSConfigs, StreamStats, StreamClusters              always opened, unless Global does not support them
                    Global asks about proxies
HealthCheck         repeated, at the interval that Global requests
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

import grpc
import grpc.aio

from kds.apply.writer import CopyWriter
from kds.kuma import messages
from kds.kuma.responding import RespondingSession
from kds.kuma.responding_call import serve_call
from kds.kuma.subscribing import SubscribingSession
from kds.kuma.subscribing_call import subscribe
from kds.kuma.zone.identity import ZoneIdentity
from kds.kuma.zone.link_check import reason_of
from kds.kuma.zone.ordered_reading import OrderedReading
from kds.kuma.zone.proxy_responses import Inspect, serve_requests
from kds.port import CallRefused, LiveViews, Read, Write, read_after
from mesh.tasks.concurrency import run_all

# Kuma's default, which applies unless Global requests another interval.
HEALTH_INTERVAL_S = 300.0
HEALTH_INTERVAL_S_MIN = 1.0
HEALTH_TIMEOUT_S = 30.0


class CallEnded(Exception):
    """A gRPC call to Global has terminated. The message names the method and the reason.

    Attributes:
        code: The name of the gRPC status.
    """

    def __init__(self, method: str, code: str, reason: str) -> None:
        super().__init__(f"{method.rpartition('/')[2]}: {reason}")
        self.code = code


@dataclass(frozen=True, slots=True)
class ZoneCalls:
    """Makes gRPC calls to Global, with the zone's identity and token as metadata."""

    channel: grpc.aio.Channel
    zone: ZoneIdentity

    async def stream(self, method: str, serve: Callable[[Read, Write], Awaitable[None]]) -> None:
        """Serve one stream until it ends. Raises CallEnded."""
        start: Any = self.channel.stream_stream(method, None, None)
        call: Any = start(metadata=self.zone.metadata)

        async def read() -> bytes | None:
            return await call.read() or None  # gRPC's EOF marker is falsy too.

        try:
            await serve(read, call.write)
            raise CallEnded(method, "OK", "Global has closed the stream")
        except CallRefused as refused:
            raise CallEnded(method, refused.code, refused.detail) from refused
        except grpc.aio.AioRpcError as error:
            raise CallEnded(method, error.code().name, reason_of(error)) from error
        except asyncio.InvalidStateError as error:  # A write after the call has terminated.
            code = await call.code()
            raise CallEnded(method, code.name, f"{await call.details()} ({code.name})") from error
        finally:
            call.cancel()

    async def report_health(self) -> float:
        """Report that the zone is alive. Returns the seconds until the next report. Raises CallEnded."""
        check: Any = self.channel.unary_unary(messages.HEALTH_CHECK, None, None)
        try:
            response = await check(b"", metadata=self.zone.metadata, timeout=HEALTH_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.UNIMPLEMENTED:
                return HEALTH_INTERVAL_S
            raise CallEnded(messages.HEALTH_CHECK, error.code().name, reason_of(error)) from error
        interval = messages.parse(messages.HealthResponse, response).interval
        wanted_s = interval.seconds + interval.nanos / 1e9
        return max(wanted_s, HEALTH_INTERVAL_S_MIN) if wanted_s > 0 else HEALTH_INTERVAL_S


async def run_connection(calls: ZoneCalls, inspect: Inspect, exchange: Callable[[], Awaitable[None]]) -> None:
    """Run the resource sync, the proxy inspection streams and the health checks concurrently. Raise the first failure.

    The first call is a health check, since gRPC loses the reason why a stream is refused if something is written to it
    at that moment.
    """
    next_s = await calls.report_health()

    async def report_health() -> None:
        pause_s = next_s
        while True:
            await asyncio.sleep(pause_s)
            pause_s = await calls.report_health()

    inspections = (
        calls.stream(method, partial(serve_requests, method, inspect)) for method in messages.INSPECTIONS
    )
    await run_all(exchange(), *map(_optional, inspections), report_health())


@dataclass(slots=True, kw_only=True)
class KumaExchange:
    """Syncs a zone's resources in both directions with a Kuma global control plane.

    Attributes:
        introduced: Is called with Global's first request.
        identified: Is called with Global's cluster ID (see OrderedReading). Nothing is stored until it returns.
    """

    live: LiveViews
    sending: RespondingSession
    receiving: SubscribingSession
    copies: CopyWriter
    introduced: Callable[[bytes], None]
    identified: Callable[[str], Awaitable[None]]

    async def run(self, calls: ZoneCalls) -> None:
        """Exchange resources until a call ends. Raises CallEnded."""
        await run_all(
            calls.stream(messages.GLOBAL_TO_ZONE, self._receive),
            calls.stream(messages.ZONE_TO_GLOBAL, self._send),
        )

    async def _receive(self, read: Read, write: Write) -> None:
        ordered = OrderedReading(read, self.identified)
        await subscribe(self.receiving, self.copies, self.live, ordered.read, write)

    async def _send(self, read: Read, write: Write) -> None:
        if (first := await read()) is None:
            return
        self.introduced(first)
        await serve_call(self.sending, self.live, read_after([first], read), write)


async def _optional(call: Awaitable[None]) -> None:
    """Await a call, and ignore its failure if Global does not implement the method."""
    try:
        await call
    except CallEnded as ended:
        if ended.code != "UNIMPLEMENTED":
            raise
