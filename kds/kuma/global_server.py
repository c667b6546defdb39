"""Global's gRPC server for zones: KDSSyncService and GlobalKDSService on grpc.aio, with messages as raw bytes.

A zone opens six calls on one connection, in any order. Each is served independently, because a load balancer may route
them to different replicas. `Zones` authenticates and serves the calls. This module handles metadata, limits, pings and
final statuses.

- Kuma pings every 15 s, and in bursts while data flows. gRPC would disconnect such a client by default.
- A stream always ends with an error status and a reason: Kuma treats a normal end of ZoneToGlobalSync as success, and
  does not reconnect.
- An unauthenticated call is rejected before any of its messages is read or decompressed. gRPC does both before it calls
  a unary handler, so the health check is served as a stream, whose empty request is never read.
- Rejections are reported to `Zones`, so that Global's operator sees them too.
"""

import asyncio
import contextlib
import hashlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol
from urllib.parse import unquote

import grpc
import grpc.aio

from kds.kuma import messages
from kds.kuma.zone.identity import KEY_HEADER, LOG_HEADER
from kds.port import CallRefused, Read, Write
from mesh.tasks.concurrency import race

log = logging.getLogger(__name__)

STOPPING = "the control plane is stopping; connect to another replica"
ZONE_HEADER = "client-id"
FEATURES_HEADER = "features"
_LOG_CHARS_MAX = 300
CLUSTER_HEADER = "cluster-id"
# A dead connection is detected after the interval plus the timeout.
PING_INTERVAL_S = 15.0
PING_TIMEOUT_S = 10.0
CLIENT_PING_INTERVAL_MIN_S = 1.0
PING_STRIKES_MAX = 100
# The most concurrent calls per connection. A zone needs six, plus one for raftmesh's event stream.
CALLS_MAX = 32
# gRPC itself rejects messages above this multiple of the size limit, without notifying the handler.
HARD_LIMIT = 4
# These statuses are not reported, because the zone has not caused them.
_UNREPORTED = ("UNAVAILABLE", "CANCELLED", "UNIMPLEMENTED")
# How long a connection without calls stays open, such as that of a client that never authenticates.
IDLE_S_MAX = 30.0
# When many zones come back at once, their calls queue. gRPC would cancel those that wait for 30 s: their zones would
# begin again, and wait longer still.
QUEUED_S_MAX = 300


@dataclass(eq=False)
class ZoneCall:
    """One gRPC call from a zone that Global has admitted.

    Attributes:
        method: The full method name, from kds.kuma.messages.
        connection: An identifier that all calls on one connection share.
        client: The client's IP address.
        has_token: Whether the zone has authenticated with a token.
        headers: The call's metadata.
        read: Returns the next message, or None at the end of the stream.
        write: Sends a message, and waits if the client is slow.
    """

    zone: str
    method: str
    connection: str
    client: str
    features: frozenset[str]
    has_token: bool
    headers: Mapping[str, str] = field(repr=False)
    read: Read = field(repr=False)
    write: Write = field(repr=False)
    ended: asyncio.Future[CallRefused] = field(repr=False)

    @property
    def cluster(self) -> str:
        """The id of the zone's cluster if it runs raftmesh, else ""."""
        return self.headers.get(CLUSTER_HEADER, "")

    @property
    def log(self) -> str:
        """The identity of the zone's log; "" for Kuma."""
        return unquote(self.headers.get(LOG_HEADER, ""))[:_LOG_CHARS_MAX]

    @property
    def key_hash(self) -> str:
        """The SHA-256 of the secret of the zone's cluster if it runs raftmesh, else ""."""
        key = self.headers.get(KEY_HEADER, "")
        return hashlib.sha256(key.encode()).hexdigest() if key else ""

    def end(self, code: str, detail: str) -> None:
        """End the call with a status. Only the first one counts."""
        if not self.ended.done():
            self.ended.set_result(CallRefused(code, detail))


class Zones(Protocol):
    """The callbacks through which Global's KDS server authenticates and serves zones."""

    def admit(self, zone: str, headers: Mapping[str, str], client: str, connection: str) -> bool:
        """Authenticate a call, and return whether it has a valid zone token. Raises CallRefused to reject it.

        Args:
            client: The client's IP address.
            connection: An identifier that all calls on one connection share.
        """
        ...

    def refused(self, zone: str, client: str, refused: CallRefused) -> None:
        """Record that a call was rejected or aborted because of an error by the zone. Called for each such call.

        Args:
            client: The client's IP address.
        """
        ...

    async def serve(self, call: ZoneCall) -> None:
        """Serve a stream until the zone ends it. Raises CallRefused."""
        ...

    async def check_health(self, call: ZoneCall) -> float:
        """Record that a zone is alive. Returns the seconds until its next check, 0 for the zone's choice."""
        ...


class GlobalServer:
    """The gRPC server on which Global accepts KDS calls from zones.

    Args:
        register: Adds further services to the same port.
        client_of: Maps gRPC's `peer()` to the client's address.
        on_admission: Is called for each call with its `peer()`, and with whether it was admitted.
    """

    def __init__(
        self,
        zones: Zones,
        message_bytes_max: int = messages.MESSAGE_BYTES_MAX,
        register: Callable[[grpc.aio.Server], None] = lambda server: None,
        client_of: Callable[[str], str] = str,
        on_admission: Callable[[str, bool], None] = lambda peer, is_admitted: None,
    ) -> None:
        self._on_admission = on_admission
        self._zones = zones
        self._message_bytes_max = message_bytes_max
        self._register = register
        self._client_of = client_of
        self._calls: set[ZoneCall] = set()
        self._stopping = False
        self._server: grpc.aio.Server | None = None

    async def start(self, address: str) -> int:
        """Listen on "host:port" (0: any free port) or "unix:<path>". Returns the port. Raises OSError."""
        self._server = grpc.aio.server(
            options=_options(self._message_bytes_max), compression=grpc.Compression.Gzip
        )
        stream = grpc.stream_stream_rpc_method_handler
        streams = (messages.GLOBAL_TO_ZONE, messages.ZONE_TO_GLOBAL)
        handlers = {method: stream(self._handler(method)) for method in (*streams, *messages.INSPECTIONS)}
        handlers[messages.HEALTH_CHECK] = grpc.stream_unary_rpc_method_handler(self._check_health)
        by_service: dict[str, dict[str, Any]] = {}
        for method, handler in handlers.items():
            _, service, name = method.split("/")
            by_service.setdefault(service, {})[name] = handler
        self._server.add_generic_rpc_handlers(
            tuple(grpc.method_handlers_generic_handler(name, methods) for name, methods in by_service.items())
        )
        self._register(self._server)
        try:
            port = self._server.add_insecure_port(address)
        except RuntimeError as error:
            raise OSError(f"{address}: cannot listen: {error}") from None
        await self._server.start()
        return port

    async def stop(self, grace: float = 1.0) -> None:
        """End all calls, so that zones connect to another replica, and stop listening."""
        self._stopping = True
        for call in list(self._calls):
            call.end("UNAVAILABLE", STOPPING)
        if self._server is not None:
            await self._server.stop(grace)
            self._server = None

    def admitted(self, method: str, context: Any) -> ZoneCall:
        """Authenticate a gRPC call, report the result to `on_admission`, and return its ZoneCall.

        Raises CallRefused.
        """
        try:
            call = self._call(method, context)
        except CallRefused:
            self._on_admission(context.peer(), False)
            raise
        self._on_admission(call.connection, True)
        return call

    def _call(self, method: str, context: Any) -> ZoneCall:
        if self._stopping:
            raise CallRefused("UNAVAILABLE", STOPPING)
        metadata = [
            (key, value) for key, value in context.invocation_metadata() or () if isinstance(value, str)
        ]
        headers = dict(metadata)
        zone = headers.get(ZONE_HEADER, "")
        if not zone:
            raise CallRefused("INVALID_ARGUMENT", f'"{ZONE_HEADER}" is not present in metadata')
        if sum(key == "authorization" for key, _ in metadata) > 1:
            raise CallRefused("UNAUTHENTICATED", "authorization: must be sent once")
        client = self._client_of(context.peer())

        async def read() -> bytes | None:
            message = await context.read() or None  # gRPC's EOF marker is falsy too.
            if message is not None and len(message) > self._message_bytes_max:
                raise CallRefused(
                    "RESOURCE_EXHAUSTED",
                    f"a message has {len(message)} bytes, more than the {self._message_bytes_max} of Global's "
                    "multizone.global.kds.maxMsgSize",
                )
            return message

        return ZoneCall(
            zone=zone,
            method=method,
            connection=context.peer(),
            client=client,
            features=frozenset(value for key, value in metadata if key == FEATURES_HEADER),
            has_token=self._zones.admit(zone, headers, client, context.peer()),
            headers=headers,
            read=read,
            write=context.write,
            ended=asyncio.get_running_loop().create_future(),
        )

    @contextlib.asynccontextmanager
    async def opened(self, method: str, context: Any) -> AsyncIterator[ZoneCall]:
        """Authenticate a call to another service on this port, and track it as open for the duration of the context.

        Raises:
            CallRefused: The call was rejected, or Global has aborted it with `ZoneCall.end`.
        """
        call, task = self.admitted(method, context), asyncio.current_task()
        assert task is not None
        try:
            await self._open(call, context)
            call.ended.add_done_callback(lambda _: task.cancel())
            yield call
        except asyncio.CancelledError:
            if not call.ended.done():
                raise
            task.uncancel()
            raise call.ended.result() from None
        finally:
            self._calls.discard(call)
            call.ended.cancel()

    def _handler(self, method: str) -> Callable[[Any, Any], Awaitable[None]]:
        async def handle(requests: Any, context: Any) -> None:
            try:
                call = self.admitted(method, context)
            except CallRefused as refused:
                await self._refuse(context, refused)
            else:
                await self._refuse(context, await self._served(call, context))

        return handle

    async def _refuse(self, context: Any, refused: CallRefused) -> None:
        """End a call with a status. Raises grpc.aio.AbortError."""
        self.report(context, refused)
        await context.abort(grpc.StatusCode[refused.code], refused.detail)

    def report(self, context: Any, refused: CallRefused) -> None:
        """Report a failed call to `Zones`, unless its status shows that the zone has not caused the failure."""
        if refused.code not in _UNREPORTED:
            zone = str(dict(context.invocation_metadata() or ()).get(ZONE_HEADER, ""))
            self._zones.refused(zone, self._client_of(context.peer()), refused)

    async def _open(self, call: ZoneCall, context: Any) -> None:
        """Count a stream as open, and send its headers.

        grpcio would send them with the first message, and cannot send a status if that write is cancelled.
        """
        self._calls.add(call)
        await context.send_initial_metadata(())

    async def _served(self, call: ZoneCall, context: Any) -> CallRefused:
        """Serve a call. Returns the status with which it ends."""
        try:
            await self._open(call, context)
            await race(self._zones.serve(call), call.ended)
            if call.ended.done():
                return call.ended.result()
        except CallRefused as refused:
            return refused
        except Exception:
            log.exception("zone %s: %s failed", call.zone, call.method)
            return CallRefused("INTERNAL", "internal error; search the log of the global control plane")
        finally:
            self._calls.discard(call)
        return CallRefused("UNAVAILABLE", "the zone has closed the stream")

    async def _check_health(self, requests: Any, context: Any) -> bytes:
        try:
            interval_s = await self._zones.check_health(self.admitted(messages.HEALTH_CHECK, context))
        except CallRefused as refused:
            await self._refuse(context, refused)
        response = messages.HealthResponse()
        if interval_s:
            response.interval.seconds = int(interval_s)
            response.interval.nanos = int(interval_s % 1 * 1e9)
        return messages.serialize(response)


def _options(message_bytes_max: int) -> tuple[tuple[str, int], ...]:
    return (
        ("grpc.max_receive_message_length", HARD_LIMIT * message_bytes_max),
        ("grpc.max_send_message_length", -1),
        ("grpc.max_concurrent_streams", CALLS_MAX),
        ("grpc.keepalive_time_ms", int(PING_INTERVAL_S * 1000)),
        ("grpc.keepalive_timeout_ms", int(PING_TIMEOUT_S * 1000)),
        ("grpc.http2.ping_timeout_ms", int(PING_TIMEOUT_S * 1000)),
        ("grpc.keepalive_permit_without_calls", 1),
        ("grpc.http2.max_pings_without_data", 0),
        ("grpc.http2.min_recv_ping_interval_without_data_ms", int(CLIENT_PING_INTERVAL_MIN_S * 1000)),
        ("grpc.http2.min_ping_interval_without_data_ms", int(CLIENT_PING_INTERVAL_MIN_S * 1000)),
        ("grpc.http2.max_ping_strikes", PING_STRIKES_MAX),
        ("grpc.max_connection_idle_ms", int(IDLE_S_MAX * 1000)),
        ("grpc.server_max_unrequested_time_in_server", QUEUED_S_MAX),
        ("grpc.so_reuseport", 0),
    )
