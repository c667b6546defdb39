"""Runs the analyzers of a cluster's state, and those of one replica."""

import asyncio
import contextlib

from cp.api.context import Context
from cp.net import descriptors
from cp.pki.encryption.rotation import member_ids
from cp.pki.encryption.status import describe
from cp.runtime.queries import ask_all
from cp.trail.capacity import size_warning
from cp.trail.reading import Trail
from mesh.analysis.diagnostic import Diagnostic, by_urgency
from mesh.analysis.registry import Category, Needs, select
from mesh.analysis.runner import ViewAnalysis, load_analyzers
from observe.diagnosis import analyzers
from observe.diagnosis.inputs import ClusterState, Host, Replica, replica_check
from raftmesh_api.cluster import Check, CheckStatus
from raftmesh_api.problems import Severity
from raftstore.errors import StoreError
from raftstore.port import Status

load_analyzers(analyzers)

_CHECK_STATUSES: dict[Severity, CheckStatus] = {
    "info": "ok",
    "unknown": "warning",
    "warning": "warning",
    "error": "error",
}


class ClusterAnalysis:
    """Analyzes all resources and the state of a cluster. Keep the instance: it reuses its costly results."""

    def __init__(self, category: Category = Category.PROBLEM) -> None:
        self._category = category
        self._resources = ViewAnalysis(category)

    def run(self, state: ClusterState) -> list[Diagnostic]:
        """Run the analyzers, and return their diagnostics with the most urgent first. It may be called in a thread."""
        diagnostics = _run(Needs.CLUSTER, state, self._category)
        return by_urgency(diagnostics + self._resources.run(state.context, state.dataplanes))


def analyze_host(host: Host) -> list[Diagnostic]:
    """Check a replica's settings, certificate files and disk space, with blocking I/O. It need not be running."""
    return _run(Needs.HOST, host)


async def analyze_replica(context: Context) -> list[Diagnostic]:
    """Return the diagnostics of a worker's replica, including the checks that pass."""
    diagnostics = await asyncio.to_thread(analyze_host, Host(context.config, context.live.view))
    try:
        status = await context.store.status()
        history = await context.services.get(Trail).contents()
    except StoreError as error:
        return [*diagnostics, replica_check("replicas", "error", f"the store is not responding: {error}")]
    replica = snapshot_replica(context, status)._replace(
        descriptor_shortage=await _descriptor_shortage(context),
        history_warning=size_warning(history, context.config.history, context.live.clock.now()),
    )
    return diagnostics + await asyncio.to_thread(_run, Needs.REPLICA, replica)


async def _descriptor_shortage(context: Context) -> str:
    """Return what a recent lack of file descriptors has caused in any worker of the replica, or ""."""
    if context.workers is not None and context.config.workers > 1:
        with contextlib.suppress(StoreError):
            responses = await ask_all(context.workers, descriptors.SHORTAGE, None)
            return max(responses.by_replica.get(context.config.raft.node_id, ()), default="")
    return descriptors.shortage()


def snapshot_replica(context: Context, status: Status) -> Replica:
    """Copy the state that the event loop changes, so that analyzers can read it in a thread."""
    live = context.live
    return Replica(
        context.config,
        live.view,
        status,
        now_s=live.clock.now(),
        encryption=describe(context.store.inventory, member_ids(status)),
        stale_reason=live.stale_reason,
        clock_problem=live.clock.problem(),
        unreadable=dict(live.unreadable),
        external_cas=list(context.external.states(live.view)),
    )


def to_check(diagnostic: Diagnostic) -> Check:
    """Return a replica's diagnostic in the form of `GET /cluster/checks`."""
    return Check(diagnostic.code, _CHECK_STATUSES[diagnostic.severity], diagnostic.message)


def _run(
    needs: Needs, argument: ClusterState | Host | Replica, category: Category | None = None
) -> list[Diagnostic]:
    return [
        diagnostic for analyzer in select(needs, category=category) for diagnostic in analyzer.run(argument)
    ]
