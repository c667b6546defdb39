"""Store the destinations that workloads call, so that every replica preloads them for their proxies.

A worker learns of calls from the on-demand requests of the proxies that it serves, and from the reports of traffic that
it receives. Neither waits for the log. Only destinations that exist are noted, each workload has a limit, and a call of
a destination that is remembered already is written a few times in a period, whatever proxies send.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from cp.runtime.reconciliation.controller import Context, Controller, Placement
from cp.runtime.reconciliation.reconciler import Result, Writes
from mesh.records import CALLED
from mesh.records.loading import Caller, Place, called_by, places_in
from mesh.records.values import Called
from mesh.view import View

# The learned destinations of one workload: a record of some 20 kB. Its proxies ask for the others after each start.
DESTINATIONS_MAX = 500
# The requests of a proxy that starts share a write.
GATHER_S = 0.25
# Fractions of the time after which a destination is unloaded. A call renews an entry that is older than RENEW_AFTER,
# but no sooner than WRITE_AFTER after the last write.
RENEW_AFTER, WRITE_AFTER = 1 / 4, 1 / 32
# The last call may be later than its entry by both of these.
REMOVE_AFTER = 1 + RENEW_AFTER + WRITE_AFTER
# For how long a worker must have received reports before it unloads anything: the control plane may have been away.
LISTEN_S_MAX = 3600.0


@dataclass
class _Notes:
    """A workload's calls that this worker has not yet compared with the log.

    Attributes:
        calls: The Unix time of the last call to each destination.
        is_observed: Whether a traffic report has contributed to them.
    """

    calls: dict[Place, int] = field(default_factory=dict)
    is_observed: bool = False


class DestinationLearner:
    """Collects the destinations that workloads call, and computes the writes that store them.

    Args:
        unload_s: The time without a call after which a destination is forgotten.
        now: Returns Unix seconds.

    Attributes:
        on_noted: Called with a workload that has new calls to compare with the log.
    """

    def __init__(self, unload_s: float, now: Callable[[], float]) -> None:
        self.notes: dict[Caller, _Notes] = {}
        self.on_noted: Callable[[Caller], object] = lambda caller: None
        self._unload_s, self._now = unload_s, now
        self._listens_since = self._last_report = 0.0

    def note(self, caller: Caller, calls: Mapping[Place, float], *, is_report: bool = False) -> None:
        """Record when a workload last called these destinations.

        Args:
            is_report: Whether the calls are from a traffic report, and so are all that one of its proxies has made.
        """
        if caller not in self.notes:
            self.notes[caller] = _Notes()
            self.on_noted(caller)
        notes = self.notes[caller]
        for place, at in calls.items():
            if place in notes.calls or len(notes.calls) < DESTINATIONS_MAX:
                notes.calls[place] = max(int(at), notes.calls.get(place, 0))
        if is_report:
            now, notes.is_observed = self._now(), True
            if now - self._last_report > self._listen_s:
                self._listens_since = now
            self._last_report = now

    @property
    def _listen_s(self) -> float:
        return min(self._unload_s * RENEW_AFTER, LISTEN_S_MAX)

    def reconcile(self, caller: Caller, view: View, loop_s: float) -> Result:
        """Return the write that updates a workload's learned destinations. Notes are kept until they are stored."""
        notes, now = self.notes.get(caller), self._now()
        if notes is None:
            return None
        before, stored = called_by(view, caller), CALLED.stored(view, caller.suffix)
        may_unload = notes.is_observed and now - self._listens_since >= self._listen_s
        known = places_in(before)
        places = merged(known, notes.calls, now, self._unload_s, may_unload=may_unload)
        is_observed = before.is_observed or notes.is_observed
        is_urgent = bool(places.keys() - known.keys()) or is_observed != before.is_observed
        is_due = stored is None or abs(now - stored.modified_ms / 1000) >= self._unload_s * WRITE_AFTER
        # Each new destination is a write, so a steady supply of them would otherwise postpone the rest for ever.
        is_due = is_due or _is_overdue(known, places, now, self._unload_s)
        if not (is_urgent or (is_due and places != known)):
            del self.notes[caller]
            return None
        after = Called(tuple(caller), {str(place): places[place] for place in sorted(places)}, is_observed)
        record = CALLED.resource(after, caller.suffix)
        return Writes.of(view, {record.key: record}, "workloads called destinations")


def _is_overdue(
    stored: Mapping[Place, int], wanted: Mapping[Place, int], now: float, unload_s: float
) -> bool:
    """Return whether the renewal or removal of an entry has been due for longer than the pause between writes."""
    for place, called_at in stored.items():
        due_after = RENEW_AFTER if place in wanted else REMOVE_AFTER
        if wanted.get(place) != called_at and now - called_at >= unload_s * (due_after + WRITE_AFTER):
            return True
    return False


def merged(
    known: Mapping[Place, int], calls: Mapping[Place, int], now: float, unload_s: float, *, may_unload: bool
) -> dict[Place, int]:
    """Add calls to the learned destinations. A full list takes no more, so a scan cannot displace those in use."""
    places = dict(known)
    for place, at in calls.items():
        if place in places and at - places[place] >= unload_s * RENEW_AFTER:
            places[place] = at
    oldest = now - unload_s * REMOVE_AFTER
    if may_unload:
        places = {place: at for place, at in places.items() if at > oldest}
    for place, at in calls.items():
        if len(places) < DESTINATIONS_MAX and at > oldest:
            places.setdefault(place, at)
    return places


def _state(context: Context) -> DestinationLearner:
    learner, loop = context.services.get(DestinationLearner), asyncio.get_running_loop()
    learner.on_noted = lambda caller: context.enqueue(caller, loop.time() + GATHER_S)
    return learner


CONTROLLER = Controller(
    name="called-destinations",
    mode="zone",
    runs_on=Placement.EVERY_WORKER,
    state=_state,
    resync=lambda learner, view: list(learner.notes),
    reconcile=DestinationLearner.reconcile,
)
