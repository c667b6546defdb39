"""The controller that marks proxies as unreachable, and deletes those that have gone. departures.py decides when."""

import asyncio
import logging
from collections.abc import Iterable

from cp.proxies.lifecycle.departures import Delays, Departures
from cp.runtime.provenance import wall_time
from cp.runtime.reconciliation.controller import Context, Controller, Placement, single_key
from cp.runtime.reconciliation.reconciler import Result
from mesh.resource import ResourceKey
from mesh.view import Changes, View

log = logging.getLogger(__name__)

# Seconds between two counts of the unreachable proxies.
COUNT_S = 10.0


class Removal:
    """The controller's state. It passes view changes and cluster membership to Departures, and updates metrics."""

    def __init__(self, context: Context) -> None:
        config, live = context.config, context.live
        ages = config.runtime.universal
        delays = Delays(
            config.xds_server.dataplane_deregistration_delay,
            config.xds_server.unreachable_proxies.retention,
            ages.dataplane_cleanup_age,
            ages.zone_resource_cleanup_age,
            config.xds_server.streams.admission_per_second,
            config.xds_server.unreachable_proxies.hold_removals,
        )
        self._context = context
        self._held: dict[str, int] = {}  # the number of held removals, by mesh
        zone = config.multizone.zone.name
        self._departures = Departures(config.raft.node_id, zone, delays, wall_time, context.enqueue)
        self._departures.start(live.view, int(live.clock.now() * 1000))
        self._follow_members()
        context.on_stop(context.leadership.subscribe(self._follow_members))

    def _follow_members(self) -> None:
        leadership, now = self._context.leadership, asyncio.get_running_loop().time()
        self._departures.members(leadership.members, now, leads=leadership.is_leader)

    def follow(self, view: View, changes: Changes) -> Iterable[ResourceKey]:
        """Let Departures enqueue the proxies of changed resources."""
        self._departures.changed(changes.keys)
        return ()

    def reconcile(self, key: ResourceKey | None, view: View, now: float) -> Result:
        """Return the writes or the next check time for one proxy. For the key None, count the unreachable proxies."""
        if key is not None:
            return self._departures.reconcile(key, view, now)
        self._count(view, now)
        return now + COUNT_S

    def _count(self, view: View, now: float) -> None:
        """Update the metrics of unreachable proxies, and log where removals are newly held or have resumed."""
        unreachable = self._departures.unreachable(view, now)
        counts = {
            mesh: sum(hold is not None for hold in holds.values()) for mesh, holds in unreachable.items()
        }
        before, self._held = self._held, {mesh: count for mesh, count in counts.items() if count}
        self._context.live.metrics.observe_unreachable(
            {mesh: (len(unreachable[mesh]), count) for mesh, count in counts.items()}
        )
        for mesh in sorted(self._held.keys() | before.keys()):
            where = f"mesh {mesh!r}" if mesh else "zone proxies"
            if mesh not in self._held:
                log.info("%s: removals of unreachable proxies are no longer held", where)
            elif self._held[mesh] > before.get(mesh, 0):
                log.warning(
                    "%s: the removal of %d unreachable proxies is held, because there are many of them or they are the "
                    "last of their service; `raftmesh doctor` lists them",
                    where,
                    self._held[mesh],
                )


CONTROLLER: Controller[ResourceKey | None] = Controller(
    name="proxy-removal",
    mode="zone",
    runs_on=Placement.FIRST_WORKER,
    needs_current_view=True,  # until then nothing can be deleted, and the view may be old
    state=Removal,
    follow=Removal.follow,
    resync=single_key,
    reconcile=Removal.reconcile,
)
