"""The diagnostics that follow from the rates of calls (ADR 91). Pure."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from cp.observability.traffic.edges import INBOUND, Source, Target, Values
from cp.observability.traffic.summary import Summary
from mesh.health.diagnostic import Diagnostic
from mesh.health.services import ServiceSummary
from mesh.health.topology import Topology

ERROR_SHARE_MIN = 0.05  # fewer failures are a warning
# Callers and destinations report at different moments, so only a large difference between them counts.
MISSING_SHARE_MIN = 0.3
MISSING_RATE_MIN = 1.0  # per second

_Ends = list[tuple[Target, Values]]


def failing_calls(summary: Summary) -> list[Diagnostic]:
    """Return a diagnostic for each caller and destination with failures, over all ports; the most failures first."""
    calls: dict[tuple[Source, str, str, str], _Ends] = defaultdict(list)
    for (source, target), values in summary.calls():
        calls[source, target.mesh, _service_name(target), target.zone].append((target, values))
    diagnostics = []
    for (source, *destination), ends in calls.items():
        rate, error_rate = _rates(ends)
        if error_rate:
            mesh, name, zone = destination
            diagnostic = Diagnostic(
                "error" if error_rate >= rate * ERROR_SHARE_MIN else "warning",
                "calls-failing",
                *("Service", mesh, name, zone),
                message=f"fails: {_short(100 * error_rate / (rate or error_rate))}% of {_short(rate)}/s",
                detail="",
                remedy="open the call to see the reason and the changes that preceded it",
                caller=source.name,
                caller_mesh=source.mesh,
                error_rate=error_rate,
            )
            diagnostics.append(diagnostic)
    return sorted(diagnostics, key=lambda each: -each.error_rate)


def denied_calls(
    summary: Summary, topology: Topology, services: Iterable[ServiceSummary]
) -> Iterator[Diagnostic]:
    """Yield the services whose applications receive far fewer requests than callers send them.

    To a caller's Envoy, a request that is denied or rate-limited is a success, so only this difference shows it. A mesh
    is skipped unless all its proxies report.

    Args:
        summary: Must have all calls to the services, and all their inbounds.
    """
    if summary.warnings:
        return
    silent = Counter(
        proxy.mesh
        for proxy in topology.proxies.values()
        if proxy.status != "offline" and proxy.role in ("sidecar", "gateway")
    )
    for source, count in summary.proxies.items():
        silent[source.mesh] -= count
    sent: dict[tuple[str, str], _Ends] = defaultdict(list)
    received: dict[tuple[str, str], _Ends] = defaultdict(list)
    for (_, target), values in summary.edges.items():
        (received if target.kind == INBOUND else sent)[target.mesh, _service_name(target)].append(
            (target, values)
        )
    for service in services:
        if service.role != "service" or not service.proxies or silent[service.mesh] > 0:
            continue
        calls = [end for end in sent[service.mesh, service.name] if end[0].zone in ("", service.zone)]
        arrivals = [end for name in {service.name, *service.callers} for end in received[service.mesh, name]]
        if any(target.protocol == "tcp" for target, _ in (*calls, *arrivals)):
            continue
        (rate, error_rate), (arrived, _) = _rates(calls), _rates(arrivals)
        if rate - error_rate - arrived >= max(rate * MISSING_SHARE_MIN, MISSING_RATE_MIN):
            yield Diagnostic(
                "warning",
                "calls-turned-away",
                *("Service", service.mesh, service.name, service.zone),
                message=f"is denying requests: {_short(rate)}/s are sent, {_short(arrived)}/s reach its application",
                detail="",
                remedy="check its permissions and rate limits; each of its calls shows the reason",
            )


def _service_name(target: Target) -> str:
    return f"{target.name}.{target.namespace}" if target.namespace else target.name


def _rates(ends: _Ends) -> tuple[float, float]:
    """The requests and the failures per second, as precise as the API shows them."""
    return round(sum(values.rate for _, values in ends), 4), round(
        sum(values.error_rate for _, values in ends), 4
    )


def _short(number: float) -> str:
    if 0 < number < 0.01:
        return "<0.01"
    return f"{number:,.0f}" if number >= 100 else f"{round(number, 2):.3g}"
