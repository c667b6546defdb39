"""Joins both ends of calls: the caller's counts say how many failed, the destination's say why. Pure.

The other end only explains calls that the caller has counted itself, to a destination that the other end serves.

A response header with the reason would be on the path of requests, visible to applications, and absent for TCP and
handshakes. Series for each pair of instances would number the product of both.

A vague failure is divided in proportion among the failures with that status which the destination saw. A failed
handshake has no identity, and explains only a caller from whom the destination has accepted nothing. A 502, 503 or
504 without the other end stays `unknown`, instead of being blamed on the application for one interval.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

from observe.traffic.edges import INBOUND, ZONE_PROXIES, Edge, Shares, Target, Values, added_up
from observe.traffic.failures import CALLER, DESTINATION, TIMEOUTS, Failure, Reason, is_cut
from observe.traffic.limits import DRAIN_SKEW_S

# The caller's vague reasons, which the other end may refine: those with a status, and those without a response.
_RESPONSES = (Reason.APPLICATION_ERROR, Reason.GRPC_ERROR, Reason.UNKNOWN)
_CLOSED = (Reason.CONNECTION_CLOSED, Reason.TLS_FAILED)
_HANDSHAKES = (
    Reason.CALLER_NOT_TRUSTED, Reason.SERVER_NOT_TRUSTED, Reason.CALLER_WITHOUT_MTLS, Reason.CERTIFICATE_EXPIRED,
    Reason.TLS_FAILED, Reason.NO_LISTENER,
)  # fmt: skip
_UNSENT = (Reason.CONNECTION_REFUSED, Reason.CONNECTION_FAILED)
# Requests that had not ended at the other end when it reported, or ended there because the caller gave up.
_NO_CAUSE = (Reason.CANCELLED, Reason.UNKNOWN)
_DRAIN = Failure(Reason.DRAINED.value, seen_by=DESTINATION)
# A load report has neither reasons nor statuses, and gRPC counts every status but OK as an error.
_OF_LOAD_REPORT = Failure(Reason.UNKNOWN.value)
_ROUNDING = 1e-9
_KEPT = 10_000  # many callers have the same failures


class _End(NamedTuple):
    """The receiving end of calls: an inbound or a zone proxy.

    Attributes:
        kind: INBOUND, or one of ZONE_PROXIES.
        zone: The zone of an inbound or ingress.
    """

    kind: str
    zone: str
    values: Values


def join_zone(edges: Mapping[Edge, Values]) -> None:
    """Explain the failures of a zone's calls by its own inbounds and egresses, in place. Must be called once."""
    for (_, target), values in edges.items():
        if values.attempts or values.retried_rate:
            for variant in (values, *values.versions.values()):
                _use_attempts(variant, has_retries=target.kind != INBOUND)
    _join(edges, _ends(edges, (INBOUND, "ZoneEgress")))
    for values in (candidate for candidate in edges.values() if candidate.failures):
        for subset in (
            values,
            *values.versions.values(),
            *values.instances.values(),
            *values.callers.values(),
        ):
            if len(subset.failures) > 1:
                subset.failures = added_up(subset.failures)


def join_ends(zones: Sequence[Mapping[Edge, Values]]) -> None:
    """Explain the calls of each zone by the inbounds and ingresses of the other zones, in place, once."""
    ends = [_ends(edges, (INBOUND, "ZoneIngress")) for edges in zones]
    for edges, own in zip(zones, ends, strict=True):
        others: dict[Target, list[_End]] = defaultdict(list)
        for end in ends:
            for target, more in end.items() if end is not own else ():
                others[target] += more
        _join(edges, others)


def _ends(edges: Mapping[Edge, Values], kinds: Sequence[str]) -> dict[Target, list[_End]]:
    """Return the inbounds and zone proxies that have seen failures, by the destination that callers address."""
    ends: dict[Target, list[_End]] = defaultdict(list)
    for (source, target), values in edges.items():
        has_grpc_statuses = bool(values.grpc and values.suspects)  # see _OF_LOAD_REPORT
        if not values.failures and not values.last_drained and not has_grpc_statuses:
            continue
        if target.kind == INBOUND:
            for served in values.serves:
                ends[served].append(_End(INBOUND, target.zone, values))
        elif source.kind in kinds:
            zone = target.zone if source.kind == "ZoneIngress" else ""
            ends[target.addressed()].append(_End(source.kind, zone, values))
    return ends


def _join(edges: Mapping[Edge, Values], ends: Mapping[Target, list[_End]]) -> None:
    for (source, target), values in edges.items() if ends else ():
        if target.kind == INBOUND or source.kind in ZONE_PROXIES or not values.rate:
            continue
        serving = [
            end
            for end in ends.get(target.addressed(), ())
            if not (end.zone and target.zone) or end.zone == target.zone
        ]
        is_burst = any(_coincides_with_drain(values, end.values) for end in serving)
        for version, share in (("", values), *values.versions.items()) if serving else ():
            _Join(serving, values.identities, version).explain(
                share, is_tcp=target.protocol == "tcp", is_burst=is_burst
            )


def _coincides_with_drain(caller: Values, other_end: Values) -> bool:
    """Return whether a caller's latest failures began and ended at about the time of the other end's last drain."""
    began = max(caller.errors_by, caller.errors_resumed)
    drained = other_end.last_drained
    return drained > 0 and began >= drained - DRAIN_SKEW_S and caller.last_error <= drained + DRAIN_SKEW_S


def may_be_drained(failure: Failure) -> bool:
    """Return whether a caller sees a drain at the other end as this failure."""
    return failure.reason == Reason.CONNECTION_CLOSED and failure.seen_by == CALLER


def _use_attempts(values: Values, *, has_retries: bool) -> None:
    """Copy the addresses of failed attempts to the matching failures. The other attempts were hidden by retries."""
    attempts, values.attempts = values.attempts, []
    values.failed_attempt_rate = sum(rate for attempt, rate in attempts if attempt.reason not in _UNSENT)
    by_reason: dict[str, Shares] = defaultdict(list)
    for attempt, rate in attempts:
        by_reason[attempt.reason].append((attempt, rate))
    failures: Shares = []
    final: set[Failure] = set()
    for failure, rate in values.failures:
        like = by_reason.get(failure.reason, [])
        if failure.reason in _RESPONSES:
            like = [entry for entry in like if entry[0][1:3] == failure[1:3]]
        elif not like and failure.reason in (*TIMEOUTS, Reason.CANCELLED):  # its attempt only ends
            like = by_reason.get(Reason.UNKNOWN, [])
            like = [entry for entry in like if not entry[0].status]
        like = [entry for entry in like if failure.version in ("", entry[0].version)]
        placed = [(_placed(failure, attempt), share) for attempt, share in _spread(rate, like)]
        final.update(attempt for attempt, _ in like)
        failures += placed or [(failure, rate)]
    values.failures = added_up(failures)
    # If a retry fails in another way, no success counts the first attempt, and one fault would hide the other.
    superseded = [
        (attempt, rate)
        for attempt, rate in (attempts if has_retries and final else ())
        if attempt not in final and (attempt.status or attempt.reason not in _NO_CAUSE)
    ]
    if sum(rate for _, rate in superseded) > values.retried_rate:
        values.retried = added_up(superseded)
        values.retried_rate = sum(rate for _, rate in superseded)
    elif has_retries and values.retried_rate:
        values.retried = _spread(values.retried_rate, attempts) or [
            (Failure(Reason.UNKNOWN), values.retried_rate)
        ]
        values.retried = added_up(values.retried)


@lru_cache(maxsize=_KEPT)
def _placed(failure: Failure, attempt: Failure) -> Failure:
    return failure._replace(
        instance=attempt.instance, address=attempt.address, version=attempt.version, via=attempt.via
    )


def _spread(rate: float, shares: Shares) -> Shares:
    """Divide a rate in the proportions of some shares."""
    if len(shares) == 1 and shares[0][1]:
        return [(shares[0][0], rate)]
    total = sum(share for _, share in shares)
    return [(failure, rate * share / total) for failure, share in shares] if total else []


class _Join:
    """Refines one caller's failure reasons with those that a destination, or one version of it, has reported."""

    def __init__(self, ends: Sequence[_End], identities: Sequence[str], version: str) -> None:
        self._ends = ends
        self._identities = identities
        self._alike: dict[tuple[int, int], Shares] = {}  # the causes with a status and a gRPC status
        self._causes = [
            (cause, rate)
            for end in ends
            for cause, rate in end.values.failures
            if self._may_concern(end, cause) and (not version or cause.version in ("", version))
        ]

    def explain(self, values: Values, *, is_tcp: bool, is_burst: bool) -> None:
        """Replace the vague reasons, and count as errors what the caller took for successes.

        Args:
            is_burst: The failures coincide with a drain at the other end.
        """
        if not is_tcp and not values.statuses:
            self._complete_load_report(values)
        failures = list(self._explained(self._with_drains(values.failures, is_burst)))
        values.retried = added_up(self._explained(self._with_drains(values.retried, is_burst)))
        hidden = self._closed(values) if is_tcp else self._rejected(values)
        values.failures = added_up([*failures, *hidden])
        if hidden:
            values.error_rate = values.error_rate + sum(rate for _, rate in hidden)
            if values.error_rate > (1 - _ROUNDING) * values.rate:
                values.error_rate = values.rate
            newest = max((end.values for end in self._ends), key=lambda end_values: end_values.last_error)
            values.last_error = max(values.last_error, min(newest.last_error, values.last_seen))
            if not values.errors_since:
                values.errors_since, values.errors_by = newest.errors_since, newest.errors_by

    def _complete_load_report(self, values: Values) -> None:
        """Give the errors of a load report the reasons and statuses that the other end has sent to this caller."""
        errors = sum(rate for failure, rate in values.failures if failure == _OF_LOAD_REPORT)
        if not errors:
            return
        rejections = {
            response: rate
            for end in self._ends
            for response, rate in added_up(end.values.client_errors())
            if response.grpc_status and self._may_concern(end, response)
        }
        # The other end sees an exceeded deadline as a cancellation.
        deadlines = [
            share
            for end in self._ends
            for share in end.values.failures
            if share[0].reason == Reason.CANCELLED
        ]
        known = [*self._causes, *deadlines, *rejections.items()]
        known_rate = sum(rate for _, rate in known)
        # The ends report at different times, but a few NOT_FOUNDs must not explain an outage away.
        explained = errors if 2 * known_rate >= errors else known_rate
        values.failures = [share for share in values.failures if share[0] != _OF_LOAD_REPORT]
        if explained < errors:
            values.failures.append((_OF_LOAD_REPORT, errors - explained))
        for response, rate in _spread(explained, known):
            if response in rejections:
                values.suspects.append((response._replace(peer="", version="", seen_by=CALLER), rate))
            else:
                values.failures.append((response, rate))
        values.error_rate = sum(rate for _, rate in values.failures)

    def _may_concern(self, end: _End, cause: Failure) -> bool:
        if cause.reason in _NO_CAUSE:
            return False
        if cause.reason == Reason.CALLER_WITHOUT_MTLS:
            return not self._identities
        if (
            cause.reason in _HANDSHAKES and cause.peer
        ):  # it has no identity, so it is not that of a caller who got in
            return not any(identity in end.values.callers for identity in self._identities)
        return not cause.peer or cause.peer in self._identities

    def _with_drains(self, shares: Shares, is_burst: bool) -> Shares:
        """Attribute closed streams to a drain, but not more than it has closed, so that it hides no outage."""
        drained_rate = sum(rate for cause, rate in self._causes if cause.reason == Reason.DRAINED)
        if not drained_rate and not is_burst:
            return shares
        closed = [(failure, rate) for failure, rate in shares if may_be_drained(failure)]
        unexplained = [(failure, rate) for failure, rate in shares if not may_be_drained(failure)]
        closed_rate = sum(rate for _, rate in closed)
        # The ends report at different times, so a window can have less of a burst at one end than at the other.
        has_other_cause = any(self._causes_of(failure) for failure, _ in closed)
        if drained_rate >= (1 - _ROUNDING) * closed_rate or (is_burst and not has_other_cause):
            drained_rate = closed_rate
        else:
            unexplained += _spread(closed_rate - drained_rate, closed)
        drained = [
            (_combined(failure, _DRAIN), rate) for failure, rate in _spread(drained_rate, closed) if rate
        ]
        return drained + unexplained

    def _explained(self, shares: Shares) -> Iterator[tuple[Failure, float]]:
        for failure, rate in shares:
            causes = self._causes_of(failure) if failure.seen_by == CALLER else []
            for cause, share in _spread(rate, causes) or [(failure, rate)]:
                yield (failure if cause is failure else _combined(failure, cause)), share

    def _causes_of(self, failure: Failure) -> Shares:
        if failure.reason in _RESPONSES and failure.status:
            if (statuses := failure[1:3]) not in self._alike:
                self._alike[statuses] = [share for share in self._causes if share[0][1:3] == statuses]
            causes = self._alike[statuses]
        elif failure.reason in _CLOSED:
            begun = failure.status if failure.status < 500 and not failure.grpc_status else 0  # a response
            causes = [share for share in self._causes if share[0].status in (0, begun)]
            if failure.grpc_status:
                causes += [(cause, rate) for cause, rate in self._causes if is_cut(cause)]
        elif failure.reason == Reason.CONNECTION_FAILED and not failure.status:
            # A limit closes a TCP connection before the handshake, for which the caller may log no reason.
            limits = Reason.CIRCUIT_OPEN, Reason.RATE_LIMITED
            causes = [(cause, rate) for cause, rate in self._causes if cause.reason in limits]
        else:
            return []
        causes = [
            (cause, rate) for cause, rate in causes if cause.reason != Reason.DRAINED
        ]  # see _with_drains
        if failure.instance and not failure.via:
            return [share for share in causes if share[0].instance in ("", failure.instance)]
        return causes

    def _rejected(self, values: Values) -> Shares:
        """The responses such as 403 that a proxy sent, and not the application."""
        rejected: Shares = []
        suspects, values.suspects = values.suspects, []
        for suspect, rate in suspects:
            causes = self._causes_of(suspect)
            of_application = sum(
                share
                for end in self._ends
                for response, share in (end.values.suspects if causes else ())
                if response[1:3] == suspect[1:3] and self._may_concern(end, response)
            )
            shares = _spread(rate, [*causes, (suspect, of_application)]) or [(suspect, rate)]
            rejected += [(_combined(suspect, cause), share) for cause, share in shares[:-1]]
            values.suspects += [entry for entry in shares[-1:] if entry[1]]
        return rejected

    def _closed(self, values: Values) -> Shares:
        """Return the TCP connections that failed at the other end, but looked like a normal close to the caller."""
        closed = []
        everybody = sum(end.values.rate for end in self._ends)
        own = sum(
            end.values.callers[identity].rate
            for end in self._ends
            for identity in self._identities
            if identity in end.values.callers
        )
        for cause, rate in self._causes:
            if not cause.status:  # the share of the connections that the other end has seen
                seen = own if cause.peer in self._identities else 0.0 if cause.peer else everybody
                closed.append((cause, values.rate * rate / seen if seen else rate))
        unnoticed = min(sum(rate for _, rate in closed), values.rate) - values.error_rate
        return _spread(unnoticed, closed) if unnoticed > _ROUNDING * values.rate else []


@lru_cache(maxsize=_KEPT)
def _combined(failure: Failure, cause: Failure) -> Failure:
    """Return the other end's failure, with the caller's own status and the instance that it dialled."""
    instance = cause.instance or ("" if failure.via else failure.instance)
    version = cause.version or failure.version
    return cause._replace(
        status=failure.status, grpc_status=failure.grpc_status, instance=instance, version=version
    )
