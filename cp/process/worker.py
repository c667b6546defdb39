"""A worker: the live view and all services that use it.

The same class serves the embedded control plane, with the store in this process, and a worker process, with the
store behind a socket: it only uses the Store interface. Services start when the view is complete, so that no client
gets a response from an empty mesh, and stop in reverse order.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from aiohttp import web

from cp.api.app import create_app
from cp.api.context import Context
from cp.auth.access import Access
from cp.auth.login.local_admin import LocalAdmin
from cp.auth.open_access import grants, log_level, summary
from cp.auth.token_keys import verifier
from cp.auth.token_watch import TokenWatch
from cp.controllers.config_audit import Auditor
from cp.controllers.initial_resources import provided_by
from cp.enrollment.pruning import prune_enrollments
from cp.isolation.controller import FailureController
from cp.isolation.watchdog import Watchdog
from cp.limits import STOP_TIMEOUT_S
from cp.net.slow_clients import Site, timed
from cp.observability.monitoring.server import MonitoringAssignments
from cp.observability.traffic.metrics import TrafficMetrics
from cp.observability.traffic.service import Traffic
from cp.pki.certificates.issuer import Issuer
from cp.pki.certificates.server_tls import api_context, server_context
from cp.pki.certificates.source_files import SourceFiles
from cp.pki.controllers.identities import reconcile_identities
from cp.pki.controllers.mtls_rollout import roll_out_mtls
from cp.pki.encryption.rotation import Rotation
from cp.pki.encryption.status import observe
from cp.pki.encryption.store import EncryptedStore
from cp.pki.external.authorities import ExternalAuthorities
from cp.process.client_ports import BACKLOG, client_timeouts, serve_port
from cp.process.diagnostics import diagnostics_of, diagnostics_of_workers
from cp.process.garbage_collection import explain_growth, loading
from cp.process.telemetry.collectors import Expirations, ProxyCertificates, ReplicaDisk
from cp.process.telemetry.export import Telemetry
from cp.proxies.lifecycle.applied_steps import note_applied_steps
from cp.proxies.lifecycle.connections import Connections
from cp.proxies.lifecycle.removal import remove_departed
from cp.proxies.server.server import Proxies
from cp.runtime.metrics import Metrics
from cp.runtime.provenance import ACTOR
from cp.runtime.settings.ports import Unusable
from cp.runtime.settings.schema import Config
from cp.runtime.view.catch_up import CatchUp
from cp.runtime.view.cluster_version import start_at_newest
from cp.runtime.view.live import LiveView
from cp.runtime.view.progress import answering
from cp.runtime.view.self_check import ViewCheck
from cp.runtime.view.unreadable import UnreadableRecords
from cp.services.controller import generate as keep_generating
from cp.services.host_addresses import look_up, look_up_hosts, without_local
from cp.write.provisioning import Provisioner
from cp.write.writer import ResourceWriter
from cp.zones.global_server import ZoneServer
from cp.zones.zone_side import ZoneSide
from mesh.admission.effects import stored_without_effect
from mesh.concurrency import race
from mesh.health.set_aside import EffectiveView
from mesh.view import View
from raftstore.port import Store, Workers
from xds.engine.turns import Breakers
from xds.envoy.proxies.mesh_sources import MeshSources
from xds.model.identity.provider import IdentityProvider

log = logging.getLogger(__name__)

# How long the garbage collector pauses for the first view, at most: the store may be away.
LOADING_S = 20.0


class Worker:
    """Serves one view. `start` returns when all services are available; `stop` ends them gracefully."""

    def __init__(
        self,
        config: Config,
        store: Store,
        *,
        number: int = 0,
        shared_ports: bool = False,
        identities: IdentityProvider | None = None,
        generate: bool = True,
        saves_calls: bool = False,
        local_token: str = "",
        watchdog: Watchdog | None = None,
    ) -> None:
        """saves_calls, local_token: write the calls, and this token, to `raft.dataDir`; only if that is the directory
        of this store. watchdog: of this process."""
        self.config = config
        workers = store if isinstance(store, Workers) else None
        self.traffic = Traffic(config, lambda: self.live.view, workers, number, saves=saves_calls)
        self.store = store = EncryptedStore(store, config.encryption)
        self.number = number
        self.metrics = Metrics()
        observe(store, self.metrics.registry)
        self._external = ExternalAuthorities(config, self.metrics.registry)
        self.live = LiveView(store, self.metrics)
        self.unreadable = UnreadableRecords(self.live, workers, store.lock)
        self.resources = ResourceWriter(store, self.live, config, self.metrics)
        self.connections = Connections()
        self.context = Context(
            config,
            store,
            self.live,
            self.resources,
            self.metrics,
            verifier(config.api_server.authn.tokens.validator, "apiServer.authn.tokens.validator"),
            Access(config, self.live),
            ViewCheck(store, self.live, self.metrics, config.diagnostics.view_check_interval),
            self.traffic,
            tokens=TokenWatch(self.live, self.live.clock.now),
            source_files=SourceFiles(config.general.data_source_dir, lambda: None),
            external=self._external,
            connections=self.connections,
            local_admin=LocalAdmin(config.raft.data_dir if local_token else "", local_token),
            workers=workers,
        )
        self.metrics.registry.register(ReplicaDisk(config))
        self.metrics.registry.register(Expirations(self.context))
        self._telemetry = Telemetry(self.context, number)
        self.ports: dict[str, int] = {}
        self._shared_ports = shared_ports
        self._identities = identities
        self._source: MeshSources | None = None
        self._breakers = Breakers() if watchdog is None else watchdog.breakers()
        self._watchdog = watchdog
        self._generate = generate
        self._provided = provided_by(config, self._external.absent_roots)
        self._stops: list[Callable[[], Awaitable[object]]] = []
        self.background = self.metrics.background_tasks()

    async def start(self, unix_sockets: Sequence[str] = ()) -> None:
        """Build the view from the feed, then serve. Raises Unusable if a port cannot be opened.

        unix_sockets: on which each worker of this replica serves its API to the others; empty
        if there is only one worker.
        """
        self.background.keep("feed", self.live.run)
        explain_growth(proxies=lambda: len(self.connections), resources=lambda: len(self.live.view))
        with loading():
            is_complete = await self.live.wait_for(0, LOADING_S)
        while not is_complete:
            log.info("view: waiting for the feed of the store")
            is_complete = await self.live.wait_for(0, 10.0)
        log.info("view: complete at index %d with %d resources", self.live.index, len(self.live.view))
        if not self.traffic.unavailable:
            self._collect_traffic()
        self._stops.append(self._telemetry.stop)
        self._telemetry.start(self.background, self._when_derived)
        if (workers := self.context.workers) is not None:
            answer = self.unreadable.answering(answering(self.live, self.traffic.answer))
            self.background.keep("unreadable records", self.unreadable.run)
            self.background.keep("queries of workers", lambda: workers.answer_queries(answer))
        await self._serve_api(unix_sockets[self.number] if unix_sockets else "")
        if self.number == 0:
            await self._serve_diagnostics(unix_sockets)
        if self.config.diagnostics.view_check_interval:
            self.background.keep("view checks", self.context.view_check.run)
        await start_at_newest(self.store, self.live, ACTOR)
        await self.live.catch_up()
        await self._compare_clocks()
        if self.number == 0:
            open_to = list(grants(self.config, self.live.view))
            log.log(log_level(open_to), "%s", summary(open_to))
            for message in stored_without_effect(self.live.view):
                log.warning("%s", message)
        if self.config.mode == "zone":
            self._isolate_failures()
            await self._serve_proxies()
            if self.number == 0 and self.config.monitoring_assignment_server.enabled:
                await self._serve_prometheus()
        else:
            catch_up = CatchUp(
                self.store, self.live, lambda call, meshes: call(), self.config.raft.election_timeout
            )
            self.background.keep("checks of the quorum", catch_up.run)
            if self.number == 0:
                await self._serve_zones()
        if self.number == 0:
            self._reconcile()

    async def stop(self) -> None:
        """Stop accepting connections, finish requests in flight, then close the feed."""
        self.live.close()
        self.context.source_files.close()
        for stop in reversed(self._stops):
            try:
                async with asyncio.timeout(STOP_TIMEOUT_S):
                    await stop()
            except TimeoutError:
                log.warning("worker: a service did not stop within %g s", STOP_TIMEOUT_S)
        await self.background.stop()
        await self._external.close()

    async def _compare_clocks(self) -> None:
        clock, logged_ms = self.live.clock, max((each.modified_ms for each in self.live.view), default=0)
        await clock.start(self.context.workers, self.config.raft.node_id, logged_ms / 1000)
        self.background.keep("clocks", clock.run)
        self.metrics.gauge(
            "clock_offset_seconds",
            "How far the system clock is ahead of the time on which the replicas agree; 0 within 5 s.",
            clock.offset_s,
        )

    def _when_derived(self, call: Callable[[], object]) -> None:
        if self._source is None:
            call()
        else:
            self._source.when_derived(call)

    def _reconcile(self) -> None:
        """Start the controllers, which run in one worker of each replica."""
        config, store, resources, live = self.config, self.store, self.resources, self.live
        provisioner = Provisioner(self._provided, resources, live, self.background)
        self.background.keep("provisioning", provisioner.run)
        self.background.keep("encryption", Rotation(store, config.raft).run)
        if self._generate and config.mode == "zone":
            self.background.keep("generators", partial(keep_generating, config, store, live, self._breakers))
        if config.mode == "zone":
            self.background.keep("mTLS rollouts", partial(roll_out_mtls, config.raft.node_id, store, live))
            self.background.keep("identities", partial(reconcile_identities, config, store, live))
            lookup = look_up if config.dp_server.local_addresses == "always" else without_local
            self.background.keep(
                "host names", partial(look_up_hosts, config.raft.node_id, store, live, lookup)
            )
            self.background.keep("join tokens", partial(prune_enrollments, store, live, live.clock.now))
            self.background.keep("clean-up", partial(remove_departed, config, store, live, self.metrics))
            zone_side = ZoneSide(config, store, live, resources, self.context.instance)
            self.background.keep("link with Global", zone_side.run)
            self._stops.append(zone_side.stop)

    # --- services -------------------------------------------------------------------------

    def _isolate_failures(self) -> None:
        """Find, report and set aside the resources that block derivations or make them fail."""
        controller = FailureController(
            self.config, self.store, self.live, self._breakers, self.connections, self.metrics, self.number
        )
        self.background.keep("failures", controller.run)
        if (watchdog := self._watchdog) is not None:
            text = "Times that the watchdog found this worker blocked."
            self.metrics.gauge("watchdog_stalls", text, lambda: watchdog.stalls)

    def _collect_traffic(self) -> None:
        zone, edges_max = self.config.multizone.zone.name, self.config.traffic.metrics_edges
        self.metrics.registry.register(TrafficMetrics(self.traffic.collector, zone, edges_max))
        self.traffic.start(self.background)
        self._stops.append(self.traffic.save)

    async def _serve_api(self, unix_socket: str) -> None:
        api = self.config.api_server
        self.context.local_admin.publish()
        runner = web.AppRunner(
            self._telemetry.traced(create_app(self.context)),
            access_log=None,
            keepalive_timeout=api.limits.idle_timeout,
            shutdown_timeout=2.0,
            auto_decompress=False,
        )
        await runner.setup()
        self._stops.append(runner.cleanup)
        if api.http.enabled:
            await self._listen_api(runner, api.http.interface, api.http.port, "apiServer.http.port")
        if api.https.enabled:
            tls = api_context(self.config)
            await self._listen_api(runner, api.https.interface, api.https.port, "apiServer.https.port", tls)
        if unix_socket:
            await web.UnixSite(runner, unix_socket).start()

    async def _serve_diagnostics(self, siblings: Sequence[str]) -> None:
        """Serve health and metrics on a separate port, without the rest of the API."""
        app = diagnostics_of_workers(siblings) if siblings else diagnostics_of(self.context)
        settings = self.config.diagnostics
        app.middlewares.append(timed)
        opened = self.open_port(settings.interface, settings.server_port, "diagnostics.serverPort")
        self._stops.append(await serve_port(app, opened, settings.limits, "diagnostics.limits"))

    async def _serve_proxies(self) -> None:
        """Derive the configuration of proxies from the view, and serve it on the port of the dp-server."""
        loop = asyncio.get_running_loop()
        issuer = Issuer(
            self.live, source_dir=self.config.general.data_source_dir, remotely=self._external.issue
        )
        effective = EffectiveView(self.live.view)
        source = MeshSources(
            effective.view,
            self._breakers,
            loop.call_soon,
            loop.call_later,
            identities=self._identities or issuer,
            zone=self.config.multizone.zone.name,
            restrict_outbound=self.config.defaults.restrict_outbound,
            log_dirs=self.config.defaults.access_log_dirs,
        )
        unsubscribe = self.live.subscribe(
            lambda view, changes, _: source.advance(*effective.follow(view, changes))
        )
        self._source = source
        self.metrics.registry.register(ProxyCertificates(issuer, self.live.clock.now))
        proxies = Proxies(
            self.config,
            self.store,
            self.live,
            source,
            self.connections,
            self.metrics,
            self.context.instance,
            self.number,
            issuer.issued,
            loads=None if self.traffic.unavailable else self.traffic.collector,
        )
        server = self.config.dp_server
        opened = self.open_port(server.interface, server.port, "dpServer.port")
        await proxies.start(opened)
        noting = partial(
            note_applied_steps, self.live, self.connections, source.when_derived, issuer.is_current
        )
        self.background.keep("steps of transitions", noting)
        if interval_s := self.config.xds_server.consistency_check_interval:
            zone = self.config.multizone.zone.name
            auditor = Auditor(source.source_of, self.connections, zone, self.metrics, interval_s)
            self.background.keep("consistency checks", auditor.run)

        async def stop() -> None:
            await proxies.stop()
            unsubscribe()
            issuer.close()

        self._stops.append(stop)

    async def _serve_prometheus(self) -> None:
        """Serve the addresses of metrics to Prometheus."""
        settings = self.config.monitoring_assignment_server
        tls = server_context(self.config, settings) if settings.tls_enabled else None
        assignments = MonitoringAssignments(settings, self.live)
        opened = self.open_port(settings.interface, settings.port, "monitoringAssignmentServer.port")
        limits = "monitoringAssignmentServer.limits"
        stop = await serve_port(assignments.app(), opened, settings.limits, limits, tls)
        self._stops.append(stop)
        self.background.keep("targets of Prometheus", assignments.run)

    async def _serve_zones(self) -> None:
        """Serve the control planes of zones."""
        kds = self.config.multizone.global_.kds

        def is_complete(view: View) -> bool:
            return next(iter(self._provided(view, "")), None) is None

        server = ZoneServer(self.config, self.store, self.live, self.metrics, is_complete)
        self._stops.append(server.stop)
        await server.start(self.open_port(kds.interface, kds.grpc_port, "multizone.global.kds.grpcPort"))

    async def _listen_api(
        self, runner: web.AppRunner, host: str, port: int, setting: str, tls: ssl.SSLContext | None = None
    ) -> None:
        opened = self.open_port(host, port, setting)
        timeouts = client_timeouts(self.config.api_server.limits, "apiServer.limits")
        await Site(runner, opened, ssl_context=tls, backlog=BACKLOG, timeouts=timeouts).start()

    def open_port(self, host: str, port: int, setting: str) -> socket.socket:
        """A listening socket. Raises Unusable with the setting."""
        both = not host and socket.has_dualstack_ipv6()
        family = socket.AF_INET6 if both or ":" in host else socket.AF_INET
        try:
            opened = socket.create_server(
                (host, port),
                family=family,
                backlog=BACKLOG,
                reuse_port=self._shared_ports,
                dualstack_ipv6=both,
            )
        except OSError as error:
            raise Unusable(f"{setting}: cannot listen on {host}:{port}: {error.strerror or error}") from error
        opened.setblocking(False)
        self.ports[setting] = opened.getsockname()[1]
        log.info("listening on %s:%d (%s)", host or "*", self.ports[setting], setting)
        return opened


async def run_until(stop: asyncio.Event, worker: Worker, unix_sockets: Sequence[str] = ()) -> None:
    """Start the worker and serve until `stop` or until its store locks, also during the start. Raises Unusable."""

    async def serve() -> None:
        await worker.start(unix_sockets)
        await stop.wait()

    try:
        await race(serve(), stop.wait(), worker.store.locked.wait())
    finally:
        await worker.stop()
