"""Prometheus metrics. They have the names of Kuma's metrics where those exist, so that dashboards keep working.

Each process has one registry, which is passed to all components. There is no global one, so tests and an embedded
replica can use several.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path

import orjson
from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, generate_latest
from prometheus_client.gc_collector import GCCollector
from prometheus_client.metrics_core import CounterMetricFamily, Metric
from prometheus_client.platform_collector import PlatformCollector
from prometheus_client.process_collector import ProcessCollector
from prometheus_client.registry import Collector

from cp.runtime.background_tasks import BackgroundTasks
from kds.link_status import count_of
from mesh.records.links import LinkStatus
from raftmesh_api.version import BASED_ON_KUMA, PRODUCT, version
from raftstore.port import Status

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
# From a read from memory (below a millisecond) to a write that waits for an election.
_SECONDS = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
_LINKS = (
    ("zone_link_connected", "Whether the link between a zone and Global is connected."),
    ("zone_link_lag_events", "Events that the other side of a link has not acknowledged."),
    ("zone_link_lag_seconds", "Age of the oldest event that the other side of a link has not acknowledged."),
    ("zone_link_deletions_held", "Deletions received over a zone link that await confirmation."),
    ("zone_link_changes_held", "Differences that either side holds until an operator confirms."),
    ("zone_link_resources_not_copied", "Resources that the other side cannot use."),
)


class ControllerMetrics:
    """The metrics of controllers, labelled by controller name."""

    def __init__(self, registry: CollectorRegistry) -> None:
        name, result = ["controller"], ["controller", "result"]
        text = "Whether a controller is running in this worker."
        self.active = Gauge("controller_active", text, name, registry=registry)
        text = "Keys of a controller that are due, scheduled for later, or in progress."
        self.queue_depth = Gauge("controller_queue_depth", text, name, registry=registry)
        text = "Reconciliations of one key, by result: ok, retry (a temporary failure) or error."
        self.reconciles = Counter("controller_reconciles", text, result, registry=registry)
        text = "Time spent in reconcile functions, without their asynchronous work."
        self.seconds = Counter("controller_reconcile_seconds", text, name, registry=registry)
        # Only the driver of reconcilers counts here, so the writes of provisioning and encryption are missing.
        text = "Transactions submitted for a controller, by result: applied, conflict or failed."
        self.transactions = Counter("controller_transactions", text, result, registry=registry)


class Metrics:
    """The metrics of one process."""

    def __init__(self) -> None:
        self.registry = CollectorRegistry()
        for collector in (ProcessCollector, PlatformCollector, GCCollector):
            collector(registry=self.registry)
        labels = ["handler", "method", "code"]
        self.http_duration = self._histogram(
            "api_server_http_request_duration_seconds", "Duration of requests to the HTTP API.", labels
        )
        self.http_inflight = self._gauge("api_server_http_requests_inflight", "Requests in progress.")
        self.store = self._histogram("store", "Duration of operations on the replicated log.", ["operation"])
        self.store_conflicts = Counter(
            "store_conflicts",
            "Writes that were retried because of concurrent writes.",
            registry=self.registry,
        )
        self.resources_count = self._gauge(
            "resources_count", "Resources in the view, by kind.", "resource_type"
        )
        self._links = {name: self._gauge(name, text, "zone") for name, text in _LINKS}
        self.view_index = self._gauge("view_index", "Log index of this worker's view.")
        self._add_raft_gauges()
        self.dataplanes = self._gauge("mesh_dataplanes", "Dataplanes of a mesh.", "mesh")
        self.cluster_version = self._gauge(
            "cluster_version", "The cluster version, which finishing an upgrade raises."
        )
        self.unreadable_records = self._gauge(
            "view_unreadable_records", "Records of the log that no replica can read."
        )
        self._unreachable = self._gauge(
            "proxies_unreachable",
            "Proxies that lost their stream without deregistering; the mesh is empty for zone proxies.",
            "mesh",
        )
        self._removals_held = self._gauge(
            "proxy_removals_held",
            "Unreachable proxies that are not removed, because there are many or they are the last of their service.",
            "mesh",
        )
        self.feed_reconnects = Counter(
            "feed_reconnects", "Reconnects of this worker to the feed of events.", registry=self.registry
        )
        self._background_failures = Counter(
            "background_task_failures",
            "Failures of background tasks, by name; permanent tasks are restarted.",
            ["task"],
            registry=self.registry,
        )
        self.controllers = ControllerMetrics(self.registry)
        self.watches = self._gauge("api_server_watches", "Open watch streams.")
        info = self._gauge("cp_info", "This control plane.", "product", "version", "based_on")
        info.labels(PRODUCT, version(), BASED_ON_KUMA).set(1)

    def _add_raft_gauges(self) -> None:
        self.leader = self._gauge("leader", "Whether this replica is the leader.")
        self.has_quorum = self._gauge("raft_has_quorum", "Whether this replica reaches a majority.")
        self.term = self._gauge("raft_term", "Current term of Raft.")
        self.applied_index = self._gauge("raft_applied_index", "Log index applied by this replica's store.")
        self.read_only = self._gauge("raft_read_only", "Whether this replica cannot write to its disk.")
        self.sync = self._gauge("raft_disk_sync_seconds", "Median duration of the log's recent syncs.")
        self.last_backup = self._gauge("raft_last_backup_timestamp_seconds", "Time of the last backup, or 0.")
        self.members = self._gauge(
            "raft_member_info", "A member of the cluster, as this replica knows it.", "member"
        )
        self.member_lag = self._gauge(
            "raft_member_lag_entries",
            "Log entries by which a replica is behind; reported by the leader.",
            "member",
        )

    def _histogram(self, name: str, text: str, labels: list[str]) -> Histogram:
        return Histogram(name, text, labels, buckets=_SECONDS, registry=self.registry)

    def _gauge(self, name: str, text: str, *labels: str) -> Gauge:
        return Gauge(name, text, labels, registry=self.registry)

    def observe_replica(self, status: Status | None, view_index: int) -> None:
        """Update this replica's Raft and view metrics.

        Args:
            status: None if its store does not respond.
        """
        self.view_index.set(view_index)
        self.leader.set(status is not None and status.leader == status.id)
        self.has_quorum.set(status is not None and status.has_quorum)
        self.members.clear()
        self.member_lag.clear()
        if status is not None:
            self.term.set(status.term)
            self.applied_index.set(status.applied_index)
            self.read_only.set(bool(status.read_only_reason))
            self.sync.set(status.sync_s)
            for member in status.members:
                self.members.labels(member.id).set(1)
                if member.match_index is not None:
                    self.member_lag.labels(member.id).set(max(status.commit_index - member.match_index, 0))

    def gauge(self, name: str, text: str, read: Callable[[], float]) -> None:
        """Add a gauge whose value is read when the metrics are."""
        self._gauge(name, text).set_function(read)

    def observe_unreachable(self, counts: Mapping[str, tuple[int, int]]) -> None:
        """Update the numbers of (unreachable, held) proxies by mesh. Meshes without any disappear."""
        self._unreachable.clear()
        self._removals_held.clear()
        for mesh, (unreachable, held) in counts.items():
            self._unreachable.labels(mesh).set(unreachable)
            self._removals_held.labels(mesh).set(held)

    def observe_links(self, links: Iterable[LinkStatus]) -> None:
        """Update the metrics of all links between zones and Global. Those of removed zones disappear."""
        for gauge in self._links.values():
            gauge.clear()
        for link in links:
            values = (
                link.connected,
                link.lag_events,
                link.lag_s,
                sum(held.deleted for held in link.held),
                count_of((*link.held, *link.held_by_peer)),
                link.withheld + link.refused,
            )
            for gauge, value in zip(self._links.values(), values, strict=True):
                gauge.labels(link.zone).set(value)

    def background_tasks(self) -> BackgroundTasks:
        """A group of background tasks whose failures are counted here."""
        return BackgroundTasks(lambda name: self._background_failures.labels(name).inc())

    async def expose_in_thread(self) -> bytes:
        """Return all metrics in the text format of Prometheus.

        Only their values are read on the event loop: a large zone has some 20,000 lines.
        """
        return await asyncio.to_thread(generate_latest, _Collected(self.registry.collect()))


class _Collected(Collector):
    def __init__(self, metrics: Iterable[Metric]) -> None:
        self._metrics = list(metrics)

    def collect(self) -> Iterable[Metric]:
        return self._metrics


class ProcessRestarts(Collector):
    """Collects the restart count of each of this replica's processes.

    Args:
        path: The JSON file that the supervisor writes (ChildSettings.restarts).
    """

    def __init__(self, path: Path) -> None:
        self._path = path

    def collect(self) -> Iterator[Metric]:
        restarts = CounterMetricFamily(
            "process_restarts", "Restarts of the processes of this replica.", labels=["process"]
        )
        with contextlib.suppress(FileNotFoundError):
            for role, count in orjson.loads(self._path.read_bytes()).items():
                restarts.add_metric([role], count)
        yield restarts
