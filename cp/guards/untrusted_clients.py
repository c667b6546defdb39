"""Removes the calls that anybody could make from a guard's evidence (ADR 160). Pure.

An untrusted client can add calls that are refused, but cannot take away calls that succeed. So the refusals of clients
without an identity only count once the successful calls of such clients are missing.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from cp.guards import limits
from cp.observability.traffic.edges import INBOUND, Edge, Values
from cp.observability.traffic.failures import Failure, Reason
from cp.observability.traffic.summary import Summary
from mesh.records.guards import Call

# A client can provoke these failures at will.
_REFUSALS = frozenset({
    Reason.CALLER_NOT_TRUSTED, Reason.CALLER_WITHOUT_MTLS, Reason.CERTIFICATE_EXPIRED, Reason.SERVER_NOT_TRUSTED,
    Reason.TLS_FAILED, Reason.NO_LISTENER, Reason.NO_ROUTE, Reason.REQUEST_REJECTED, Reason.PROTOCOL_ERROR,
    Reason.CANCELLED, Reason.DENIED, Reason.TOKEN_REJECTED, Reason.TOKEN_DENIED, Reason.OPA_DENIED, Reason.RATE_LIMITED,
})  # fmt: skip
_ANONYMOUS = ""

Watched = tuple[Call, Edge, Values]


def served_rates(watched: Sequence[Watched]) -> dict[Call, float]:
    """Return the successful calls per second. At an inbound, the caller is a SPIFFE ID, or "" without one."""
    rates: dict[Call, float] = defaultdict(float)
    for call, (_, target), values in watched:
        shares = (values.callers or {_ANONYMOUS: values}) if target.kind == INBOUND else {call.caller: values}
        for caller, share in shares.items():
            unserved = share.error_rate + sum(rate for _, rate in share.client_errors())
            if rate := remainder(share.rate, unserved):
                rates[call._replace(caller=caller)] += rate
    return rates


def remainder(rate: float, part: float) -> float:
    """Return the difference of two rates, which is 0 if they differ only by rounding."""
    return 0.0 if math.isclose(rate, part, rel_tol=1e-6) else max(rate - part, 0.0)


class UntrustedClients:
    """Tells the calls of untrusted clients from the others, by the `served_rates` before and after a change."""

    def __init__(
        self, summary: Summary, before: Mapping[Call, float], after: Mapping[Call, float], window_s: float
    ) -> None:
        self._served = before.keys() | after.keys()
        self._served_callers = {(call.mesh, call.caller) for call in self._served}
        self._locked_out = set(_missing_calls(before, after, window_s))
        self._locked_out_callers = {(call.mesh, call.caller) for call in self._locked_out}
        # Callers that report here count their failed handshakes themselves.
        reporting = {identity for values in summary.edges.values() for identity in values.identities}
        self._locked_inbounds = {
            (call.mesh, call.service)
            for call in self._locked_out
            if call.caller == _ANONYMOUS
            or (call.caller.startswith("spiffe://") and call.caller not in reporting)
        }
        # A gateway passes on the requests of anybody under its own identity.
        self._public = {_ANONYMOUS}
        for (source, _), values in summary.edges.items():
            if source.kind == "Gateway":
                self._public.update(values.identities)

    def remove(self, call: Call, edge: Edge, values: Values) -> Values:
        """Return the calls of an edge without those of untrusted clients."""
        source, target = edge
        caller = call.mesh, call.caller
        if target.kind == INBOUND:
            return _without_untrusted(values, lambda failure: self._is_untrusted(call, failure.peer))
        if caller not in self._served_callers:
            return Values(values.first_seen, values.last_seen)
        if source.kind == "Gateway" and caller not in self._locked_out_callers:
            return _without_untrusted(values, lambda failure: True)
        return values

    def _is_untrusted(self, call: Call, peer: str) -> bool:
        # After a failed handshake, the peer is an IP address.
        own = call._replace(caller=peer if peer.startswith("spiffe://") else _ANONYMOUS)
        if own.caller not in self._public:
            return own not in self._served
        if peer != own.caller:
            # It may also be a client of another zone whose certificate is no longer accepted.
            return (call.mesh, call.service) not in self._locked_inbounds
        return own not in self._locked_out


def _missing_calls(
    before: Mapping[Call, float], after: Mapping[Call, float], window_s: float
) -> Iterator[Call]:
    """Yield the calls that succeed far less often than before, by more than chance explains."""
    # A route or a canary may have moved a caller's requests to another service.
    moved: dict[tuple[str, str], float] = defaultdict(float)
    for call, rate in after.items():
        if call.caller != _ANONYMOUS:
            moved[call.mesh, call.caller] += max(rate - before.get(call, 0.0), 0.0)
    for call, rate in before.items():
        expected = rate * window_s
        missing = expected - (after.get(call, 0.0) + moved[call.mesh, call.caller]) * window_s
        if missing > max(expected * limits.LOCKED_OUT_SHARE, limits.CONFIDENCE * math.sqrt(expected)):
            yield call


def _without_untrusted(values: Values, is_untrusted: Callable[[Failure], bool]) -> Values:
    """Remove the refusals and the 4xx responses that untrusted clients got."""
    kept = _without_refusals(values, is_untrusted)
    client_errors = [share for share in values.client_errors() if is_untrusted(share[0])]
    # The shares of instances do not name their peers, so they keep the reasons that the total has kept.
    reasons = {failure.reason for failure, _ in kept.failures}

    def of_parts(parts: Mapping[str, Values]) -> dict[str, Values]:
        return {
            name: _without_refusals(part, lambda failure: failure.reason not in reasons)
            for name, part in parts.items()
        }

    return replace(
        kept,
        rate=remainder(kept.rate, sum(rate for _, rate in client_errors)),
        suspects=[share for share in values.suspects if share not in client_errors],
        instances=of_parts(values.instances),
        versions=of_parts(values.versions),
    )


def _without_refusals(values: Values, is_untrusted: Callable[[Failure], bool]) -> Values:
    return without_failures(values, lambda failure: failure.reason in _REFUSALS and is_untrusted(failure))


def without_failures(values: Values, is_removed: Callable[[Failure], bool]) -> Values:
    """Return the counts as if the calls with certain failures had not been made."""
    removed = sum(rate for failure, rate in values.failures if is_removed(failure))
    if not removed:
        return values
    return replace(
        values,
        rate=remainder(values.rate, removed),
        error_rate=remainder(values.error_rate, removed),
        failures=[(failure, rate) for failure, rate in values.failures if not is_removed(failure)],
    )
