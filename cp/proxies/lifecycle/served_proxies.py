"""Decide what the log must record about the proxies that this worker serves. This module does no I/O.

    begin(registration)       a stream waits for admission; nothing is written for it yet
    is_admitted(...)          whether it may open now
    report(registration, …)   the proxy has accepted or rejected resources
    end(registration, ...)    the stream has ended, whatever was written for it until then
    changed(view, ...)        the view has changed

From these events, `reconcile` computes the missing writes: the Dataplane that a proxy sent, and an insight whose newest
subscription is open exactly as long as a stream is. Every stream that *began* is tracked, admitted or not. So if one
ends while its registration is being written, it is closed in the log as soon as that write is applied.

This module only records that a stream has ended; cp/proxies/lifecycle/departures.py removes the proxy. So if a proxy
moves or reconnects, the worker that serves it now is responsible for its records.

A stream from a second machine is recorded only if the first does not answer (cp/proxies/lifecycle/duplicates.py).

*Stale* streams, which this worker's previous process left open in the log, are closed once their proxies have had time
to reconnect. Those proxies are unreachable from then on.
"""

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from cp.http_errors import Problem
from cp.pki.certificates.ca_backends import enabled_backend
from cp.proxies.lifecycle.drains import recorded_drain
from cp.proxies.lifecycle.duplicates import (
    ANSWER_S,
    Step,
    displaced_by,
    duplicate_address,
    duplicate_refusal,
    next_step,
    was_displaced,
)
from cp.proxies.lifecycle.listening import Listening, continue_subscription, with_listening
from cp.proxies.lifecycle.node_identity import NodeIdentity
from cp.proxies.lifecycle.presence import (
    Slot,
    is_open,
    newest,
    newest_replaced,
    reconnect_s,
    record_certificate,
    record_connect,
    record_disconnect,
    record_status,
    same_status,
    version_kept,
)
from cp.runtime.provenance import ACTOR
from cp.runtime.reconciliation.reconciler import Reconciler, Result, Writes
from mesh.kinds.observability.insights import (
    DataplaneInsight,
    DiscoverySubscription,
    DiscoverySubscriptionStatus,
    DuplicateProxy,
    MtlsInsight,
    ZoneProxyInsight,
)
from mesh.kinds.security.meshidentity import MESH_TRUST
from mesh.naming import kri_of
from mesh.proxies.identity import identity_for, is_in_use
from mesh.proxies.insights import (
    PROXIES,
    THIS_VERSION,
    belongs_to_proxy,
    insight_key,
    proxy_key,
    registered_version,
)
from mesh.proxies.readiness import has_deregistered
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.tasks.token_bucket import TokenBucket
from mesh.transactions import put_of, require_unchanged
from mesh.view import View
from raftstore.types import Commit, Exists, Key, Op, Precondition, VersionIs, Write
from xds.config_source import StreamRefused

# Timeout for the admission of a stream: it may wait for a Dataplane that another replica has just written, or for the
# registration of its own while a leader is elected.
ADMISSION_S = 5.0
# Connects and disconnects within this time are written together.
GATHER_S = 0.05
# When many proxies connect, they share transactions. Each commit costs all workers CPU time, and memory for its view.
TRANSACTIONS_PER_S, TRANSACTIONS_BURST = 5, 50
# Within this time, a runner stops a new Envoy that rejects listeners, and the old one serves on.
HANDOVER_S = 10.0


class Report(NamedTuple):
    """The status of a stream, and the certificate that this worker issued to its proxy, if any."""

    status: DiscoverySubscriptionStatus
    issued: MtlsInsight | None = None


class DataplaneWrite(NamedTuple):
    """The write of the Dataplane that a proxy sent, with its preconditions."""

    writes: tuple[Write, ...]
    preconditions: tuple[Precondition, ...]


type PlanDataplane = Callable[[View, NodeIdentity], DataplaneWrite | None]
"""Plans the write of the Dataplane that a proxy sent; None if it is already stored. Raises Problem."""


@dataclass(eq=False, slots=True)
class Registration:
    """The registration state of one xDS stream, from before its admission until after its end.

    Attributes:
        stream: The subscription that represents the stream in the proxy's insight.
        begun_at: The monotonic time in seconds at which the stream began.
        begun_index: The view's log index at that time.
        recorded: Whether the stream has been written to the insight.
        current: Whether the proxy's resource is stored, and needs no write for this stream.
        report: The stream's latest status, if one was reported.
        listening: The state of the proxy's listeners.
        problem: The reason why the resource that the proxy sent cannot be written, if any.
        on_reconciled: Called when the result of `ServedProxies.is_admitted` may have changed.
        superseded_by: The ID of a newer stream of the same proxy in the log; "" if there is none.
        is_replaced: Whether its runner has reported that an upgrade has replaced this Envoy.
        is_unconfirmed: Whether the client has yet to answer a ping since the stream was superseded.
        probe: Pings the client. Its answer arrives as a call of `ServedProxies.confirm_alive`.
        waits_until: For a duplicate, the monotonic time until which the registered proxy may answer.
        refused: The error with which the stream must end, if any.
        on_refused: Called with that error, in order to end the stream.
        probed_for: The duplicate because of which the client was last pinged.
        answered_for: The last duplicate for which the client has answered the ping.
    """

    proxy: NodeIdentity
    stream: DiscoverySubscription
    begun_at: float
    begun_index: int
    recorded: bool = False
    current: bool = False
    report: Report | None = None
    listening: Listening = field(default_factory=Listening)
    problem: Problem | None = None
    on_reconciled: Callable[[], None] = lambda: None
    superseded_by: str = ""
    is_replaced: bool = False
    is_unconfirmed: bool = False
    probe: Callable[[], None] = lambda: None
    waits_until: float | None = None
    refused: StreamRefused | None = None
    on_refused: Callable[[StreamRefused], object] = lambda refused: None
    probed_for: DuplicateProxy | None = None
    answered_for: DuplicateProxy | None = None

    def is_eligible(self, now: float) -> bool:
        """Return whether the stream may be recorded in the insight: it is not refused, and awaits no ping's answer."""
        is_waiting = self.waits_until is not None and now < self.waits_until
        return not (self.is_unconfirmed or self.refused or is_waiting)

    def probation_end(self, now: float) -> float | None:
        """Return the time until which the refused ports of a replacement Envoy are ignored, since the old one serves.

        Return None if this is no replacement, if it has refused no port, or if that time has passed.
        """
        end = self.begun_at + HANDOVER_S
        return end if self.proxy.is_successor and self.listening.refused and now < end else None

    def refuse(self, refused: StreamRefused) -> None:
        """End the stream, whether it is open or waits for admission."""
        self.refused = refused
        self.on_refused(refused)
        self.on_reconciled()


@dataclass(slots=True)
class _Streams:
    """The streams of one proxy at this worker, by subscription ID.

    Attributes:
        open: The streams that have begun and not ended, the newest last.
        ended: The final status, if known, of each stream whose end may not be in the log yet.
    """

    open: dict[str, Registration] = field(default_factory=dict)
    ended: dict[str, DiscoverySubscriptionStatus | None] = field(default_factory=dict)


class ServedProxies:
    """Tracks the streams of one worker's proxies, and computes the writes that record them in the log.

    Args:
        plan_dataplane: Plans the write of the resource that a proxy sent.
        slot: This worker's position in the cluster.
        wall_time: Returns the current time as RFC 3339, for the times in insights and the age of recorded duplicates.
            All other delays use the monotonic time that callers pass.
    """

    def __init__(
        self,
        plan_dataplane: PlanDataplane,
        slot: Slot,
        wall_time: Callable[[], str],
    ) -> None:
        pace = TokenBucket(TRANSACTIONS_PER_S, TRANSACTIONS_BURST)
        self.reconciler = Reconciler("proxy-registration", self.reconcile, pace)
        self._plan_dataplane = plan_dataplane
        self._slot = slot
        self._stale_at = math.inf
        self._wall_time = wall_time
        self._streams: dict[ResourceKey, _Streams] = {}

    # --- events ---------------------------------------------------------------------------

    def start(self, view: View, admitted_per_s: float, now: float) -> None:
        """Start the grace period in which the proxies of stale streams can reconnect. Call it once there is a quorum.

        Args:
            admitted_per_s: The number of streams that a replica admits per second; 0 for no limit.
        """
        insights = (insight for kind in PROXIES for insight in view.list(kind))
        stale = [proxy_key(stored.key) for stored in insights if self._is_open_here(newest(stored))]
        self._stale_at = now + reconnect_s(len(stale), admitted_per_s)
        for key in stale:
            self.reconciler.enqueue(key)

    def _is_open_here(self, last: DiscoverySubscription | None) -> bool:
        return last is not None and is_open(last) and self._slot.has_served(last)

    def begin(self, registration: Registration) -> None:
        """Start tracking a stream that waits for admission."""
        streams = self._streams.setdefault(registration.proxy.key, _Streams())
        streams.open[registration.stream.id] = registration
        self.reconciler.enqueue(registration.proxy.key)

    def end(self, registration: Registration, now: float, status: DiscoverySubscriptionStatus | None) -> None:
        """Record the end of a stream. Idempotent."""
        key, stream = registration.proxy.key, registration.stream.id
        streams = self._streams.get(key)
        if streams is not None and streams.open.pop(stream, None) is not None:
            # A refused duplicate has no subscription to close, and its attempts must not accumulate here.
            if registration.recorded or registration.refused is None:
                streams.ended[stream] = status
            self.reconciler.enqueue(key, now + GATHER_S)

    def report(self, registration: Registration, report: Report) -> None:
        """Record a new status of a stream."""
        before, registration.report = registration.report, report
        if before is not None and before.status.applied_steps != report.status.applied_steps:
            self.reconciler.reset_backoff(registration.proxy.key)  # a rollout waits for this write
        self.reconciler.enqueue(registration.proxy.key)

    def listens(self, registration: Registration, listening: Listening) -> None:
        """Record the state of the listeners of a stream's proxy."""
        if listening.has_started and not registration.listening.has_started:
            self.reconciler.reset_backoff(registration.proxy.key)
        registration.listening = listening
        self.reconciler.enqueue(registration.proxy.key)

    def confirm_alive(self, registration: Registration) -> None:
        """Record that a stream's client has answered a ping."""
        if registration.answered_for != registration.probed_for:
            registration.answered_for = registration.probed_for
            self.reconciler.reset_backoff(registration.proxy.key)  # a duplicate waits for the answer
        registration.is_unconfirmed = False
        self.reconciler.enqueue(registration.proxy.key)

    def changed(self, view: View, keys: Iterable[ResourceKey], commit: Commit | None) -> None:
        """Enqueue this worker's proxies whose resource or insight has changed.

        Args:
            commit: The commit that caused the change; None after a snapshot, when the events are unknown.
        """
        for key in keys:
            if key.kind in INSIGHT_OF_KIND and key in self._streams:
                if view.get(*key) is None and _removed_by_control_plane(key, commit):
                    for registration in self._streams[key].open.values():
                        registration.recorded = False
                self.reconciler.enqueue(key)
            elif key.kind in PROXIES:
                self._follow(proxy_key(key), view.get(*key))

    def _follow(self, proxy: ResourceKey, insight: Resource | None) -> None:
        """Process a changed insight: note which stream it records, ping clients if needed, and enqueue the proxy."""
        streams, last = self._streams.get(proxy), newest(insight)
        if streams is not None:
            if last is not None and last.id in streams.open:
                streams.open[last.id].recorded = True
                _probe_for_duplicate(streams.open[last.id], last.duplicate)
            if last is not None:
                _probe_superseded(streams, last)
            self.reconciler.enqueue(proxy)
        elif self._is_open_here(last):
            self.reconciler.enqueue(proxy)

    # --- admission ------------------------------------------------------------------------

    def is_admitted(self, registration: Registration, view: View, now: float) -> bool:
        """Return whether a stream may open now, or must wait longer.

        A proxy whose resource exists is served even while the store cannot be written.

        Raises:
            StreamRefused: The stream is a refused duplicate, the sent resource is invalid, or the proxy's resource
                still does not exist after ADMISSION_S.
        """
        if registration.refused is not None:
            raise registration.refused
        if registration.problem is not None:
            raise StreamRefused("INVALID_ARGUMENT", refusal(registration.problem))
        proxy = registration.proxy
        is_known = view.get(*proxy.key) is not None
        is_settled = registration.current or (proxy.document is None and not duplicate_address(proxy, view))
        if is_known and (is_settled or self.reconciler.is_blocked):
            return True
        if now < registration.begun_at + ADMISSION_S:
            return False
        if is_known:
            return True
        if proxy.document is not None:
            raise StreamRefused(
                "UNAVAILABLE",
                f"{proxy.kind} {proxy.name!r}: was not registered within {ADMISSION_S:g} s; retry",
            )
        where = f" in mesh {proxy.mesh!r}" if proxy.mesh else ""
        raise StreamRefused(
            "NOT_FOUND",
            f"{proxy.kind} {proxy.name!r}: does not exist{where}; create it, or start the proxy with --dataplane-file",
        )

    def _planned(self, registration: Registration, view: View) -> DataplaneWrite | None:
        """Return the write of the resource that the proxy sent; None if none is needed or possible.

        If the resource is refused, the reason is stored in `registration.problem`.
        """
        if registration.problem is not None or registration.proxy.document is None:
            return None
        if self._was_rewritten(registration, view):
            return None
        try:
            return self._plan_dataplane(view, registration.proxy)
        except Problem as problem:
            registration.problem = problem
            return None

    def _was_rewritten(self, registration: Registration, view: View) -> bool:
        """Return whether somebody else wrote the Dataplane after the proxy connected, which supersedes what it sent."""
        key = registration.proxy.key
        stored = view.get(*key)
        is_newer = stored is not None and stored.version > registration.begun_index
        return stored is not None and is_newer and not belongs_to_proxy(stored, view.get(*insight_key(key)))

    # --- missing records ------------------------------------------------------------------

    def reconcile(self, key: ResourceKey, view: View, now: float) -> Result:
        """Return the next writes that record a proxy's resource and streams, or the time to check again, or None."""
        insight = view.get(*insight_key(key))
        streams = self._streams.get(key)
        deadlines = []
        for registration in streams.open.values() if streams is not None else ():
            result = self._check_duplicate(registration, insight, view, now)
            if isinstance(result, Writes):
                return result
            if result is not None:
                deadlines.append(result)
        missing = self._missing(key, insight, view, now)
        if isinstance(missing, Writes):
            return missing
        if missing is not None:
            deadlines.append(missing)
        return min(deadlines, default=None)

    def _check_duplicate(
        self, registration: Registration, insight: Resource | None, view: View, now: float
    ) -> Result:
        """Handle one stream's part in a conflict between two machines that claim the same proxy name.

        Returns:
            The write that records or refuses a duplicate, the time until which the stream waits, or None.
        """
        last = newest(insight)
        if insight is None or last is None or registration.refused is not None:
            return None
        if last.id == registration.stream.id:
            if last.duplicate is not None and last.duplicate == registration.answered_for:
                return _duplicate_writes(insight, replace(last.duplicate, refused=True))
            return None
        address = duplicate_address(registration.proxy, view)
        if not registration.recorded:
            return self._admit_duplicate(registration, address, insight, now)
        if address or was_displaced(registration.proxy, insight):
            # It must not follow the configuration of the other machine. Its next stream shows which of them stays.
            registration.refuse(
                StreamRefused("UNAVAILABLE", "another host has registered under this name; reconnect")
            )
        return None

    def _admit_duplicate(
        self, registration: Registration, address: str, insight: Resource, now: float
    ) -> Result:
        """Admit, delay or refuse a stream that is not recorded yet, depending on whether it is a duplicate.

        Args:
            address: The address of the stream's machine if it is a duplicate; otherwise "".

        Returns:
            The write that records the duplicate, the time until which the stream waits, or None.
        """
        step = next_step(registration.proxy, insight, self._wall_time()) if address else Step.ADMIT
        if step is Step.WAIT:
            if registration.waits_until is None:
                registration.waits_until = now + ANSWER_S
            return registration.waits_until if now < registration.waits_until else None
        registration.waits_until = None
        if step in (Step.ASK, Step.REFRESH):
            duplicate = DuplicateProxy(address, self._wall_time(), refused=step is Step.REFRESH)
            return _duplicate_writes(insight, duplicate)
        if step is Step.REFUSE:
            registration.refuse(duplicate_refusal(registration.proxy, address))
        return None

    def _missing(self, key: ResourceKey, insight: Resource | None, view: View, now: float) -> Result:
        """Return the writes that record a proxy as connected or disconnected, or the time to check again, or None."""
        streams = self._streams.get(key)
        if streams is not None and any(stream.is_eligible(now) for stream in streams.open.values()):
            presence = self._present(streams, insight, view, now)
            for registration in streams.open.values():
                registration.on_reconciled()
            return presence
        missing = self._absent(key, insight, view, now)
        if missing is None and not (streams is not None and streams.open):
            self._streams.pop(key, None)
        return missing

    def _present(self, streams: _Streams, insight: Resource | None, view: View, now: float) -> Result:
        """Return the writes that register a connected proxy and update its insight, or the time to check again."""
        registration = self._stream_to_record(streams, insight, now)
        if registration is None:
            return None
        proxy, last = registration.proxy, newest(insight)
        stored = view.get(*proxy.key)
        # The stream that superseded this one has ended, and may have left a different Dataplane behind.
        is_newest_again = bool(registration.superseded_by) and not self._is_served(last, streams)
        must_register = not registration.recorded or (is_newest_again and stored is not None)
        planned = self._planned(registration, view) if must_register else None
        registration.current = stored is not None and planned is None
        if planned is not None:
            version: int | None = THIS_VERSION
        elif stored is None:
            return None
        elif not registration.recorded and now < registration.begun_at + GATHER_S:
            return registration.begun_at + GATHER_S
        else:
            version = version_kept(insight, stored) if proxy.document else registered_version(insight)
        old = insight.spec if insight is not None else KINDS[INSIGHT_OF_KIND[proxy.kind]].spec_type()
        spec = kept = replace(old, registered_version=version)
        if not registration.recorded or not self._is_served(last, streams):
            spec = self._connected(spec, registration, view)
        spec = _with_report(_with_listening(spec, registration, now), registration, view)
        if isinstance(spec, DataplaneInsight) and spec.drain != (drain := recorded_drain(view, proxy.key)):
            spec = replace(spec, drain=drain)
        if spec is kept:
            return registration.probation_end(now)
        write = put_of(Resource(*insight_key(proxy.key), spec=spec))
        unchanged = require_unchanged(view, insight_key(proxy.key))
        if planned is not None:
            actor, preconditions = f"proxy {proxy.mesh}.{proxy.name}", (*planned.preconditions, unchanged)
            return Writes((*planned.writes, write), preconditions, "proxy registration", actor)
        cause = "proxies acknowledged" if registration.recorded else "proxies connected"
        return Writes((write,), (unchanged, Exists(Key(*proxy.key))), cause)

    def _stream_to_record(
        self, streams: _Streams, insight: Resource | None, now: float
    ) -> Registration | None:
        """Return the newest stream that may be recorded in the insight, if any.

        The stream of an Envoy that has been replaced is admitted without being recorded.
        """
        last = newest(insight)
        recorded_metadata = None
        if insight is not None and self._is_served(last, streams):
            recorded_metadata = insight.spec.metadata
        # These also count while the serving Envoy has no stream, as after a restart of the control plane.
        replaced = {old.run_id for old in last.instance.old_envoys} if last and last.instance else set()
        chosen = None
        for stream in streams.open.values():
            if not stream.is_eligible(now):
                continue
            proxy = stream.proxy
            is_other_run = last is not None and last.run_id != proxy.run_id
            # Remember it: the insight is deleted when the proxy stops, and an old Envoy may be the last to exit.
            stream.is_replaced |= is_other_run and proxy.run_id in replaced
            is_predecessor = is_other_run and proxy.is_predecessor_of(recorded_metadata)
            # Its successor may have connected a moment earlier, and not be recorded yet.
            follows_successor = chosen is not None and proxy.is_predecessor_of(chosen.proxy.metadata)
            if stream.is_replaced or is_predecessor or follows_successor:
                # It reconnects while it drains, and must not bring back its former Dataplane and version.
                stream.current = True
            else:
                chosen = stream
        return chosen

    def _is_served(self, last: DiscoverySubscription | None, streams: _Streams) -> bool:
        """Return whether the newest stream in the log is still open, on this worker or another one."""
        if last is None or not is_open(last):
            return False
        return last.id in streams.open or not self._slot.has_served(last)

    def _connected[Insight: (DataplaneInsight, ZoneProxyInsight)](
        self, spec: Insight, registration: Registration, view: View
    ) -> Insight:
        """Return the insight with this stream as its newest. The stream is new, or was wrongly closed in the log."""
        status = registration.report.status if registration.report else DiscoverySubscriptionStatus()
        last = spec.subscriptions[-1] if spec.subscriptions else None
        proxy = registration.proxy
        stream = continue_subscription(
            registration.stream, last, may_listen=proxy.may_listen, is_successor=proxy.is_successor
        )
        if duplicate_address(registration.proxy, view):
            # Without run IDs, an admitted duplicate would inherit the record that names it as a duplicate.
            stream = replace(stream, duplicate=None)
        stream = replace(stream, status=status, displaced=displaced_by(registration.proxy, view))
        spec = record_connect(spec, stream, self._wall_time())
        return replace(spec, metadata=registration.proxy.recorded)

    def _absent(self, key: ResourceKey, insight: Resource | None, view: View, now: float) -> Result:
        """Return the write that closes a proxy's newest stream in the log, if it ended here or is stale.

        For a stale stream whose proxy may still reconnect, return the time at which that grace period ends.
        """
        last = newest(insight)
        if insight is None or last is None or not is_open(last) or view.get(*key) is None:
            return None
        streams = self._streams.get(key)
        if streams is not None and last.id in streams.ended:
            return disconnect_writes(key, insight, self._wall_time(), streams.ended[last.id])
        if not self._slot.has_served(last):
            return None
        if now < self._stale_at:
            return self._stale_at
        return disconnect_writes(key, insight, self._wall_time(), is_late=True)


def _probe_superseded(streams: _Streams, last: DiscoverySubscription) -> None:
    """Ping the clients of the streams that a newer stream has superseded in the log.

    Those clients may have gone unnoticed, and then their streams must not take the place of the newer one when it ends.
    """
    for stream, registration in streams.open.items():
        if stream == last.id:
            registration.superseded_by, registration.is_unconfirmed = "", False
        elif registration.recorded and registration.superseded_by != last.id:
            registration.superseded_by, registration.is_unconfirmed = last.id, True
            registration.probe()


def _probe_for_duplicate(registration: Registration, duplicate: DuplicateProxy | None) -> None:
    """Ping the registered proxy once for each duplicate that waits for its answer."""
    if duplicate is not None and not duplicate.refused and duplicate != registration.probed_for:
        registration.probed_for = duplicate
        registration.probe()


def _duplicate_writes(insight: Resource, duplicate: DuplicateProxy) -> Writes:
    """Return the write that records a duplicate in an insight's newest subscription."""
    stream = replace(insight.spec.subscriptions[-1], duplicate=duplicate)
    return newest_replaced(insight, stream, "second machines claimed the names of proxies")


def disconnect_writes(
    key: ResourceKey,
    insight: Resource,
    now: str,
    status: DiscoverySubscriptionStatus | None = None,
    *,
    is_late: bool = False,
) -> Writes:
    """Return the write that records the end of a proxy's newest stream.

    Args:
        now: The current time, as RFC 3339.
        status: The final status of the stream, if known.
        is_late: Whether the proxy has had time to reconnect. It is then marked as unreachable, unless it deregistered.
    """
    unreachable = is_late and not has_deregistered(insight)
    spec = replace(insight.spec, registered_version=registered_version(insight))
    write = put_of(Resource(*insight.key, spec=record_disconnect(spec, now, status, unreachable=unreachable)))
    cause = "proxies became unreachable" if unreachable else "proxies disconnected"
    return Writes((write,), (VersionIs(Key(*insight.key), insight.version), Exists(Key(*key))), cause)


def _removed_by_control_plane(proxy: ResourceKey, commit: Commit | None) -> bool:
    """Return whether the control plane, and not a user, deleted a proxy. Without a commit, assume that it did.

    If the proxy is still served here, it must then be registered again. A proxy that a user deleted stays deleted until
    it opens another stream.
    """
    return commit is None or any(
        event.op is Op.DELETE and event.key == Key(*proxy) and event.actor == ACTOR for event in commit.events
    )


def _with_listening[Insight: (DataplaneInsight, ZoneProxyInsight)](
    spec: Insight, registration: Registration, now: float
) -> Insight:
    """Return the insight with the state of the proxy's listeners, if this is its newest stream.

    If nothing changes, the same object is returned.
    """
    *earlier, last = spec.subscriptions
    listening = registration.listening
    if earlier and registration.probation_end(now) is not None:
        # The old Envoy still serves at all ports but those that it has refused itself.
        listening = listening._replace(refused=listening.refused.intersection(earlier[-1].refused_ports))
    stream = with_listening(last, listening) if last.id == registration.stream.id else last
    return spec if stream == last else replace(spec, subscriptions=(*earlier, stream))


def _with_report[Insight: (DataplaneInsight, ZoneProxyInsight)](
    spec: Insight, registration: Registration, view: View
) -> Insight:
    """Return the insight with the stream's reported status and certificate, if this is its newest stream.

    If nothing changes, the same object is returned.
    """
    report, last = registration.report, spec.subscriptions[-1]
    if report is None or last.id != registration.stream.id:
        return spec
    if not same_status(last.status, report.status):
        spec = record_status(spec, report.status)
    if not isinstance(spec, DataplaneInsight):
        return spec
    mtls = _certificate(spec.mtls, report.issued, view, registration.proxy.key)
    return spec if mtls == spec.mtls else replace(spec, mtls=mtls)


def _certificate(
    recorded: MtlsInsight | None, issued: MtlsInsight | None, view: View, key: ResourceKey
) -> MtlsInsight | None:
    """Return the mTLS data for a proxy's insight; None if the proxy has neither a MeshIdentity nor a mesh CA.

    Args:
        recorded: The mTLS data that the insight has now.
        issued: The certificate that this worker issued to the proxy, if any.
    """
    dataplane, backend = view.get(*key), enabled_backend(view, key.mesh)
    identity = identity_for(view, dataplane) if dataplane is not None else None
    if identity is None and backend is None:
        return None
    if identity is not None and is_in_use(identity) and identity.spec.provider.type == "Spire":
        return MtlsInsight(issued_backend=kri_of(identity))  # only the agent knows the certificate
    if issued is None:
        return recorded  # it was not issued yet, or on another worker
    trusted = [kri_of(trust) for trust in MESH_TRUST.list(view, key.mesh)]
    return record_certificate(recorded, issued, [backend.name, *trusted] if backend is not None else trusted)


def refusal(problem: Problem) -> str:
    """Format an API error as one line that lists all invalid fields, for the message of a refused stream."""
    fields = "; ".join(f"{invalid.field}: {invalid.reason}" for invalid in problem.invalid)
    return f"{problem.title}: {problem.detail}" + (f" ({fields})" if fields else "")
