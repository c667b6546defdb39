"""Which of the calls that were seen a change would end: they arrive before it, and not after it. Pure (ADR 48)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from cp.observability.traffic.coverage import period
from cp.observability.traffic.edges import Edge, Source, Target, Values, edge_document, timestamp
from cp.observability.traffic.reachability import Reachability
from cp.observability.traffic.summary import Summary
from xds.envoy.explain.paths import DENIED, GATEWAY, NO_ENDPOINTS, Caller, Upstream

UNREACHABLE = "unreachable"
_CONSEQUENCES = {
    DENIED: "would be denied",
    NO_ENDPOINTS: "would find no endpoint",
    UNREACHABLE: "would have no outbound or route",
}


def ended_calls(
    summary: Summary, before: Reachability, after: Reachability, zone: str
) -> list[dict[str, Any]]:
    """The calls that would fail for at least one proxy of the caller, as the API shows them; the busiest first."""
    pairs = {source: _pairs(before, after, source) for source in before.callers}
    calls = []
    for edge, values in sorted(summary.calls(), key=lambda call: (-call[1].rate, -call[1].last_seen)):
        source, target = edge
        reasons = _reasons(before, after, source.mesh, pairs.get(source, ()), target.addressed())
        if reason := next(filter(None, reasons), ""):
            details = {
                "rate": round(values.rate, 4),
                "lastSeen": timestamp(values.last_seen),
                "reason": reason,
            }
            message = _message(edge, values, reason, summary.now)
            calls.append(edge_document(edge, zone) | details | {"message": message})
    return calls


def _pairs(before: Reachability, after: Reachability, source: Source) -> list[tuple[Caller, Caller]]:
    """The proxies of a service before and after, equal ones once. A proxy that is deleted makes no calls."""
    pairs = {}
    for name, old in before.callers[source].items():
        if (new := after.paths.callers.get(("Dataplane", source.mesh, name))) is not None:
            pairs[id(old.paths), old.uris, id(new.paths), new.uris] = old, new
    return list(pairs.values())


def _reasons(
    before: Reachability,
    after: Reachability,
    mesh: str,
    pairs: Iterable[tuple[Caller, Caller]],
    target: Target,
) -> Iterator[str]:
    """For each way by which the call arrives now, why it would not; "" if it would."""
    for old, new in pairs:
        for socket, path, upstream in before.paths_to(mesh, old, target):
            if not before.paths.arrives(old, upstream):
                continue
            upstreams = new.paths[socket].upstreams if socket in new.paths else ()
            known = {each.cluster for each in path.upstreams}
            # The call goes where it went, or to what the routes have gained.
            added = [each for each in upstreams if each.cluster not in known]
            kept = [each for each in upstreams if each.cluster == upstream.cluster]
            successors: Iterable[Upstream] = (kept or added) if socket == GATEWAY else kept + added
            if not successors and socket != GATEWAY and after.target(mesh, upstream.cluster) is not None:
                successors = upstreams  # its share of a split went to the others
            if not successors:
                yield UNREACHABLE
            for successor in successors:
                if not after.paths.has_endpoints(successor):
                    yield NO_ENDPOINTS
                elif after.paths.denying(new, successor) - before.paths.denying(old, upstream):
                    yield DENIED


def _message(edge: Edge, values: Values, reason: str, now: float) -> str:
    source, target = edge
    unit = "connections" if target.protocol == "tcp" else "requests"
    seen = (
        f"{values.rate:.1f} {unit}/s"
        if values.rate >= 0.1
        else f"last seen {period(now - values.last_seen)} ago"
    )
    return f"calls from {source.name} to {target} {_CONSEQUENCES[reason]} ({seen})"
