"""The gRPC server for Envoy's aggregated discovery service (ADS).

Handlers read and write encoded messages. Responses are concatenated from encoded resources that all streams share, and
that sharing would be lost if a gRPC library serialized an object for each response.

    server = AdsServer(source, admission)
    protocol = server.protocol(address)      # for each accepted connection
    ...
    await server.stop()

The same port serves health discovery (health.py), statistics (stat_reports.py) and load reports (load_reports.py).
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from functools import partial

from xds.config_source import ConfigSource, StreamRefused
from xds.limits import FIRST_REQUEST_TIMEOUT_S
from xds.protocol.delta import DeltaSession
from xds.protocol.session import Session
from xds.protocol.sotw import SotwSession
from xds.server.call_budgets import CallBudgets
from xds.server.grpc_call import Call
from xds.server.grpc_connection import ConnectionBudgets, GrpcConnection
from xds.server.health import HealthSource, HealthStreams
from xds.server.load_reports import LoadSink, LoadStreams
from xds.server.quota import Quota
from xds.server.stream import Observer, Stream, StreamContext
from xds.server.stream_admission import Admission, Peer

log = logging.getLogger(__name__)

SERVICE = "envoy.service.discovery.v3.AggregatedDiscoveryService"
DELTA_METHOD = "DeltaAggregatedResources"
SOTW_METHOD = "StreamAggregatedResources"
HEALTH_SERVICE = "envoy.service.health.v3.HealthDiscoveryService"
HEALTH_METHOD = "StreamHealthCheck"
LOAD_SERVICE = "envoy.service.load_stats.v3.LoadReportingService"
LOAD_METHOD = "StreamLoadStats"
STOPPING = "the control plane is stopping"

type Method = Callable[[Call, Callable[[str], None]], Awaitable[None]]
_ONLY_GRPC = (
    "over HTTP/2, the control plane's port for proxies serves only gRPC; let the load balancer pass TCP through, or "
    "forward all requests whose content type is not application/grpc over HTTP/1.1"
)


class AdsServer:
    """A gRPC server for delta and state-of-the-world ADS, health discovery (HDS) and load reporting (LRS).

    Args:
        source: Provides the configuration of each proxy.
        admission: Authenticates, rate-limits and registers new streams.
        observers: Are notified of the events of every ADS stream.
        control_plane: The value of `control_plane.identifier` in discovery responses.
        first_request_timeout: The seconds after which a stream that has sent no request is ended.
        drain_rate: The number of ADS streams that are ended per second at shutdown; 0 ends all at once.
        health: Decides which health checks proxies run. By default, they run none.
        loads: Receives load reports. By default, proxies are told to report nothing.
        methods: Handlers of additional gRPC methods, by path. Each gets the call, and a function that it must call with
            the node ID once it has authenticated the proxy.
    """

    unbuffered = True  # ADS connections are mostly idle; see cp.net.listener.GrpcService

    def __init__(
        self,
        source: ConfigSource,
        admission: Admission,
        observers: Iterable[Observer] = (),
        *,
        control_plane: str = "",
        first_request_timeout: float = FIRST_REQUEST_TIMEOUT_S,
        drain_rate: float = 0.0,
        health: HealthSource | None = None,
        loads: LoadSink | None = None,
        methods: Mapping[str, Method] | None = None,
    ) -> None:
        self._drain_rate = drain_rate
        self.budgets = ConnectionBudgets()
        self.cpu = self.budgets.addresses
        self.call_budgets = CallBudgets(admission.token_id, admission.streams_per_token)
        self._quota = Quota()
        self._context = StreamContext(source, admission, tuple(observers), first_request_timeout)
        self._control_plane = control_plane
        self._streams: dict[int, Stream] = {}
        self._stopping = asyncio.Event()
        self._connections: dict[GrpcConnection, Callable[[], None]] = {}
        self._calls: set[asyncio.Task[None]] = set()
        self._others: set[Call] = set()
        handlers: Mapping[str, Method] = {
            f"/{HEALTH_SERVICE}/{HEALTH_METHOD}": HealthStreams(
                admission, first_request_timeout, health
            ).serve,
            f"/{LOAD_SERVICE}/{LOAD_METHOD}": LoadStreams(admission, first_request_timeout, loads).serve,
            **(methods or {}),
        }
        self._methods: Mapping[str, Callable[[Call], Awaitable[None]]] = {
            f"/{SERVICE}/{DELTA_METHOD}": partial(self._discover, DeltaSession),
            f"/{SERVICE}/{SOTW_METHOD}": partial(self._discover, SotwSession),
            **{path: partial(self._call, method) for path, method in handlers.items()},
        }

    def streams(self) -> Iterator[Stream]:
        """Return an iterator over the open ADS streams that have been admitted."""
        return iter([stream for stream in self._streams.values() if stream.admitted])

    def protocol(self, address: str = "", on_lost: Callable[[], None] = lambda: None) -> asyncio.Protocol:
        """Return an asyncio protocol that serves gRPC on one accepted connection.

        Args:
            address: The client's IP address, or "" if it is unknown.
            on_lost: Called when the connection has closed.
        """
        connection = GrpcConnection(
            self._accept, lambda lost: self._connections.pop(lost)(), address, self.budgets
        )
        self._connections[connection] = on_lost
        return connection

    async def stop(self, grace: float = 1.0) -> None:
        """End all streams, so that the proxies connect to another replica, and close the connections.

        ADS streams are ended at the drain rate, so that the other replicas are not overloaded. The rate is raised if
        that is necessary to finish within `grace` seconds.
        """
        self._stopping.set()
        for call in self._others:
            call.end("UNAVAILABLE", STOPPING)
        await self._drain(grace / 2)
        if self._calls:
            await asyncio.wait(self._calls, timeout=grace / 2)  # so that each proxy receives its status
        for connection in list(self._connections):
            connection.close()
        for task in self._calls:
            task.cancel()
        await asyncio.gather(*self._calls, return_exceptions=True)

    async def _drain(self, grace: float) -> None:
        """End the ADS streams at the drain rate, or faster if they would otherwise outlast `grace` seconds."""
        loop = asyncio.get_running_loop()
        started, streams = loop.time(), list(self._streams.values())
        rate = max(self._drain_rate, len(streams) / grace) if self._drain_rate and grace else 0.0
        for number, stream in enumerate(streams):
            if rate and (ahead := started + number / rate - loop.time()) > 0:
                await asyncio.sleep(ahead)
            stream.end("UNAVAILABLE", STOPPING)

    def _accept(self, path: str, call: Call) -> None:
        self.call_budgets.begin(call)
        task = asyncio.get_running_loop().create_task(self._serve(path, call))
        self._calls.add(task)
        task.add_done_callback(self._calls.discard)

    async def _serve(self, path: str, call: Call) -> None:
        try:
            if self._stopping.is_set():
                raise StreamRefused("UNAVAILABLE", STOPPING)
            if path not in self._methods:
                if not call.headers.get("content-type", "").startswith("application/grpc"):
                    call.refuse_as_http(_ONLY_GRPC)
                    return
                raise StreamRefused("UNIMPLEMENTED", f"{path:.200}: this port has no such method")
            await self._methods[path](call)
            call.end("OK", "")
        except StreamRefused as refused:
            call.end(refused.code, refused.detail)
        except Exception:
            log.exception("stream from %s: %s failed", call.address, path)
            call.end("INTERNAL", "internal error; search the control plane's log")
        finally:
            self.call_budgets.forget(call)

    async def _call(self, method: Method, call: Call) -> None:
        self._others.add(call)
        try:
            await method(call, partial(self._admit, call))
        finally:
            self._others.remove(call)

    def _admit(self, call: Call, node_id: str) -> None:
        """Count an authenticated call against its token's limits. Raises StreamRefused if it has too many streams."""
        call.authenticated(node_id)
        self.call_budgets.admit(call)

    async def _discover(self, session: type[Session], call: Call) -> None:
        """Serve one ADS call: pass its requests to a new `Stream` until either side ends it."""

        def admit(node_id: str) -> None:
            self._admit(call, node_id)
            self._quota.admit(call, node_id)

        with self._quota.counting(call, call.address):
            peer = Peer(call.headers, call.address, call.authenticated, admit)
            stream = Stream(session(self._control_plane), call, peer, self._context)
            self._streams[stream.id] = stream
            try:
                while _take(stream, await call.read_several()):
                    pass
                await call.drain()
            finally:
                stream.on_close()
                del self._streams[stream.id]


def _take(stream: Stream, requests: list[bytes]) -> bool:
    """Pass requests to a stream, and return whether to continue reading.

    The result is False if there are no requests, or if processing them failed, which ends the stream.
    """
    if not requests:
        return False
    try:
        stream.on_message(*requests)
    except Exception:
        log.exception("stream of %s: processing a request failed", stream.node_id)
        stream.end("INTERNAL", "internal error while processing a request; search the control plane's log")
        return False
    return True
