"""Creates and runs the dp-server of one worker: bootstrap, admission, registration, xDS."""

import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Protocol

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware

from cp.auth.pod_tokens import PodTokens
from cp.auth.token_watch import TokenWatch
from cp.net.listener import DpServer
from cp.pki.certificates.server_tls import proxies_context, read_certificates, server_files, trust_anchors
from cp.proxies.lifecycle.connections import Connections
from cp.proxies.lifecycle.health_checks import HealthChecks
from cp.proxies.lifecycle.listening import ListeningObserver
from cp.proxies.lifecycle.registration import Registrar
from cp.proxies.lifecycle.reporting import CertificateOf, Reporter
from cp.proxies.server.balance import Balancer, send_away_while_cut_off
from cp.proxies.server.bootstrap import Bootstrap, Settings
from cp.proxies.server.enrollment import Enroller
from cp.proxies.server.refusals import RecordingAuthenticator, Refusals
from cp.proxies.server.replica_list import ReplicaList
from cp.proxies.server.runner_reports import RunnerReports
from cp.proxies.server.stream_authorization import BootstrapAdmission, TokenAdmission
from cp.proxies.server.token_renewal import TokenRenewal
from cp.proxies.server.token_watch import ProxyTokens
from cp.proxies.server.xds_metrics import XdsMetrics
from cp.runtime.audit import RefusalLog
from cp.runtime.metrics import Metrics
from cp.runtime.provenance import wall_time
from cp.runtime.settings.schema import Config
from cp.runtime.view.catch_up import CatchUp
from cp.runtime.view.live import LiveView
from mesh.records.loading import Caller, Place
from raftstore.port import Store, Workers
from xds.config_source import WatchToken
from xds.envoy.proxies.mesh_sources import MeshSources
from xds.limits import FIRST_REQUEST_TIMEOUT_S
from xds.server import stat_reports
from xds.server.ads_server import AdsServer, Method
from xds.server.idle import IdleQueue
from xds.server.load_reports import LoadSink
from xds.server.stream import Observer
from xds.server.stream_admission import Admission, Peer, RateLimiter

type MoreMethods = Callable[[stat_reports.Authenticate, WatchToken], Mapping[str, Method]]
"""Returns further gRPC methods by their paths, which check tokens with these functions."""


class TrafficSink(stat_reports.StatSink, LoadSink, Protocol):
    """Receives the statistics and the load reports of proxies.

    Attributes:
        on_calls: The sink calls it with the destinations that a report shows to be in use, each with its Unix time.
    """

    on_calls: Callable[[Caller, Mapping[Place, float]], object]

    def stats_interval_s(self) -> float:
        """Return how often a proxy that starts now sends statistics; 0 while it must send load reports."""


class HeldStreams(Observer, Protocol):
    """Withholds xDS updates from proxies after a restore (cp/restore/holds.py)."""

    def __len__(self) -> int:
        """Return the number of streams on which updates are being withheld."""


@dataclass(frozen=True)
class ReportSinks:
    """The receivers of the reports of proxies, which an extension provides.

    Attributes:
        traffic: None if proxies are not asked to report their traffic.
        more_methods: The gRPC methods for other reports, such as tapped requests.
    """

    traffic: TrafficSink | None = None
    more_methods: MoreMethods = lambda authenticate, watch_token: {}


class Proxies:
    """Serves the proxies of one worker."""

    def __init__(
        self,
        config: Config,
        store: Store,
        live: LiveView,
        source: MeshSources,
        connections: Connections,
        metrics: Metrics,
        instance: str,
        number: int,
        issued: CertificateOf,
        holds: HeldStreams,
        sinks: ReportSinks = ReportSinks(),
        pods: PodTokens | None = None,
        workers: Workers | None = None,
    ) -> None:
        self._workers = workers
        self._config, self._store, self._live, self._connections = config, store, live, connections
        self._renewal = TokenRenewal(store, live, config)
        self._admission = TokenAdmission(live, config, renews=self._renewal.renews, pods=pods)
        self.refusals = Refusals(live, config, pods)
        self._tokens = ProxyTokens(TokenWatch(live, live.clock.now), self._admission.check)
        self._registrar = Registrar(
            config,
            store,
            live,
            connections,
            identify=self._admission.identify,
            instance=instance,
            number=number,
        )
        self._reporter = Reporter(
            connections,
            self._registrar.report,
            config.xds_server.dataplane_status_flush_interval,
            wall_time,
            issued,
        )
        streams = config.xds_server.streams
        self._balancer = Balancer(
            store, connections, streams, instance, config.raft.node_id, alone=config.workers == 1
        )
        self._idle = IdleQueue()
        limiter = RateLimiter(streams.admission_per_second, streams.admission_burst, idle=self._idle)
        self._catch_up = CatchUp(store, live, source.when_derived, config.raft.election_timeout)
        self._publish(metrics, limiter, holds)
        self._background = metrics.background_tasks()
        hds = config.dp_server.hds
        self._health = HealthChecks(hds, store, live) if hds.enabled else None
        listening = ListeningObserver(lambda: live.view, self._registrar.listens)
        traffic = sinks.traffic
        self._stats_interval_s = traffic.stats_interval_s if traffic is not None else None
        self._ads = AdsServer(
            source,
            self._stream_admission(limiter),
            [connections, holds, XdsMetrics(metrics, connections), self._tokens, listening],
            control_plane=instance,
            drain_rate=streams.drain_per_second,
            health=self._health,
            loads=traffic,
            methods=self._methods(traffic, sinks.more_methods),
        )
        self._server: DpServer | None = None

    def _stream_admission(self, limiter: RateLimiter) -> Admission:
        return Admission(
            freshness=self._catch_up,
            authenticator=RecordingAuthenticator(self._admission, self.refusals),
            rate_limiter=limiter,
            register=self._register,
            token_id=self._admission.token_id,
            streams_per_token=self._config.xds_server.streams.per_token,
            watch_token=self._tokens.watching,
        )

    async def _register(self, peer: Peer) -> None:
        with self.refusals.recording(peer.node, peer.headers):
            await self._registrar.register(peer)

    def _methods(self, traffic: TrafficSink | None, more: MoreMethods) -> Mapping[str, Method]:
        reports = stat_reports.StatReports(self._admission.admit_call, traffic, FIRST_REQUEST_TIMEOUT_S)
        return {stat_reports.METHOD: reports.serve, **more(self._admission.admit_call, self._tokens.watching)}

    def _publish(self, metrics: Metrics, limiter: RateLimiter, holds: HeldStreams) -> None:
        metrics.gauge("xds_streams_waiting", "Streams that wait for admission.", lambda: len(limiter))
        metrics.gauge(
            "xds_streams_sent_away",
            "xDS streams closed to move proxies to less loaded replicas.",
            lambda: self._balancer.sent_away,
        )
        metrics.gauge(
            "xds_streams_held",
            "Streams that wait until this replica's configuration is known to be current.",
            lambda: len(self._catch_up),
        )
        metrics.gauge(
            "xds_proxies_held",
            "Proxies that keep their configuration after a restore, or wait for their first one.",
            lambda: len(holds),
        )

    async def start(self, listening: socket.socket) -> None:
        """Serve on a bound socket."""
        server = self._config.dp_server
        cert, _ = server_files(self._config, server.tls_cert_file, server.tls_key_file)
        tls = proxies_context(self._config)
        settings = Settings(
            config=self._config,
            cert_pem=read_certificates(cert),
            ca_pem=partial(trust_anchors, self._config, Path(cert)),
            listen_port=listening.getsockname()[1],
            stats_interval_s=self._stats_interval_s,
        )
        app = web.Application()
        admission = RecordingAuthenticator(BootstrapAdmission(self._admission), self.refusals)
        app.add_routes(Bootstrap(settings, lambda: self._live.view, admission).routes())
        app.add_routes(self._renewal.routes())
        app.middlewares.append(_audit_refusals(RefusalLog()))
        app.add_routes(Enroller(self._config, self._store, self._live, self.refusals).routes())
        app.add_routes(
            RunnerReports(self._store, self._live, self._admission, self._connections, self._workers).routes()
        )
        replicas = ReplicaList(
            self._config, self._store, self._live, self._admission.token_id, self._connections
        )
        app.add_routes(replicas.routes())
        self._server = DpServer(
            self._ads,
            app,
            tls,
            first_bytes_timeout=server.limits.head_timeout,
            head_timeout=server.limits.head_timeout,
            per_address=server.limits.connections_per_address or None,
            idle=self._idle,
        )
        await self._server.start(listening)
        self._background.keep("catching up for proxies", self._catch_up.run)
        self._background.keep("statuses of proxies", self._reporter.run)
        streams = self._config.xds_server.streams
        if self._config.raft.tls_dir:  # otherwise there is no other replica
            cut_off = (self._catch_up, self._live, self._connections, streams.drain_per_second)
            self._background.keep("sending proxies away", lambda: send_away_while_cut_off(*cut_off))
        if streams.balance_per_second and streams.balance_interval:
            self._background.keep("balance", lambda: self._balancer.run(self._live))

    async def stop(self) -> None:
        """End the streams, so that proxies connect to another replica. Their Dataplanes are kept."""
        await self._background.stop()
        await self._registrar.stop()
        if self._health is not None:
            await self._health.stop()
        if self._server is not None:
            await self._server.stop(self._config.dp_server.graceful_shutdown_timeout)


def _audit_refusals(refusals: RefusalLog) -> Middleware:
    """Return the middleware that writes refused credentials to the audit log."""

    @web.middleware
    async def audit(request: web.Request, handler: Handler) -> web.StreamResponse:
        response = await handler(request)
        if response.status in (401, 403) and isinstance(response, web.Response):
            refusals.record(request.remote or "", f"{request.method} {request.path}", response.text or "")
        return response

    return audit
