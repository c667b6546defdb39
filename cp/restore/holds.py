"""Holds the streams of one worker whose proxies may know more than the log: the asyncio shell of hold.py.

A held proxy is admitted and registered like any other, so that its callers' endpoints become complete. Everything that
decides is in the proxy's versions or in the log, so a hold outlasts its stream and the restart of any replica.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Set

from cp.limits import RECONNECT_S, UNRETURNED_S_MAX
from cp.proxies.lifecycle.connections import Connections
from cp.proxies.lifecycle.presence import insight_key
from cp.restore.epoch import epoch_of
from cp.restore.hold import Facts, NewProxy, RunningProxy
from cp.restore.reconnections import DIFFERS, ReconnectionTracker, last_held
from cp.runtime.reconciliation.controller import Context, Controller, Placement, single_key
from cp.runtime.view.live import LiveView
from mesh.kinds.observability.insights import HeldChanges
from mesh.proxies.types import CACHED_EPOCHS, KIND_OF_TYPE, type_in
from mesh.records.values import Epoch
from mesh.resource import ResourceKey
from mesh.view import Changes, View
from raftstore.types import Commit
from xds.protocol.effects import Effect
from xds.server.stream import Stream
from xds.types import LISTENER, SECRET

log = logging.getLogger(__name__)

LOOK_S = 0.25
# Seconds between two comparisons of a stream while the view does not change: its requests and its certificate may.
IDLE_LOOK_S = 2.0
# Seconds for which streams are compared at every look after a change, and a new one may lack its certificate.
YOUNG_S = 3.0


class Holds:
    """An observer of streams (xds.server.stream.Observer); register it after `connections`. CONTROLLER checks them.

    certificate_names: the names of the secrets with a proxy's own certificates. relearn: see MeshSources.relearn.
    """

    def __init__(
        self,
        live: LiveView,
        connections: Connections,
        certificate_names: Callable[[ResourceKey], Collection[str]],
        relearn: Callable[[str, object, Collection[str]], Set[str]],
    ) -> None:
        self._relearn = relearn
        self._live = live
        self._connections = connections
        self._certificate_names = certificate_names
        self._clock = asyncio.get_running_loop().time
        self._reconnections = ReconnectionTracker(live.view)
        self._epoch = Epoch()
        self._confirmed: frozenset[str] = frozenset()
        self._held: dict[Stream, RunningProxy | NewProxy] = {}
        self._opened_at: dict[Stream, float] = {}
        self._current_at: float | None = None  # since when proxies can reconnect
        self._changed_at = 0.0
        self._enqueue: Callable[[], object] = lambda: None
        self._follow_epoch(live.view)
        live.subscribe(self._follow)

    def __len__(self) -> int:
        """The number of held streams."""
        return len(self._held)

    def stream_opened(self, stream: Stream) -> None:
        assert stream.node is not None
        session, view = stream.session, self._live.view
        mesh, _, name = stream.node.id.partition(".")
        key = ResourceKey(KIND_OF_TYPE.get(type_in(stream.node.metadata), "Dataplane"), mesh, name)
        if session.presented_epochs and self._epoch.id not in session.presented_epochs:
            session.set_epoch(min(session.presented_epochs))  # it stays recognisable until it is released
            self._hold(stream, RunningProxy(key, session))
            return
        session.set_epoch(self._epoch.id)
        if not session.is_resumed:
            cached = str(stream.node.metadata.get(CACHED_EPOCHS, "")).split()
            before = last_held(view.get(*insight_key(key)), view)
            hold = NewProxy(key, before, has_cache=bool(cached) and self._epoch.id not in cached)
            if hold.evaluate({}, (), self._facts()) is not None:
                self._hold(stream, hold)

    def stream_effect(self, stream: Stream, effect: Effect) -> None:
        return

    def stream_closed(self, stream: Stream) -> None:
        self._held.pop(stream, None)
        self._opened_at.pop(stream, None)

    def attach(self, context: Context) -> Holds:
        """Become the state of the controller, which starts once the view is current."""
        self._current_at = self._current_at or context.started_at
        self._enqueue = context.enqueue
        return self

    async def reconcile(self, key: None, view: View, now: float) -> float | None:
        """Check the held streams, and release those that can be."""
        for stream, hold in list(self._held.items()):
            if not stream.closed:
                self._evaluate(stream, hold)
                await asyncio.sleep(0)
        await asyncio.sleep(max(LOOK_S, self._clock() - now))  # at most half of the worker's time
        if not self._held:
            return None
        return self._clock() + (IDLE_LOOK_S if self._clock() > self._changed_at + YOUNG_S else 0.0)

    def _hold(self, stream: Stream, hold: RunningProxy | NewProxy) -> None:
        self._held[stream], self._opened_at[stream] = hold, self._clock()
        stream.session.withhold(hold.is_withheld)
        self._notify()

    def _notify(self) -> None:
        self._changed_at = self._clock()
        self._enqueue()

    def _follow(self, view: View, changes: Changes, commit: Commit | None) -> None:
        self._reconnections.changed(view, changes.keys)
        self._follow_epoch(view)
        if self._held:
            self._notify()

    def _follow_epoch(self, view: View) -> None:
        before, self._epoch = self._epoch, epoch_of(view)
        if self._epoch is not before:
            self._confirmed = frozenset(self._epoch.confirmed)
        if self._epoch.id != before.id:  # the first proxies of a new cluster may be there before its record
            for stream in (each.stream for each in self._connections if each.stream not in self._held):
                stream.session.set_epoch(self._epoch.id)
                stream.flush()

    def _facts(self) -> Facts:
        waited_s = 0.0 if self._current_at is None else self._clock() - self._current_at
        return Facts(
            self._reconnections, self._confirmed, waited_s >= RECONNECT_S, waited_s >= UNRETURNED_S_MAX
        )

    def _evaluate(self, stream: Stream, hold: RunningProxy | NewProxy) -> None:
        snapshot = stream.snapshot()
        if snapshot is None or not self._epoch.id:
            return
        certificates = self._certificate_names(hold.key)
        is_issued = all(name in snapshot.get(SECRET, ()) for name in certificates)
        if not is_issued and self._clock() < self._opened_at[stream] + YOUNG_S:
            return  # the CA comes with the certificate, and would seem to be removed
        if isinstance(hold, RunningProxy):
            hold.unloaded = self._relearn(hold.key.mesh, stream.handle, stream.session.versions(LISTENER))
        held = hold.evaluate(snapshot, certificates, self._facts())
        if held is None:
            del self._held[stream]
            stream.session.set_epoch(self._epoch.id)
        stream.session.withhold(None if held is None else hold.is_withheld)
        stream.flush()
        self._report(stream, held)

    def _report(self, stream: Stream, held: HeldChanges | None) -> None:
        connection = self._connections.of(stream.peer)
        if connection is None or (held is not None and held == connection.held):
            return
        before, connection.held = connection.held, held
        self._connections.report_soon(stream.node_id)
        if held is None:
            log.info("proxy %s: changes are no longer held", stream.node_id)
        elif before is None or before.reason != held.reason:
            log.log(
                logging.WARNING if held.reason == DIFFERS else logging.INFO,
                "proxy %s: changes are held after a restore or an empty start: %s; see `raftmesh cluster held`",
                stream.node_id,
                held.changes[0],
            )


CONTROLLER = Controller(
    name="held-changes",
    mode="zone",
    runs_on=Placement.EVERY_WORKER,
    needs_current_view=True,
    state=lambda context: context.get(Holds).attach(context),
    resync=single_key,
    reconcile=Holds.reconcile,
)
