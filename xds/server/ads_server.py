"""The aggregated discovery service on grpc.aio: raw bytes in, raw bytes out.

Messages cross gRPC as bytes: responses are spliced from frames that all streams share, so letting
gRPC serialise objects would lose the sharing. No other module of this package depends on gRPC's API, except
grpc_wakeup.py; another transport has to provide `send` and `end`, and to call `on_message` (xds/server/stream.py).

    server = AdsServer(source, admission, gate=Gate(rate=200, burst=100))
    await server.start("127.0.0.1:0")        or "unix:/run/raftmesh/ads.sock"
    ...
    await server.stop()

Health streams (HDS) and load reports (LRS) use this port as well: see health.py and load_reports.py.

The options below change defaults of gRPC that lose proxies in a reconnect storm: it refuses streams beyond 1,000
that wait to be accepted, and cancels those that waited for 30 s; and it closes connections that ping "too often".
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

import grpc
import grpc.aio

from xds.config_source import (
    Admission,
    AdmitAll,
    ConfigSource,
    Freshness,
    StreamRefused,
    WatchToken,
    unwatched,
)
from xds.limits import (
    ACCEPT_WAIT_MAX_S,
    CLIENT_PING_INTERVAL_MIN_S,
    CONNECTION_IDLE_MAX_S,
    FIRST_REQUEST_TIMEOUT_S,
    KEEPALIVE_INTERVAL_S,
    KEEPALIVE_TIMEOUT_S,
    PENDING_STREAMS_HARD_MAX,
    PENDING_STREAMS_MAX,
    REQUEST_BYTES_MAX,
    UNVERIFIED_REQUEST_BYTES_MAX,
)
from xds.protocol.delta import DeltaSession
from xds.protocol.effects import Effect
from xds.protocol.session import Session
from xds.protocol.sotw import SotwSession
from xds.server.doubts import Doubts
from xds.server.grpc_wakeup import Moved, unblock
from xds.server.health import HealthSource, HealthStreams
from xds.server.load_reports import LoadSink, LoadStreams
from xds.server.pacing import Pacer
from xds.server.quota import Quota, too_many
from xds.server.relayed_address import client_of
from xds.server.stream import Observer, Stream
from xds.server.stream_admission import Gate

log = logging.getLogger(__name__)

SERVICE = "envoy.service.discovery.v3.AggregatedDiscoveryService"
DELTA_METHOD = "DeltaAggregatedResources"
SOTW_METHOD = "StreamAggregatedResources"
HEALTH_SERVICE = "envoy.service.health.v3.HealthDiscoveryService"
HEALTH_METHOD = "StreamHealthCheck"
LOAD_SERVICE = "envoy.service.load_stats.v3.LoadReportingService"
LOAD_METHOD = "StreamLoadStats"
STOPPING = "the control plane is stopping"

OPTIONS = (
    ("grpc.max_receive_message_length", REQUEST_BYTES_MAX),
    ("grpc.max_send_message_length", -1),
    ("grpc.server.max_pending_requests", PENDING_STREAMS_MAX),
    ("grpc.server.max_pending_requests_hard_limit", PENDING_STREAMS_HARD_MAX),
    ("grpc.server_max_unrequested_time_in_server", ACCEPT_WAIT_MAX_S),
    ("grpc.keepalive_time_ms", int(KEEPALIVE_INTERVAL_S * 1000)),
    ("grpc.keepalive_timeout_ms", int(KEEPALIVE_TIMEOUT_S * 1000)),
    ("grpc.http2.min_recv_ping_interval_without_data_ms", int(CLIENT_PING_INTERVAL_MIN_S * 1000)),
    ("grpc.http2.min_ping_interval_without_data_ms", int(CLIENT_PING_INTERVAL_MIN_S * 1000)),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.max_connection_idle_ms", int(CONNECTION_IDLE_MAX_S * 1000)),
    ("grpc.so_reuseport", 0),
)


HasValidToken = Callable[[Mapping[str, str]], bool]


def _always(headers: Mapping[str, str]) -> bool:
    return True


class _End(NamedTuple):
    code: grpc.StatusCode
    detail: str


class _GrpcTransport:
    """Queues messages until the handler writes them. Bounded by one response per type."""

    def __init__(self) -> None:
        self._out: asyncio.Queue[bytes | _End] = asyncio.Queue()
        self._ended = False

    def send(self, data: bytes) -> None:
        self._out.put_nowait(data)

    def end(self, code: str, detail: str) -> None:
        """End the call; only the first status counts. An error discards the messages that are still queued for a
        slow client: they may contain the certificate of a proxy whose token was revoked."""
        if self._ended:
            return
        self._ended = True
        while code != grpc.StatusCode.OK.name and not self._out.empty():
            self._out.get_nowait()
        self._out.put_nowait(_End(grpc.StatusCode[code], detail))

    async def next(self) -> bytes | _End:
        return await self._out.get()


class AdsServer:
    """Serves delta and state-of-the-world ADS from one source. Observers are notified of every stream."""

    def __init__(
        self,
        source: ConfigSource,
        admission: Admission | None = None,
        observers: Iterable[Observer] = (),
        control_plane: str = "",
        first_request_timeout: float = FIRST_REQUEST_TIMEOUT_S,
        gate: Gate | None = None,
        drain_rate: float = 0.0,
        freshness: Freshness | None = None,
        authentication: Admission | None = None,
        has_valid_token: HasValidToken = _always,
        health: HealthSource | None = None,
        loads: LoadSink | None = None,
        watch_token: WatchToken = unwatched,
    ) -> None:
        """has_valid_token: whether the headers of a stream contain a valid token, whose ever it is. If not, the
        stream may send short messages only until it is admitted.
        authentication: says whose a stream is without any effect; asked before a stream joins the queue of those
        that wait to be admitted, and for health streams.
        health: which health checks proxies run; none by default.
        loads: receives load reports; without one, proxies are told to report nothing.
        watch_token: for the streams of which observers are not notified.
        """
        self._freshness = freshness
        self._gate = gate if gate is not None else Gate()
        self._drain_rate = drain_rate
        self._source = source
        self._admission = admission if admission is not None else AdmitAll()
        self._health = HealthStreams(
            authentication or self._admission, first_request_timeout, health, watch_token
        )
        self._loads = LoadStreams(
            authentication or self._admission, first_request_timeout, loads, watch_token
        )
        self._authentication = authentication if authentication is not None else AdmitAll()
        self._has_valid_token = has_valid_token
        self._quota = Quota()
        self._doubts = Doubts()
        self._observers = (_QuotaObserver(self._quota), *observers)
        self._control_plane = control_plane
        self._first_request_timeout = first_request_timeout
        self._streams: dict[int, Stream] = {}
        self._idle = asyncio.Event()
        self._idle.set()
        self._stopping = asyncio.Event()
        self._server: grpc.aio.Server | None = None
        self._pacer = Pacer(lambda job: asyncio.get_running_loop().call_soon(job))

    def streams(self) -> Iterator[Stream]:
        """The open streams whose proxies were admitted."""
        return iter([stream for stream in self._streams.values() if stream.admitted])

    async def start(self, address: str) -> int:
        """Listen on "host:port" (0: any free port) or "unix:<path>". Returns the port.

        Raises OSError when the address cannot be bound.
        """
        self._server = grpc.aio.server(options=OPTIONS)
        try:
            unblock()
        except Moved as error:
            log.error("xDS server: proxies may wait a long time while this replica is busy: %s", error)
        handlers = {
            DELTA_METHOD: grpc.stream_stream_rpc_method_handler(self._handler(DeltaSession)),
            SOTW_METHOD: grpc.stream_stream_rpc_method_handler(self._handler(SotwSession)),
        }
        health = {HEALTH_METHOD: grpc.stream_stream_rpc_method_handler(self._serve_health)}
        loads = {LOAD_METHOD: grpc.stream_stream_rpc_method_handler(self._serve_loads)}
        self._server.add_generic_rpc_handlers(
            (
                grpc.method_handlers_generic_handler(SERVICE, handlers),
                grpc.method_handlers_generic_handler(HEALTH_SERVICE, health),
                grpc.method_handlers_generic_handler(LOAD_SERVICE, loads),
            )
        )
        try:
            port = self._server.add_insecure_port(address)
        except RuntimeError as error:
            raise OSError(f"{address}: cannot listen: {error}") from None
        await self._server.start()
        return port

    async def stop(self, grace: float = 1.0) -> None:
        """End all streams, so that proxies connect to another replica, and stop listening.

        Streams are ended at the drain rate, which keeps the other replicas from being overloaded, but within
        `grace` seconds.
        """
        self._stopping.set()
        self._health.end("UNAVAILABLE", STOPPING)
        self._loads.end("UNAVAILABLE", STOPPING)
        await self._drain(grace / 2)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(grace / 2):
                await self._idle.wait()  # so that each proxy receives the status of its stream
        if self._server is not None:
            await self._server.stop(grace)
            self._server = None

    async def _drain(self, grace: float) -> None:
        """End the streams one after the other, faster than the drain rate if `grace` is too short for it."""
        loop = asyncio.get_running_loop()
        started, streams = loop.time(), list(self._streams.values())
        rate = max(self._drain_rate, len(streams) / grace) if self._drain_rate and grace else 0.0
        for number, stream in enumerate(streams):
            if rate and (ahead := started + number / rate - loop.time()) > 0:
                await asyncio.sleep(ahead)
            stream.end("UNAVAILABLE", STOPPING)

    def _handler(self, session: type[Session]) -> Callable[[Any, Any], AsyncIterator[bytes]]:
        async def handle(requests: AsyncIterator[bytes], context: Any) -> AsyncIterator[bytes]:
            if self._stopping.is_set():
                await context.abort(grpc.StatusCode.UNAVAILABLE, STOPPING)
            if self._quota.full(address := client_of(context.peer())):
                await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, too_many(address))
            transport = _GrpcTransport()
            stream = self._open(session, transport, context)
            reader = asyncio.get_running_loop().create_task(
                _read(requests, stream, transport, self._has_valid_token)
            )
            try:
                while not isinstance(message := await transport.next(), _End):
                    yield message
                if message.code is not grpc.StatusCode.OK:
                    await context.abort(message.code, message.detail)
            finally:
                reader.cancel()
                stream.on_close()
                self._quota.end(stream)
                del self._streams[stream.id]
                if not self._streams:
                    self._idle.set()

        return handle

    async def _serve_health(self, requests: AsyncIterator[bytes], context: Any) -> None:
        if self._stopping.is_set():
            await context.abort(grpc.StatusCode.UNAVAILABLE, STOPPING)
        try:
            await self._health.serve(requests, _headers(context), client_of(context.peer()), context.write)
        except StreamRefused as refused:
            await context.abort(grpc.StatusCode[refused.code], refused.detail)

    async def _serve_loads(self, requests: AsyncIterator[bytes], context: Any) -> None:
        if self._stopping.is_set():
            await context.abort(grpc.StatusCode.UNAVAILABLE, STOPPING)
        try:
            # Not by `requests`, which keeps the last message while it waits for the next.
            await self._loads.serve(context.read, _headers(context), client_of(context.peer()), context.write)
        except StreamRefused as refused:
            await context.abort(grpc.StatusCode[refused.code], refused.detail)

    def _open(self, session: type[Session], transport: _GrpcTransport, context: Any) -> Stream:
        address = client_of(context.peer())
        stream = Stream(
            session(self._control_plane),
            transport,
            self._source,
            self._admission,
            _headers(context),
            self._observers,
            self._first_request_timeout,
            self._gate,
            self._pacer,
            address,
            self._freshness,
            self._authentication,
            self._doubts,
        )
        self._quota.begin(stream, address)
        self._streams[stream.id] = stream
        self._idle.clear()
        return stream


class _QuotaObserver:
    """An Observer that reports to the quota which proxy a stream belongs to."""

    def __init__(self, quota: Quota) -> None:
        self._quota = quota

    def stream_opened(self, stream: Stream) -> None:
        assert stream.node is not None
        self._quota.admit(stream, stream.node.id)

    def stream_effect(self, stream: Stream, effect: Effect) -> None:
        return

    def stream_closed(self, stream: Stream) -> None:
        return  # counted until its handler ends, which may wait for a client that does not read


def _headers(context: Any) -> dict[str, str]:
    metadata = context.invocation_metadata() or ()
    return {key: value for key, value in metadata if isinstance(value, str)}


async def _read(
    requests: AsyncIterator[bytes],
    stream: Stream,
    transport: _GrpcTransport,
    has_valid_token: HasValidToken,
) -> None:
    """Pass requests to the stream until the client half-closes; a broken connection cancels the handler."""
    try:
        async for message in requests:
            is_long = len(message) > UNVERIFIED_REQUEST_BYTES_MAX
            if is_long and not stream.admitted and not has_valid_token(stream.headers):
                stream.end("UNAUTHENTICATED", "request: too long for a stream without a valid token")
                return
            if not _take(stream, message):
                return
    except grpc.aio.AbortError:
        return  # the stream was ended from our side
    finally:
        transport.end("OK", "")


def _take(stream: Stream, message: bytes) -> bool:
    """Pass a request to the stream. Returns False if that failed and the stream was ended."""
    try:
        stream.on_message(message)
    except Exception:
        log.exception("stream of %s: processing a request failed", stream.node_id)
        stream.end("INTERNAL", "internal error while processing a request; search the control plane's log")
        return False
    return True
