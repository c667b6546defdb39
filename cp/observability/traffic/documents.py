"""A summary of traffic as the API shows it (docs/traffic.md). Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from cp.observability.traffic.edges import INBOUND, Edge, Values, edge_document, timestamp
from cp.observability.traffic.limits import STEP_S, STEPS
from cp.observability.traffic.summary import Summary
from mesh.documents.json_form import rfc3339

Json = dict[str, Any]
_IDLE = (0,) * STEPS


def by_importance(summary: Summary) -> list[Edge]:
    """Return the edges: most errors first, then most requests."""
    return sorted(
        summary.edges, key=lambda edge: (-summary.edges[edge].error_rate, -summary.edges[edge].rate, edge)
    )


def traffic_document(summary: Summary, zone: str, at: float | None) -> Json:
    """The rates of all edges and inbounds. at: the past time of the rates, at which open requests are unknown."""
    edges, inbounds = [], []
    for edge in by_importance(summary):
        target, values = edge[1], summary.edges[edge]
        if at is not None and values.first_seen > at:
            continue
        numbers = _numbers(values) | {"active": round(values.active) if at is None else None}
        if edge in summary.series:
            rates, errors = (_series(each, values.first_seen, summary.now) for each in summary.series[edge])
            numbers["series"] = {"rate": rates, "errorRate": errors}
        if target.kind == INBOUND:
            where = {"mesh": target.mesh, "service": target.name, "zone": zone, "port": target.port}
            inbounds.append(where | {"protocol": target.protocol} | numbers)
        else:
            edges.append(edge_document(edge, zone) | numbers)
    return {
        "time": timestamp(at or summary.now),
        "since": timestamp(summary.started and max(summary.started, summary.now - STEPS * STEP_S)),
        "proxies": summary.proxies.total(),
        "warnings": summary.warnings,
        "edges": edges,
        "inbounds": inbounds,
    }


def _series(means: list[float], first_seen: float, now: float) -> Sequence[float]:
    """The means of the last steps. In the step in which an edge was first seen, the time before does not count."""
    start = first_seen // STEP_S * STEP_S
    position, end = STEPS - 1 - int((now - start) // STEP_S), min(start + STEP_S, now)
    factors = {position: (end - start) / (end - first_seen)} if first_seen < end else {}
    return [round(mean * factors.get(step, 1.0), 4) for step, mean in enumerate(means)] or _IDLE


def _numbers(values: Values) -> Json:
    return {
        "rate": round(values.rate, 4),
        "errorRate": round(values.error_rate, 4),
        "latencyMs": round(values.latency_us / values.timed / 1000, 3) if values.timed else None,
        "firstSeen": timestamp(values.first_seen),
        "lastSeen": timestamp(values.last_seen),
        "errorsSince": timestamp(values.errors_since),
        "errorsBy": rfc3339(int(values.errors_by * 1000)) if values.errors_by else None,
    }


def call_documents(summary: Summary, zone: str) -> list[Json]:
    """Who called whom, and when first and last."""
    return [
        edge_document(edge, zone)
        | {"firstSeen": timestamp(values.first_seen), "lastSeen": timestamp(values.last_seen)}
        for edge, values in summary.calls()
    ]
