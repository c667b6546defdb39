"""Date the start and end of a cause from its edge's episodes of bad calls. Pure; times are Unix seconds.

A problem that rests on past calls becomes unknown if a few calls have succeeded, and none has failed for three times
as long as the failures lasted. It is resolved when the caller's requests succeed elsewhere, such as in another zone,
and it explains no failures of its caller that begin later. Passthrough calls are only judged within the window,
because no later success can be matched with them.
"""

from collections.abc import Sequence

from mesh.kinds.proxies.pods import name_in_zone
from observe.diagnosis.calls.changes import Noted
from observe.diagnosis.calls.comparisons.flows import flow_of
from observe.diagnosis.calls.evidence import Evidence, Onset, PastCalls, ProbableCause, call_of, of_service
from observe.traffic.edges import Edge, Source, Values
from observe.traffic.failures import TIMEOUTS, Failure, Reason
from observe.traffic.history.episodes import RETRIED, SLOW, Episode, Signal
from observe.traffic.limits import MISSED_CALLS, RELAPSE_S

# A call is reported when it ends, which for these is long after its cause.
_REPORTED_LATE = (*TIMEOUTS, Reason.CANCELLED, Reason.CONNECTION_FAILED, SLOW.reason, RETRIED.reason)
# Calls have ceased, and failures have subsided, after a pause of this many times their own duration.
_OVERDUE, _SUBSIDED = 1.5, 3.0
# Fewer failed calls than this are reported as a number, and are no outage once nobody has repeated them for this long.
FEW_CALLS = 5
_UNREPEATED_S = 90.0


def episodes_of(values: Values, symptom: Failure | Signal) -> list[Episode]:
    """Return an edge's open episodes of a symptom, or else those that have ended."""
    if symptom in (SLOW, RETRIED):
        alike = [episode for episode in values.episodes if episode.signal == symptom]
    else:
        # The join may have replaced the caller's reason with the destination's, but it keeps the statuses.
        statuses = symptom.status, symptom.grpc_status
        is_any_status = symptom.reason == Reason.CANCELLED
        failures = [episode for episode in values.episodes if episode.signal not in (SLOW, RETRIED)]
        alike = [
            episode
            for episode in failures
            if episode.signal.reason == symptom.reason and (is_any_status or episode.signal[1:3] == statuses)
        ] or [episode for episode in failures if episode.signal[1:3] == statuses]
    return [episode for episode in alike if not episode.ended] or alike


def is_ongoing(episodes: Sequence[Episode]) -> bool:
    """Return whether a symptom was significant, and too few calls have succeeded since to show its end."""
    return any(episode.is_confirmed and not episode.ended for episode in episodes)


def has_recurred(values: Values) -> bool:
    """Return whether an edge has significant errors or retries, or has had them in the last minutes."""
    return any(
        episode.is_confirmed and episode.signal.is_error
        for episode in values.episodes
        if not episode.ended or episode.ended > values.last_seen - RELAPSE_S
    )


def date_cause(evidence: Evidence, cause: ProbableCause, edge: Edge, symptom: Failure | Signal) -> None:
    """Set when a cause began, and when its calls got worse. Without an episode, its `since` and `by` are kept."""
    values = evidence.traffic.edges[edge]
    # A longer time ago, it was another problem.
    earliest_end = values.last_seen - 2 * evidence.window_s
    episodes = [episode for episode in episodes_of(values, symptom) if not 0 < episode.ended < earliest_end]
    cause.has_worked = edge in evidence.usual
    if episodes:
        first = min(episodes, key=lambda episode: episode.since)
        earliest = first
        if cause.problem.code == "slow-application":
            earliest = _slowdown_before(evidence, values, first) or first
        cause.since, cause.by = earliest.since, earliest.by
        cause.worsened = Onset(
            first.worse_since, first.worse_by, first.quiet_s or _quiet_s(evidence, edge, first)
        )
        cause.recovering_since = _recovering_since(evidence, episodes)
    if symptom.reason in _REPORTED_LATE:
        cause.delay_s += (values.percentile_ms(0.99) or 0.0) / 1000
    note_past_calls(cause, edge, values)


def _slowdown_before(evidence: Evidence, values: Values, timeouts: Episode) -> Episode | None:
    """Return the episode of slow calls that has led to one of timeouts, and so is the same problem; or None."""
    for episode in values.episodes:
        is_earlier = episode.signal == SLOW and episode.is_confirmed and episode.since < timeouts.since
        if is_earlier and episode.last_affected > timeouts.since - evidence.window_s:
            return episode
    return None


def note_past_calls(cause: ProbableCause, edge: Edge, values: Values) -> None:
    """If the edge's rates come from its last calls instead of the current window, record their time in the cause."""
    if values.duration_s:
        cause.last_call = values.last_seen
        cause.past_calls = {call_of(edge): PastCalls(values.duration_s, values.last_seen)}


def _recovering_since(evidence: Evidence, episodes: Sequence[Episode]) -> float:
    """Return the end of the last report with a symptom, if only good calls have followed it; otherwise 0."""
    if not all(episode.later_calls and not episode.later_affected for episode in episodes):
        return 0.0
    last_affected = max(episode.last_affected for episode in episodes)
    # Until then, a proxy whose calls still fail may not have reported again.
    return last_affected if evidence.traffic.now - last_affected >= evidence.lag_s else 0.0


def _quiet_s(evidence: Evidence, edge: Edge, episode: Episode) -> float:
    """If an edge's first calls were already bad, return the seconds since the last call on the edges it replaced."""
    edges = evidence.traffic.edges
    if edges[edge].first_seen < episode.worse_since:
        return 0.0
    last_calls = [edges[other].last_seen for other in flow_of(evidence, edge).edges if other != edge]
    return max(episode.worse_since - max(last_calls), 0.0) if last_calls else 0.0


def has_lapsed(evidence: Evidence, cause: ProbableCause) -> bool:
    """Return whether a cause rests only on past calls, and its subject has since changed, left or gone idle."""
    idle_s = evidence.traffic.now - cause.last_call
    if not cause.last_call or idle_s < evidence.window_s:
        return False
    ((call, (period_s, _)),) = cause.past_calls.items()
    # Such a cause explains a failure with the present state, which is no longer that of the call.
    if cause.is_inferred and _has_changed(evidence, call.mesh, call.service, cause.last_call):
        return True
    if call.caller and not evidence.callers(Source(call.caller_mesh, call.caller)):
        return True
    # A single burst, such as a port scan, lapses at once, and a periodic caller only when it is overdue.
    if cause.lapses_when_idle and idle_s > _OVERDUE * min(period_s, cause.last_call - cause.since):
        return True
    services = evidence.services(call.mesh, call.service)
    is_only_slow = cause.problem.code in ("slow-application", "slow-network") and not cause.failed
    if cause.problem.code == "no-instances" or not services or is_only_slow:
        # Only the calls that go on count: the service may have been retired, or nobody waits for it any more.
        calls = max(cause.calls[call].total * evidence.window_s, 1.0)
        return idle_s > MISSED_CALLS * period_s / calls
    instances = {
        name_in_zone(dataplane) for service in services for dataplane in evidence.dataplanes(service)
    }
    is_of_instances = cause.problem.service == call.service and cause.problem.instances
    return bool(is_of_instances and instances) and instances.isdisjoint(cause.problem.instances)


def _has_changed(evidence: Evidence, mesh: str, service: str, since: float) -> bool:
    return any(evidence.suspected(of_service(mesh, service), since - evidence.lag_s))


def is_isolated(evidence: Evidence, cause: ProbableCause) -> bool:
    """Return whether a cause rests on a few past calls that were not repeated, unlike those of a periodic job."""
    if not cause.last_call or not cause.past_calls:
        return False
    calls = max(rates.total for rates in cause.calls.values()) * evidence.window_s
    period_s = max(past.period_s for past in cause.past_calls.values())
    idle_s = evidence.traffic.now - cause.last_call
    return round(calls) < FEW_CALLS and idle_s > max(_UNREPEATED_S, _OVERDUE * period_s)


def has_subsided(evidence: Evidence, cause: ProbableCause) -> bool:
    """Return whether calls have succeeded for much longer than they had failed, though too few to end the episode."""
    if not _is_recovering(cause):
        return False
    lasted_s = cause.recovering_since - cause.since
    return evidence.traffic.now - cause.recovering_since > max(evidence.window_s, _SUBSIDED * lasted_s)


def _is_recovering(cause: ProbableCause) -> bool:
    # The calls also succeed while their callers avoid an instance that is still broken.
    return bool(cause.recovering_since) and not cause.is_outlier


def possible_repair(evidence: Evidence, cause: ProbableCause) -> Noted | None:
    """Return the last change that concerns a cause, if no call is known to have failed after it."""
    if _is_recovering(cause):
        # The report with the last failures may also cover the change.
        after = cause.recovering_since - evidence.lag_s
    elif cause.last_call and evidence.traffic.now - cause.last_call >= evidence.window_s:
        after = cause.last_call
    else:
        return None
    return next(evidence.suspected(cause.suspects, after), None)
