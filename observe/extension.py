"""Connects traffic statistics, taps, the diagnosis and guards to a worker, which loads this module by name."""

from functools import partial

from cp.api.context import Context
from cp.process.extensions import Component, Extension, Stage
from cp.process.worker import Worker
from cp.proxies.server.server import ReportSinks
from cp.runtime.queries import WorkerQueryServer
from cp.runtime.reconciliation.controller import Placement
from cp.zones.queries.sending import ZoneQueries
from cp.zones.queries.serving import ZoneQueryServer
from mesh.view import View
from observe.api.checks import MEMBER_CHECKS, CheckRuns
from observe.diagnosis.diagnostician import Diagnostician
from observe.diagnosis.expiration_metrics import Expirations
from observe.diagnosis.incremental.sharing import KEPT_PROBLEMS
from observe.diagnosis.problem_metrics import ProblemMetrics
from observe.reviewer import TrafficReviewer
from observe.tap.streams import TapStreams
from observe.tap.taps import TAP, Taps
from observe.traffic.history.keeper import COPY_HISTORIES
from observe.traffic.metrics import TrafficMetrics
from observe.traffic.plaintext.learning import learn_direct_access
from observe.traffic.service import WORKER_TRAFFIC, Traffic
from observe.zones.ended_calls import ENDED_CALLS, ZoneChecks
from observe.zones.traffic import ZONE_TRAFFIC, GlobalTraffic, respond_to_global


def _add_services(worker: Worker) -> None:
    config, context = worker.config, worker.context

    def view() -> View:
        return worker.live.view

    traffic = Traffic(config, view, context.workers, worker.number, saves=worker.owns_data_dir)
    taps = Taps(config, view, context.workers)
    zones = ZoneQueries(config, worker.store, view)
    if config.mode == "global":
        traffic.of_zones = GlobalTraffic(zones, view, traffic.clock).summary
    sinks = ReportSinks(
        traffic=None if traffic.unavailable else traffic.collector,
        more_methods=lambda admit, watch: TapStreams(admit, watch, taps).methods(),
    )
    worker.services.add(traffic, taps, zones, sinks, TrafficReviewer(context))
    worker.services.add(Diagnostician(context))
    worker.metrics.registry.register(Expirations(context))


def _collect_traffic(worker: Worker) -> None:
    traffic = worker.services.get(Traffic)
    worker.metrics.registry.register(TrafficMetrics(traffic.collector, worker.config.traffic.metrics_edges))
    traffic.start(worker.background)
    learn = partial(
        learn_direct_access, traffic.collector, worker.config, lambda: worker.live.view, worker.store
    )
    worker.background.keep("learning direct access", learn)
    worker.on_stop(traffic.save)


def _publish_problems(worker: Worker) -> None:
    metrics = ProblemMetrics(worker.context, worker.leadership)
    diagnostician = worker.services.get(Diagnostician)
    worker.metrics.registry.register(metrics)
    worker.background.keep("problems", metrics.run)
    worker.background.keep("diagnosis", partial(diagnostician.keep_list, metrics.is_in_charge))


def _serve_workers(context: Context, server: WorkerQueryServer) -> None:
    traffic = context.services.get(Traffic)
    server.serve(MEMBER_CHECKS, CheckRuns(context).respond)
    server.serve(TAP, context.services.get(Taps).respond)
    server.serve(KEPT_PROBLEMS, context.services.get(Diagnostician).respond)
    server.serve(WORKER_TRAFFIC, traffic.respond)
    server.serve(COPY_HISTORIES, traffic.histories.respond)


def _serve_global(context: Context, server: ZoneQueryServer) -> None:
    traffic = context.services.get(Traffic)
    server.serve(ZONE_TRAFFIC, partial(respond_to_global, traffic))
    server.serve(ENDED_CALLS, ZoneChecks(context.config, context.live, traffic).respond)
    server.serve(TAP, context.services.get(Taps).respond_to_global)


EXTENSION: Extension[Worker] = Extension(
    add_services=_add_services,
    components={
        Stage.VIEW_LOADED: (
            Component(_collect_traffic, "zone", enabled=lambda worker: worker.config.traffic.enabled),
        ),
        Stage.CLUSTER_JOINED: (Component(_publish_problems, runs_on=Placement.FIRST_WORKER),),
    },
    controllers=("observe.guards",),
    routes=("observe.api",),
    worker_queries=_serve_workers,
    zone_queries=_serve_global,
)
