"""A worker: the live view and all services that use it.

The same class serves the embedded control plane, with the store in this process, and a worker process, with the
store behind a socket: it only uses the Store interface. COMPONENTS lists what it runs, in which mode and in which
workers. They start in that order, the first of them by completing the view, so that no client gets a response from an
empty mesh. Then the controllers start. Services stop in reverse order. Extensions add to all of this (extensions.py).
"""

import asyncio
import logging
import secrets
import socket
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

from cp.api.app import create_app
from cp.api.context import Context
from cp.api.requests.auth import admit_to_discovery
from cp.auth.access import Access
from cp.auth.login.local_admin import LocalAdmin, sign_in_secrets
from cp.auth.pod_tokens import PodTokens
from cp.auth.token_keys import verifier
from cp.auth.token_watch import TokenWatch
from cp.initial_resources import provided_by
from cp.isolation.controller import halt_quarantined_meshes
from cp.isolation.watchdog import Watchdog
from cp.limits import STOP_TIMEOUT_S
from cp.migrations.startup import migrate
from cp.observability.config_audit import Auditor
from cp.observability.monitoring.server import MonitoringAssignments
from cp.pki.certificates.issuer import Issuer
from cp.pki.certificates.server_tls import server_context
from cp.pki.certificates.source_files import SourceFiles
from cp.pki.encryption.status import observe
from cp.pki.encryption.store import EncryptedStore
from cp.pki.external.clients import ExternalCas
from cp.process.api_server import ApiServer
from cp.process.client_ports import listen, serve_port
from cp.process.diagnostics import diagnostics_app
from cp.process.extensions import Component, Extension, Stage, load_extensions, route_packages
from cp.process.garbage_collection import explain_growth, pause_collection
from cp.process.query_handlers import worker_query_server, zone_query_server
from cp.process.startup_warnings import log_warnings
from cp.process.telemetry.collectors import ProxyCertificates, ReplicaDisk
from cp.process.telemetry.export import Telemetry
from cp.proxies.lifecycle.applied_steps import Progress
from cp.proxies.lifecycle.connections import Connections
from cp.proxies.loading.learned_destinations import DestinationLearner
from cp.proxies.server.server import Proxies, ReportSinks
from cp.restore.holds import Holds
from cp.runtime.metrics import Metrics
from cp.runtime.provenance import ACTOR
from cp.runtime.reconciliation.controller import Controller, Environment, Placement, discover
from cp.runtime.reconciliation.leadership import Leadership
from cp.runtime.reconciliation.stalls import Stalls
from cp.runtime.services import Services
from cp.runtime.settings.schema import Config
from cp.runtime.view.catch_up import CatchUp
from cp.runtime.view.cluster_version import start_at_newest
from cp.runtime.view.live import LiveView
from cp.runtime.view.self_check import ViewCheck
from cp.runtime.view.unreadable import UnreadableRecords
from cp.trail.keeper import Keeper
from cp.trail.log_lines import log_changes
from cp.trail.marking import marked
from cp.trail.reading import Trail
from cp.write.provisioning import Provisions
from cp.write.writer import ResourceWriter
from cp.zone_naming.workers import advance_source, require_stored_name
from cp.zones.global_server import ZoneServer
from cp.zones.zone_side import ZoneSide
from mesh.quarantine.substitutes import EffectiveView
from mesh.view import View
from raftstore.port import Store, Workers
from xds.engine.turns import Breakers
from xds.envoy.proxies.demand import LoadingTimes
from xds.envoy.proxies.demands import Demands
from xds.envoy.proxies.mesh_sources import MeshSources
from xds.model.identity.provider import IdentityProvider

log = logging.getLogger(__name__)

# How long the garbage collector pauses for the first view, at most: the store may be away.
LOADING_S = 20.0
# Each module of these packages may declare a CONTROLLER (cp/runtime/reconciliation/controller.py).
CONTROLLER_PACKAGES: tuple[str, ...] = (
    "cp.enrollment",
    "cp.isolation",
    "cp.membership",
    "cp.observability.monitoring",
    "cp.pki.controllers",
    "cp.pki.encryption",
    "cp.proxies.lifecycle",
    "cp.proxies.loading",
    "cp.proxies.server",
    "cp.key_rotation",
    "cp.restore",
    "cp.rollouts",
    "cp.services",
    "cp.trail",
    "cp.write",
    "cp.zone_naming",
    "cp.zones",
    "cp.zones.enrollment",
)


async def _starting() -> str:
    return "the replica is starting"


class Worker:
    """Runs the API, servers and controllers on one in-memory copy of the resources.

    `start` returns when all services are available, and `stop` shuts them down gracefully.
    """

    def __init__(
        self,
        config: Config,
        store: Store,
        *,
        number: int = 0,
        shared_ports: bool = False,
        identities: IdentityProvider | None = None,
        generate: bool = True,
        owns_data_dir: bool = False,
        local_token: str = "",
        watchdog: Watchdog | None = None,
    ) -> None:
        """Create a worker, and load its extensions. Nothing runs until `start`.

        Args:
            number: The number of this worker in its replica, from 0.
            shared_ports: Whether other workers listen on the same ports.
            identities: Replaces the issuer of the proxies' certificates.
            generate: Whether to run the controllers that write unasked: MeshServices, and the record of each election.
            owns_data_dir: Whether `raft.dataDir` is the directory of this store, so that files may be saved there.
            local_token: The administrator's token to write to `raft.dataDir`; "" for none.
            watchdog: The watchdog of this process.
        """
        self.config = config
        workers = store if isinstance(store, Workers) else None
        self.store = store = EncryptedStore(store, config.encryption)
        self.number = number
        self.owns_data_dir = owns_data_dir
        self.metrics = Metrics()
        observe(store, self.metrics.registry)
        self._external = ExternalCas(config, self.metrics.registry)
        self.live = LiveView(store, self.metrics)
        self.trail = self._create_trail()
        self.unreadable = UnreadableRecords(self.live, workers, store.lock)
        self.resources = ResourceWriter(store, self.live, config, self.metrics)
        self.connections = Connections()
        self.services = Services()
        self._extensions: list[Extension[Worker]] = load_extensions(config)
        self.context = self._create_context(workers, local_token)
        self.metrics.registry.register(ReplicaDisk(config))
        self._telemetry = Telemetry(self.context, number)
        self.ports: dict[str, int] = {}
        self._shared_ports = shared_ports
        self._identities = identities
        self._source: MeshSources | None = None
        self._breakers = Breakers() if watchdog is None else watchdog.breakers()
        self._watchdog = watchdog
        self.generates = generate
        self._provided = provided_by(config, self._external.absent_roots)
        self._stops: list[Callable[[], Awaitable[object]]] = []
        self._api_server: ApiServer | None = None
        self._unix_sockets: Sequence[str] = ()
        self.background = self.metrics.background_tasks()
        self.leadership = Leadership(store)
        self.is_started = False
        # In a pod, a component sets this: it returns why the pod is not ready, or "".
        self.why_not_serving: Callable[[], Awaitable[str]] = _starting
        self._add_services()
        self.environment = Environment(config, store, self.live, self.leadership, self.services, number)
        self.services.add(Stalls(self.environment))

    def _create_trail(self) -> Trail:
        """Have the store record the users' changes that this worker submits, and log them."""
        witness, is_zone = 1 + secrets.randbits(31), self.config.mode == "zone"
        self.store.prepare = lambda txn: marked(txn, self.live.view, witness=witness, is_zone=is_zone)
        self.live.subscribe(partial(log_changes, witness))
        return Trail(self.store, self.live, self.store.plain)

    def _create_context(self, workers: Workers | None, local_token: str) -> Context:
        config, store = self.config, self.store
        return Context(
            config,
            store,
            self.live,
            self.resources,
            self.metrics,
            verifier(config.api_server.authn.tokens.validator, "apiServer.authn.tokens.validator"),
            Access(config, self.live),
            ViewCheck(store, self.live, self.metrics, config.diagnostics.view_check_interval),
            trail=self.trail,
            services=self.services,
            route_packages=route_packages(self._extensions),
            tokens=TokenWatch(self.live, self.live.clock.now),
            source_files=SourceFiles(config.general.data_source_dir, lambda: None),
            external=self._external,
            connections=self.connections,
            local_admin=LocalAdmin(
                config.raft.data_dir if local_token else "",
                local_token,
                lambda: sign_in_secrets(
                    self.live.view, use_secrets=config.api_server.authn.tokens.validator.use_secrets
                ),
            ),
            workers=workers,
        )

    def _add_services(self) -> None:
        """Register the services that exist before the start. Components add further ones."""
        self.services.add(
            self.store,
            self.trail,
            Keeper(self.trail, self.store, self.live, self.config.history),
            self.metrics,
            self.resources,
            self.connections,
            self._breakers,
            self.context.access,
            Provisions(self._provided),
        )
        for extension in self._extensions:
            extension.add_services(self)

    async def start(self, unix_sockets: Sequence[str] = ()) -> None:
        """Build the view from the feed, then serve. Raises Unusable if a port cannot be opened.

        Args:
            unix_sockets: The sockets on which this replica's workers serve their API to each other. Empty if there is
                only one worker.
        """
        self._unix_sockets = unix_sockets
        for component in self.components():
            if (starting := component.start(self)) is not None:
                await starting
        self.is_started = True

    def components(self) -> list[Component[Worker]]:
        """Return the components and controllers of this worker, in the order in which they start."""
        declared: list[Component[Worker]] = []
        for entry in COMPONENTS:
            if isinstance(entry, Stage):
                for extension in self._extensions:
                    declared += extension.components.get(entry, ())
            else:
                declared.append(entry)
        packages = list(CONTROLLER_PACKAGES)
        for extension in self._extensions:
            packages += extension.controllers
        declared += map(_component_of, discover(packages))
        return list(filter(self._runs, declared))

    def _runs(self, component: Component[Worker]) -> bool:
        is_placed = component.runs_on is Placement.EVERY_WORKER or self.number == 0
        return is_placed and component.mode in ("any", self.config.mode) and bool(component.enabled(self))

    def on_stop(self, stop: Callable[[], Awaitable[object]]) -> None:
        """Await `stop()` when the worker stops, before the components that started earlier do."""
        self._stops.append(stop)

    async def stop(self) -> None:
        """Stop accepting connections, finish requests in flight, then close the feed. Idempotent."""
        self.live.close()
        self.context.source_files.close()
        while self._stops:
            try:
                async with asyncio.timeout(STOP_TIMEOUT_S):
                    await self._stops.pop()()
            except TimeoutError:
                log.warning("worker: a service did not stop within %g s", STOP_TIMEOUT_S)
        await self.background.stop()
        await self._external.close()

    # --- components -----------------------------------------------------------------------

    async def _load_view(self) -> None:
        self.background.keep("feed", self.live.run)
        explain_growth(proxies=lambda: len(self.connections), resources=lambda: len(self.live.view))
        with pause_collection():
            is_complete = await self.live.wait_for(0, LOADING_S)
        while not is_complete:
            log.info("view: waiting for the store's first snapshot")
            is_complete = await self.live.wait_for(0, 10.0)
        log.info("view: complete at index %d with %d resources", self.live.index, len(self.live.view))

    def _export_telemetry(self) -> None:
        self._stops.append(self._telemetry.stop)
        self._telemetry.start(self.background, self._when_derived)

    def _serve_worker_queries(self) -> None:
        if (workers := self.context.workers) is not None:
            server = worker_query_server(self.context, self.unreadable, self.connections, self._extensions)
            self.background.keep("unreadable records", self.unreadable.run)
            self.background.keep("queries of workers", lambda: workers.answer_queries(server.respond))

    def _check_view(self) -> None:
        self.background.keep("view checks", self.context.view_check.run)

    async def _join_cluster(self) -> None:
        profile = self.config.defaults.security_profile
        await start_at_newest(self.store, self.live, ACTOR, is_strict=profile != "compatible")
        if self._api_server is not None:
            await self._api_server.bind_http()
        await self.live.catch_up()
        await migrate(self.store, self.live, self.config.mode)
        require_stored_name(self.config, self.live.view)
        self.background.keep("leadership", self.leadership.run)

    def _log_warnings(self) -> None:
        log_warnings(self.config, self.live.view, self.background)

    def _check_quorum(self) -> None:
        """Start Global's periodic check that a quorum confirms its view. In a zone, the data-plane server does this."""
        catch_up = CatchUp(
            self.store, self.live, lambda call, meshes: call(), self.config.raft.election_timeout
        )
        self.background.keep("checks of the quorum", catch_up.run)

    async def _compare_clocks(self) -> None:
        clock, logged_ms = (
            self.live.clock,
            max((resource.modified_ms for resource in self.live.view.unordered()), default=0),
        )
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

    def _link_with_global(self) -> None:
        queries = zone_query_server(self.context, self._extensions)
        zone_side = ZoneSide(
            self.config, self.store, self.live, self.resources, self.context.instance, queries
        )
        self.background.keep("link with Global", partial(zone_side.run, self.leadership))
        self._stops.append(zone_side.stop)

    def _isolate_failures(self) -> None:
        """Halt the meshes that cannot be derived before the first proxy connects; a controller does it afterwards."""
        halt_quarantined_meshes(self.live.view, self._breakers)
        if (watchdog := self._watchdog) is not None:
            text = "Stalls of this worker that the watchdog detected."
            self.metrics.gauge("watchdog_stalls", text, lambda: watchdog.stalls)

    async def _serve_api(self) -> None:
        app = self._telemetry.traced(create_app(self.context))
        self._api_server = ApiServer(self.context, app, self.open_port)
        self._stops.append(self._api_server.stop)
        await self._api_server.start(self._unix_sockets[self.number] if self._unix_sockets else "")

    async def _serve_diagnostics(self) -> None:
        """Serve health and metrics on a separate port, without the rest of the API."""
        app = diagnostics_app(self.context, self._unix_sockets, lambda: self.why_not_serving())
        settings = self.config.diagnostics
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
            zone=self.context.zone,
            restrict_outbound=self.config.defaults.restrict_outbound,
            log_dirs=self.config.defaults.access_log_dirs,
            demands=self._demands(),
        )
        unsubscribe = self.live.subscribe(
            lambda view, changes, _: advance_source(
                source, self.connections, *effective.follow(view, changes)
            )
        )
        self._source = source
        self.metrics.registry.register(ProxyCertificates(issuer, self.live.clock.now))
        holds = Holds(self.live, self.connections, source.certificate_names, source.relearn)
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
            holds,
            self.services.get(ReportSinks),
            pods=self.services.get(PodTokens) if self.config.on_kubernetes else None,
            workers=self.context.workers,
        )
        server = self.config.dp_server
        opened = self.open_port(server.interface, server.port, "dpServer.port")
        await proxies.start(opened)
        self.services.add(holds, Progress(source.when_derived, issuer.is_current))
        self.services.add(proxies.refusals)
        if interval_s := self.config.xds_server.consistency_check_interval:
            zone = self.config.multizone.zone.name
            auditor = Auditor(source.source_of, self.connections, zone, self.metrics, interval_s)
            self.background.keep("consistency checks", auditor.run)

        async def stop() -> None:
            await proxies.stop()
            unsubscribe()
            issuer.close()

        self._stops.append(stop)

    def _demands(self) -> Demands:
        """Connect the on-demand requests and the reports of proxies to the learned destinations of their workloads."""
        settings, now = self.config.xds_server.on_demand, self.live.clock.now
        learner = DestinationLearner(settings.unload_after, now)
        self.services.add(learner)
        if (traffic := self.services.get(ReportSinks).traffic) is not None:
            traffic.on_calls = partial(learner.note, is_report=True)
        times = LoadingTimes(settings.switch_step, settings.unload_after)
        return Demands(times, now, asyncio.get_running_loop().call_later, learner.note)

    async def _serve_prometheus(self) -> None:
        """Serve the addresses of metrics to Prometheus."""
        settings = self.config.monitoring_assignment_server
        tls = server_context(self.config, settings) if settings.tls_enabled else None
        assignments = MonitoringAssignments(
            settings, self.live, partial(admit_to_discovery, context=self.context)
        )
        opened = self.open_port(settings.interface, settings.port, "monitoringAssignmentServer.port")
        limits = "monitoringAssignmentServer.limits"
        stop = await serve_port(assignments.app(), opened, settings.limits, limits, tls)
        self._stops.append(stop)
        self.services.add(assignments)

    async def _serve_zones(self) -> None:
        """Serve the control planes of zones."""
        kds = self.config.multizone.global_.kds

        def is_complete(view: View) -> bool:
            return next(iter(self._provided(view, "")), None) is None

        server = ZoneServer(self.config, self.store, self.live, self.resources, is_complete)
        self.services.add(server.reporter, server.reporter.side)
        self._stops.append(server.stop)
        await server.start(self.open_port(kds.interface, kds.grpc_port, "multizone.global.kds.grpcPort"))

    def open_port(self, host: str, port: int, setting: str) -> socket.socket:
        """A listening socket. Raises Unusable with the setting."""
        opened = listen(host, port, setting, is_shared=self._shared_ports)
        self.ports[setting] = opened.getsockname()[1]
        log.info("listening on %s:%d (%s)", host or "*", self.ports[setting], setting)
        return opened


COMPONENTS: tuple[Component[Worker] | Stage, ...] = (
    Component(Worker._load_view),
    Stage.VIEW_LOADED,
    Component(Worker._export_telemetry),
    Component(Worker._serve_worker_queries),
    Component(Worker._serve_api),
    Component(Worker._serve_diagnostics, runs_on=Placement.FIRST_WORKER),
    Component(Worker._check_view, enabled=lambda worker: worker.config.diagnostics.view_check_interval),
    Stage.API_SERVED,
    Component(Worker._join_cluster),  # waits for a quorum
    Component(Worker._compare_clocks),
    Stage.CLUSTER_JOINED,
    Component(Worker._log_warnings, runs_on=Placement.FIRST_WORKER),
    Component(Worker._isolate_failures, "zone"),
    Component(Worker._serve_proxies, "zone"),
    Component(
        Worker._serve_prometheus,
        "zone",
        Placement.FIRST_WORKER,
        lambda worker: worker.config.monitoring_assignment_server.enabled,
    ),
    Component(Worker._link_with_global, "zone", Placement.LEADER),
    Component(Worker._check_quorum, "global"),
    Component(Worker._serve_zones, "global", Placement.FIRST_WORKER),
)


def _component_of(controller: Controller[Any]) -> Component[Worker]:
    def start(worker: Worker) -> None:
        worker.background.keep(controller.name, partial(controller.run, worker.environment))

    def is_enabled(worker: Worker) -> bool:
        is_generator = controller.name in ("generators", "lineage")
        return controller.enabled(worker.config) and (worker.generates or not is_generator)

    return Component(start, controller.mode, controller.runs_on, is_enabled)
