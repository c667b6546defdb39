"""Records what this replica knows of the links with zones: ZoneInsight, and the status for `raftmesh zone status`.

Counters change with every message, so they are written at intervals, and only if they have changed. The start and end
of streams are written soon. A replica closes the subscriptions that remain from its earlier process; those of a
replica that has failed are closed by the leader.
"""

import asyncio
import base64
import logging
import secrets
from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import replace

from cp.restore.lost_revocations import with_first_report
from cp.runtime.provenance import ACTOR, wall_time
from cp.runtime.reconciliation.controller import Context, Controller, Placement, single_key
from cp.runtime.reconciliation.driver import ReconcilerDriver
from cp.runtime.reconciliation.leadership import Leadership
from cp.runtime.reconciliation.reconciler import Reconciler, Result, Writes
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.zones.connection import ZoneConnection
from cp.zones.global_side import GlobalSide
from cp.zones.subscriptions import close_subscriptions, update_subscription, with_streams
from kds.epochs import current_epoch
from kds.link_status import REQUEST_KEY, newly_held, read_allowed, urgent
from kds.submission import submit_and_wait
from mesh.documents.codec import decode, encode_value
from mesh.kinds.security.secrets import GLOBAL_SECRET
from mesh.kinds.zone import ZONE, HealthCheck, KdsSubscription
from mesh.records import (
    CONFIRMATION,
    CONFIRMATION_FOR_ZONE,
    LINK_STATUS,
    REPLICA_PORT,
    ZONE_HOLDER,
    ZONE_PERMISSIONS,
)
from mesh.records.links import LinkStatus
from mesh.resource import Resource, ResourceKey
from mesh.transactions import put_of
from mesh.view import Changes, View
from raftstore.port import Store
from raftstore.types import Absent, Delete, Key, Precondition, Put, Txn, VersionIs, Write

log = logging.getLogger(__name__)

MEMBERS_S = 2.0
# A replica that the leader does not reach for this long has failed, or its zones can connect to another one.
FAILED_S = 15.0
# The six calls of a zone open and end together. They are recorded together, because each ZoneInsight has the zone's
# configuration, 10 kB, and remains in the log and in the history of all replicas.
TOGETHER_S = 0.5
# Two writes are at least APART * TOGETHER_S apart, because on a busy host the calls open one after the other.
APART = 4


class LinkReports:
    """Reconciles the ZoneInsights and link statuses with this replica's zone connections.

    Attributes:
        alive: The replicas that the leader reaches. None on other replicas, which leave the records of failed replicas
            to the leader.
        together_s: The debounce delay for recording opened and closed streams in a ZoneInsight.
    """

    def __init__(self, side: GlobalSide, node_id: str, interval_s: float) -> None:
        self._side = side
        self._node_id = node_id
        self._interval_s = interval_s
        self._written: dict[ResourceKey, float] = {}
        self._changed: dict[ResourceKey, float] = {}  # the time of the first unrecorded stream change
        self.alive: frozenset[str] | None = None
        self.together_s = TOGETHER_S

    def reconcile(self, key: ResourceKey, view: View, now: float) -> Result:
        """Return the write that updates a ZoneInsight or link status, the time when it is due, or None if current."""
        if key.kind == "ZoneInsight":
            return self._insight(key, view, now)
        return self._status(key, view, now)

    def due(self, key: ResourceKey) -> float:
        """When a record may be written again if only counters have changed."""
        return self._written.get(key, 0.0) + self._interval_s

    def _has_failed(self, replica: str) -> bool:
        return self.alive is not None and replica not in (self._node_id, *self.alive)

    def _claimed(self, zone: str) -> list[ZoneConnection]:
        return [connection for connection in self._side.of(zone) if connection.claimed.is_set()]

    def _insight(self, key: ResourceKey, view: View, now: float) -> Result:
        stored = view.get(*key)
        if stored is None or ZONE.get(view, "", key.name) is None:
            return None
        connections = self._side.of(key.name)
        served = {
            connection.subscription.id for connection in connections if connection.subscription is not None
        }

        def is_ended(subscription: KdsSubscription) -> bool:
            replica = subscription.global_instance_id
            return self._has_failed(replica) or (replica == self._node_id and subscription.id not in served)

        time = wall_time()
        streams = {name: since for connection in connections for name, since in connection.streams.items()}
        insight = with_streams(close_subscriptions(stored.spec, is_ended, time), self._node_id, streams)
        is_urgent = insight != stored.spec
        if is_urgent:
            since = self._changed.setdefault(key, now)
            due = max(since + self.together_s, self._written.get(key, 0.0) + APART * self.together_s)
            if now < due:
                return due
        self._changed.pop(key, None)
        for claim in self._claimed(key.name):
            insight = update_subscription(insight, claim.recorded(time))
        if checked := max((connection.health_at for connection in connections), default=""):
            insight = replace(insight, health_check=HealthCheck(checked))
        if insight == stored.spec:
            return None
        return self._put(Resource(*key, spec=insight), stored, now, is_urgent=is_urgent)

    def _status(self, key: ResourceKey, view: View, now: float) -> Result:
        zone = LINK_STATUS.suffix_of(key)
        before = LINK_STATUS.get(view, zone)
        claimed = self._claimed(zone)
        refusal = self._side.refusals.unrecorded.get(zone)
        if claimed:
            status = claimed[-1].status(self._node_id)
            if before is not None and before.since == status.since:
                status = replace(status, last_error=before.last_error)
            if before is not None and status.protocol == "events" and status.peer_epoch is None:
                # Keep the zone's held changes until it has compared its resources and reports them again.
                status = replace(status, held_by_peer=before.held_by_peer, roots=before.roots)
            if before is not None and not status.peer_cluster_version:
                # The zone's Hello frame has not arrived yet.
                status = replace(status, peer_cluster_version=before.peer_cluster_version)
            status = with_first_report(status, before, view)
        elif ZONE.get(view, "", zone) is None or not (refusal or (before and before.connected)):
            return None
        elif before is None:
            status = LinkStatus(zone)
        elif before.replica == self._node_id or self._has_failed(before.replica):
            since = wall_time() if before.connected else before.since
            status = replace(before, connected=False, since=since, lag_events=0, lag_s=0.0)
        elif refusal is not None:
            status = before
        else:
            return None
        if refusal is not None:
            status = replace(status, last_error=refusal)
        used = self._delete_used_confirmations(zone, claimed, status, view)
        if status == before and not used:
            self._side.refusals.unrecorded.pop(zone, None)
            return None
        known = before or LinkStatus(zone)
        if text := newly_held(known, status):
            log.warning("%s", text)
        is_urgent = bool(refusal or used) or _urgent(status) != _urgent(known)
        return self._put(LINK_STATUS.resource(status, zone), view.get(*key), now, used, is_urgent=is_urgent)

    @staticmethod
    def _delete_used_confirmations(
        zone: str, claimed: Sequence[ZoneConnection], status: LinkStatus, view: View
    ) -> tuple[Write, ...]:
        """Return the deletions of used-up operator confirmations, which must not release later held changes."""
        used = []
        if any(connection.link.is_complete for connection in claimed) and not status.held:
            used.append(Key(*CONFIRMATION.key(zone)))
        if not read_allowed(view, zone, CONFIRMATION_FOR_ZONE).covers_any(status.held_by_peer):
            used.append(Key(*CONFIRMATION_FOR_ZONE.key(zone)))
        return tuple(Delete(key) for key in used if view.get(*key))

    def _put(
        self,
        resource: Resource,
        stored: Resource | None,
        now: float,
        others: tuple[Write, ...] = (),
        *,
        is_urgent: bool,
    ) -> Writes | float:
        """Return the write of a record, or the time when it is due if it is throttled.

        Args:
            others: Further writes for the same transaction.
        """
        key = resource.key
        if now < self.due(key) and not is_urgent:
            return self.due(key)
        self._written[key] = now
        record = Key(*key)
        precondition = Absent(record) if stored is None else VersionIs(record, stored.version)
        writes = (Put(record, encode_value(resource)), *others)
        return Writes(writes, (precondition,), "the state of links with zones")


class Reporter:
    """Runs LinkReports on the event loop. CONTROLLER passes it the view's changes and the failed replicas.

    Attributes:
        port: This replica's KDS port. Set it before the controller starts.
    """

    def __init__(
        self,
        config: Config,
        store: Store,
        live: LiveView,
        is_complete: Callable[[View], bool] = lambda _: True,
    ) -> None:
        """Create the handler for zone connections, and the reconciler that records their state.

        Args:
            is_complete: Returns whether Global has created its initial resources (cp/zones/claims.py).
        """
        self._config = config
        self.side = GlobalSide(config, store, live, self.report, self.progress, is_complete)
        interval_s = config.multizone.global_.kds.zone_insight_flush_interval
        self._reports = LinkReports(self.side, config.raft.node_id, interval_s)
        self._driver = ReconcilerDriver(Reconciler("zone-reports", self._reports.reconcile), store, live)
        self.port = 0
        self._is_introduced = False
        self._lost_at: dict[str, float] = {}  # by node id, on the leader
        self._store = store
        self._live = live
        self._reporting_revocations: set[str] = set()  # zones that report revoked tokens

    def report(self, zone: str) -> None:
        """Queue an update of a zone's ZoneInsight and link status after its link state has changed."""
        for key in _keys(zone):
            self._driver.enqueue(key)

    def progress(self, zone: str) -> None:
        """Queue an update of a zone's counters for the next flush interval."""
        for key in _keys(zone):
            self._driver.enqueue(key, self._reports.due(key))

    async def check(self, leadership: Leadership) -> None:
        """Find the replicas that have failed, if this one is the leader, and record the progress of links."""
        if not self._is_introduced:
            await self._introduce(self.port)
            self._is_introduced = True
            self._report_all()
        now, members = asyncio.get_running_loop().time(), leadership.members if leadership.is_leader else {}
        self._lost_at = {
            node_id: self._lost_at.get(node_id, now) for node_id, reached in members.items() if not reached
        }
        alive = frozenset(node_id for node_id in members if now - self._lost_at.get(node_id, now) < FAILED_S)
        if (alive or None) != self._reports.alive:
            self._reports.alive = alive or None
            self._report_all()
        for connection in self.side.connections.values():
            if connection.link is not connection.kuma:  # does not report its progress itself
                self.progress(connection.zone)

    async def _introduce(self, port: int) -> None:
        """Record the port of this replica for the others, and the key for requests between them."""
        node_id = self._config.raft.node_id
        if REPLICA_PORT.get(self._live.view, node_id) != port:
            await self._write(put_of(REPLICA_PORT.resource(port, node_id)))
        if GLOBAL_SECRET.get(self._live.view, "", REQUEST_KEY) is None:
            data = base64.b64encode(secrets.token_bytes(32)).decode()
            key = decode({"type": "GlobalSecret", "name": REQUEST_KEY, "data": data})
            await self._write(put_of(key), Absent(Key(*key.key)))

    async def _write(self, write: Put, *preconditions: Precondition) -> None:
        txn = Txn((write,), preconditions, actor=ACTOR, cause="requests between replicas of Global")
        await submit_and_wait(txn, self._store, self._live)

    async def stop(self, timeout_s: float) -> None:
        """Record that this replica's streams have closed, and stop."""
        self._reports.together_s = 0.0
        self._report_all()
        await self._driver.stop(timeout_s)

    def _report_all(self) -> None:
        for zone in ZONE.list(self._live.view):
            self.report(zone.name)

    def follow(self, view: View, changes: Changes) -> None:
        """Apply changes of zones, their permissions and their revocations to the connections."""
        zones = {key.name for key in changes.keys if key.kind in ("Zone", "ZoneInsight")}
        if zones:
            self.side.follow(zones)
        for key in changes.keys:
            if ZONE_PERMISSIONS.matches(key):
                self.side.follow_permissions(ZONE_PERMISSIONS.suffix_of(key))
            elif ZONE_HOLDER.matches(key):
                self.side.follow([ZONE_HOLDER.suffix_of(key)])
            elif LINK_STATUS.matches(key) and current_epoch(view):
                self._follow_revocations(LINK_STATUS.suffix_of(key), view)

    def _follow_revocations(self, zone: str, view: View) -> None:
        link = LINK_STATUS.get(view, zone)
        if link is None or not link.revoked:
            self._reporting_revocations.discard(zone)
        elif zone not in self._reporting_revocations:
            self._reporting_revocations.add(zone)
            self.side.readmit_all()


def _urgent(status: LinkStatus) -> tuple[object, ...]:
    """Return the link status fields whose changes are written immediately."""
    return *urgent(status), status.since, status.peer, status.peer_cluster_version


def _keys(zone: str) -> tuple[ResourceKey, ResourceKey]:
    return ResourceKey("ZoneInsight", "", zone), LINK_STATUS.key(zone)


def _follow(context: Context, view: View, changes: Changes) -> Iterable[None]:
    context.services.get(Reporter).follow(view, changes)
    return ()


async def _check(context: Context, key: None, view: View, now: float) -> float:
    await context.services.get(Reporter).check(context.leadership)
    return now + MEMBERS_S


CONTROLLER = Controller(
    name="zone-links",
    mode="global",
    runs_on=Placement.FIRST_WORKER,
    needs_current_view=True,
    follow=_follow,
    resync=single_key,
    reconcile=_check,
    timeout_s=None,  # its first write waits for a quorum
)
