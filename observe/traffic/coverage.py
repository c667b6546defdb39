"""How much of the traffic was observed: a call that was not seen is not a call that does not happen. Pure."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator

from mesh.kinds.proxies.pods import readable_name
from mesh.proxies.identity import zone_of_proxy
from mesh.view import View
from mesh.wording import some_of
from observe.traffic.edges import timestamp
from observe.traffic.names import source_of
from observe.traffic.summary import Summary
from raftmesh_api.traffic import Coverage

# Of a period: restarts of proxies and replicas leave small gaps, which are not worth a warning.
_ENOUGH = 0.99
_NAMES_SHOWN = 10


def coverage_document(summary: Summary) -> Coverage:
    """For how many seconds of the period at least one proxy reported, and from when."""
    spans = summary.spans()
    return Coverage(
        requested_seconds=round(summary.now - summary.since),
        observed_seconds=round(summary.observed_s()),
        since=timestamp(spans[0][0]) if spans else None,
    )


def gaps(summary: Summary, view: View, meshes: Collection[str], zone: str) -> Iterator[str]:
    """Yield each known reason why calls in these meshes may be missing, as a sentence for users."""
    yield from summary.warnings
    period_s, observed_s = summary.now - summary.since, summary.observed_s()
    if not observed_s:
        yield f"no proxy has reported traffic in the last {period(period_s)}"
        return
    if observed_s < _ENOUGH * period_s:
        yield f"traffic was observed for only {period(observed_s)} of the last {period(period_s)}"
    sources = (source_of(dataplane) for mesh in meshes for dataplane in view.list("Dataplane", mesh))
    proxies = Counter(source for source in sources if source is not None)
    seconds = {source: summary.observed_s(source) for source in proxies}
    if never := [readable_name(source.name) for source in proxies if not seconds[source]]:
        yield f"the calls of {format_names(never)} are unknown: no proxy has reported them"
    if briefly := [
        f"{readable_name(source.name)} ({period(s)})"
        for source, s in seconds.items()
        if 0 < s < observed_s / 2
    ]:
        yield f"some callers were observed for less than half of that time: {format_names(briefly)}"
    if silent := [
        readable_name(source.name)
        for source in proxies
        if seconds[source] and summary.proxies[source] < proxies[source]
    ]:
        yield f"not all proxies of {format_names(silent)} are currently reporting"
    zones = {zone_of_proxy(ingress) for ingress in view.list("ZoneIngress")}
    zones |= {service.zone for mesh in meshes for service in view.list("MeshService", mesh)}
    if not summary.zones and (others := zones - {"", zone}):
        yield f"callers in other zones ({format_names(others)}) report to their own control plane, and are not included"


def format_names(names: Iterable[str]) -> str:
    """Return the first names in order, and the number of the others."""
    return some_of(sorted(set(names)), _NAMES_SHOWN)


def period(seconds: float) -> str:
    """Return a duration in one unit: "45s", "12.5m", "7d"."""
    for unit_s, letter in ((86_400, "d"), (3_600, "h"), (60, "m")):
        if seconds >= unit_s:
            return f"{round(seconds / unit_s, 1):g}{letter}"
    return f"{max(seconds, 0):.0f}s"
