"""Marks proxies as silent, and removes those that have gone: the asyncio shell of cp/proxies/lifecycle/departures.py,
which follows the view and the members of the cluster."""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import Mapping

from cp.proxies.lifecycle.departures import Delays, Departures
from cp.runtime.metrics import Metrics
from cp.runtime.provenance import request_id, wall_time
from cp.runtime.reconciliation.driver import ReconcilerDriver
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from mesh.proxies.silence import Hold
from mesh.resource import ResourceKey
from mesh.view import Changes, View
from raftstore.errors import StoreError
from raftstore.port import Store
from raftstore.types import Commit

log = logging.getLogger(__name__)

# Seconds between two queries of the members and their connections.
MEMBERS_S = 1.0
# Silent proxies are counted with every so many queries.
COUNTED_EVERY = 10


async def remove_departed(
    config: Config, store: Store, live: LiveView, metrics: Metrics | None = None
) -> None:
    """Remove proxies that have gone, until cancelled."""
    loop = asyncio.get_running_loop()
    ages = config.runtime.universal
    delays = Delays(
        config.xds_server.dataplane_deregistration_delay,
        config.xds_server.silent_proxies.retention,
        ages.dataplane_cleanup_age,
        ages.zone_resource_cleanup_age,
        config.xds_server.streams.admission_per_second,
        config.xds_server.silent_proxies.hold_removals,
    )
    departures = Departures(config.raft.node_id, config.multizone.zone.name, delays, wall_time, request_id)
    reconciling = ReconcilerDriver(departures.reconciler, store, live)

    def follow(view: View, changes: Changes, commit: Commit | None) -> None:
        departures.changed(changes.keys)
        reconciling.wake()

    await live.become_current()  # until then nothing can be deleted, and the view may be old
    departures.start(live.view, int(live.clock.now() * 1000))
    unsubscribe = live.subscribe(follow)
    held: dict[str, int] = {}
    try:
        for number in itertools.count():
            members, leads = await _members(store)
            departures.members(members, loop.time(), leads=leads)
            reconciling.wake()
            if number % COUNTED_EVERY == 0:
                held = _report(departures.silent(live.view, loop.time()), held, metrics)
            await asyncio.sleep(MEMBERS_S)
    finally:
        unsubscribe()
        await reconciling.stop()


def _report(
    silent: Mapping[str, Mapping[ResourceKey, Hold | None]],
    before: Mapping[str, int],
    metrics: Metrics | None,
) -> dict[str, int]:
    """Update the metrics, and log where removals have stopped or resumed. Returns the held removals by mesh."""
    counts = {mesh: sum(hold is not None for hold in holds.values()) for mesh, holds in silent.items()}
    held = {mesh: count for mesh, count in counts.items() if count}
    if metrics is not None:
        metrics.observe_silence({mesh: (len(silent[mesh]), count) for mesh, count in counts.items()})
    for mesh in sorted(held.keys() | before.keys()):
        where = f"mesh {mesh!r}" if mesh else "zone proxies"
        if mesh not in held:
            log.info("%s: no removal of a silent proxy is held any more", where)
        elif held[mesh] > before.get(mesh, 0):
            log.warning(
                "%s: the removal of %d silent proxies is held, because they are many or the last of their service; "
                "`raftmesh doctor` lists them",
                where,
                held[mesh],
            )
    return held


async def _members(store: Store) -> tuple[dict[str, bool], bool]:
    """(member -> whether this replica reaches it, whether this replica leads with a quorum)."""
    try:
        status = await store.status()
    except StoreError:
        return {}, False
    members = {member.id: member.connected for member in status.members}
    return members, status.role == "leader" and status.has_quorum
