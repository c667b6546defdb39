"""Removes the proxies that have gone: the asyncio shell of cp/proxy_lifecycle/departures.py, which follows the view
and the members of the cluster."""

from __future__ import annotations

import asyncio

from cp.proxy_lifecycle.departures import Delays, Departures
from cp.proxy_lifecycle.registration import request_id, wall_time
from cp.reconciliation.driver import ReconcilerDriver
from cp.settings.schema import Config
from cp.view.live import LiveView
from mesh.view import Changes, View
from raftstore.errors import StoreError
from raftstore.port import Store
from raftstore.types import Commit

# Seconds between two queries of the members and their connections.
MEMBERS_S = 1.0


async def remove_departed(config: Config, store: Store, live: LiveView) -> None:
    """Remove proxies that have gone, until cancelled."""
    loop = asyncio.get_running_loop()
    ages = config.runtime.universal
    delays = Delays(
        config.xds_server.dataplane_deregistration_delay,
        ages.dataplane_cleanup_age,
        ages.zone_resource_cleanup_age,
        config.xds_server.streams.admission_per_second,
    )
    departures = Departures(config.raft.node_id, config.multizone.zone.name, delays, wall_time, request_id)
    reconciling = ReconcilerDriver(departures.reconciler, store, live)

    def follow(view: View, changes: Changes, commit: Commit | None) -> None:
        departures.changed(changes.keys)
        reconciling.wake()

    await live.become_current()  # until then nothing can be deleted, and the view may be old
    departures.start(live.view, int(live.clock.now() * 1000), loop.time())
    unsubscribe = live.subscribe(follow)
    try:
        while True:
            members, leads = await _members(store)
            departures.members(members, loop.time(), leads=leads)
            reconciling.wake()
            await asyncio.sleep(MEMBERS_S)
    finally:
        unsubscribe()
        await reconciling.stop()


async def _members(store: Store) -> tuple[dict[str, bool], bool]:
    """(member -> whether this replica reaches it, whether this replica leads with a quorum)."""
    try:
        status = await store.status()
    except StoreError:
        return {}, False
    members = {member.id: member.connected for member in status.members}
    return members, status.role == "leader" and status.has_quorum
