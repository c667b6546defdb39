"""Stops Envoy gracefully: deregisters it, closes its listeners, and waits for its open connections."""

import asyncio
import contextlib
import logging
import re
import time
from collections.abc import Awaitable, Callable
from typing import Final

from dp.envoy.admin import Admin
from dp.http.client import Failed
from mesh.tasks.concurrency import race

log = logging.getLogger("raftmesh.dp")

DRAIN_POLL_S: Final = 0.2
# The time until Envoy's own health check has a new result, and the time until its callers know that result.
CHECKED_S: Final = 1.5
TOLD_S: Final = 0.5
# The minimum timeout of a deregistration, which otherwise gets half of the drain time. It outlasts an election.
DEREGISTRATION_TIMEOUT_S: Final = 3.0
# After the deregistration, Envoy serves until nothing has arrived for this long.
QUIET_S: Final = 1.5
NOTICE_S_MAX: Final = 3.0
_ARRIVED: Final = "^listener\\..*\\.downstream_(cx_total|rq_completed)$"
_NOT_FOR_CALLERS: Final = ("outbound:", "kuma:", "_kuma:", "direct_access")
_OF_ADDRESS: Final = re.compile(r"listener\.(.*?_\d+)\.")
_ACTIVE: Final = "^listener\\..*\\.downstream_cx_active$"
# Listeners of the proxy itself: its admin interface, and what this runner and Prometheus ask it.
_OWN: Final = re.compile(r"listener\.(admin|_?kuma|.*\.sock|system_)")
# These clusters have streams that never end.
_OWN_CLUSTER: Final = re.compile(r"cluster\.(ads_cluster|access_log_sink|_?kuma|system_)")


type Deregister = Callable[[float], Awaitable[bool]]
"""Tells the control planes that the proxy stops, within this many seconds. Returns whether they recorded it."""


async def drain(
    admin: Admin, exited: asyncio.Future[int], drain_time_s: float, deregister: Deregister
) -> None:
    """Deregister, serve until no more connections arrive, then close the listeners and wait for the open connections.

    Callers get half of the drain time to stop connecting, and at least NOTICE_S_MAX. If nobody tells them, Envoy
    accepts connections until the end.
    """
    if drain_time_s:
        log.info("envoy: draining for up to %.0f s", drain_time_s)
    with contextlib.suppress(Failed, TimeoutError):
        async with asyncio.timeout(max(drain_time_s, DEREGISTRATION_TIMEOUT_S + NOTICE_S_MAX) + DRAIN_POLL_S):
            await _drained(admin, exited, drain_time_s, deregister)
        await admin.request("POST", "/quitquitquit")
        await asyncio.wait({exited}, timeout=DRAIN_POLL_S)


async def _drained(
    admin: Admin, exited: asyncio.Future[int], drain_time_s: float, deregister: Deregister
) -> None:
    half_way, deadline = time.monotonic() + drain_time_s / 2, time.monotonic() + drain_time_s
    # First, and whatever Envoy answers: one that hangs has to leave the endpoints most of all.
    deregistering = asyncio.ensure_future(deregister(max(drain_time_s / 2, DEREGISTRATION_TIMEOUT_S)))
    try:
        with contextlib.suppress(Failed):
            await admin.request("POST", "/healthcheck/fail")
        others_know = await deregistering
    finally:
        deregistering.cancel()
    if others_know:
        await _until(_callers_have_left(admin), exited, max(half_way, time.monotonic() + NOTICE_S_MAX))
    else:
        others_know = await _until(has_reported_health(admin), exited, half_way)
    await admin.request("POST", "/drain_listeners?graceful&skip_exit")
    if others_know:
        await admin.request("POST", "/drain_listeners")
    while time.monotonic() < deadline and not exited.done():
        if await count_connections(admin) == 0:
            return
        await asyncio.wait({exited}, timeout=DRAIN_POLL_S)


async def count_connections(admin: Admin) -> int:
    """Return the number of connections that an Envoy has accepted for applications. Raises Failed."""
    _, statistics = await admin.request("GET", f"/stats?filter={_ACTIVE}")
    return open_connections(statistics)


async def has_requests(admin: Admin) -> bool:
    """Return whether an HTTP request is in progress. With lean statistics, only the clusters count those."""
    values = await admin.statistics(r"^cluster\..*\.upstream_(rq_active|cx_http[12]_total)$")
    http_clusters = {name.rpartition(".")[0] for name in values if name.endswith("_total")}
    return any(
        values.get(f"{cluster}.upstream_rq_active")
        for cluster in http_clusters
        if not _OWN_CLUSTER.match(cluster)
    )


async def _until(condition: Awaitable[bool], exited: asyncio.Future[int], deadline: float) -> bool:
    """The result of `condition`; False if Envoy exits or the deadline passes first."""
    return await race(condition, exited, timeout_s=deadline - time.monotonic()) is True


async def _callers_have_left(admin: Admin) -> bool:
    """Wait until no connection or request has come in for QUIET_S; not as long if none ever did.

    The runner cannot know when the last caller, perhaps in another zone, has its new endpoints, but it sees the effect.
    """
    _, listeners = await admin.request("GET", "/listeners")
    before, quiet_since = 0, time.monotonic()
    while True:
        await asyncio.sleep(DRAIN_POLL_S)
        _, statistics = await admin.request("GET", f"/stats?usedonly&filter={_ARRIVED}")
        count = arrivals(statistics, listeners)
        if count != before:
            before, quiet_since = count, time.monotonic()
        if not count or time.monotonic() >= quiet_since + QUIET_S:
            return True


def arrivals(statistics: str, listeners: str) -> int:
    """Return a number that grows with each connection and response of a listener for other proxies and clients.

    Args:
        statistics: Envoy's `/stats`, as text.
        listeners: Envoy's `/listeners`, as text.
    """
    return sum(_for_callers(statistics, listeners).values())


def open_requests(statistics: str, listeners: str) -> int:
    """Return the number of HTTP requests in progress at the listeners for other proxies and clients."""
    prefixes = (
        name.partition(".http.")[2].rpartition(".")[0] for name in _for_callers(statistics, listeners)
    )
    gauges = {f"http.{prefix}.downstream_rq_active" for prefix in prefixes}
    pairs = (line.rpartition(":") for line in statistics.splitlines())
    return sum(int(value) for name, _, value in pairs if name in gauges)


def _for_callers(statistics: str, listeners: str) -> dict[str, int]:
    """The statistics of the listeners for other proxies and clients, by name."""
    pairs = (line.partition("::") for line in listeners.splitlines())
    outbound = {address.replace(":", "_") for name, _, address in pairs if name.startswith(_NOT_FOR_CALLERS)}
    values = {}
    for line in statistics.splitlines():
        name, _, value = line.rpartition(":")
        match = _OF_ADDRESS.match(name)
        if name.startswith("listener.") and not _OWN.match(name) and not (match and match[1] in outbound):
            values[name] = int(value)
    return values


async def drain_inbounds(admin: Admin) -> None:
    """Close connections to the application with their next response, so that clients may choose another proxy."""
    log.info("envoy: draining its inbound listeners; it keeps running")
    try:
        await admin.request("POST", "/drain_listeners?inboundonly&graceful&skip_exit")
    except Failed as error:
        log.error("envoy: failed to drain: %s", error)


async def has_reported_health(admin: Admin) -> bool:
    """Wait until Envoy has told the control plane that it is not ready, and others have been told.

    Its check of itself runs every second, its reports are a few seconds apart. Returns False at once if there is no
    health discovery in its bootstrap.
    """
    with contextlib.suppress(Failed):
        if not await health_reports(admin):
            return False
        await asyncio.sleep(CHECKED_S)
        before = await health_reports(admin)
        while await health_reports(admin) == before:
            await asyncio.sleep(DRAIN_POLL_S)
        await asyncio.sleep(TOLD_S)
        return True
    return False


async def health_reports(admin: Admin) -> str:
    """Return the number of health reports that Envoy has sent, as it prints it; "" without health discovery."""
    _, text = await admin.request("GET", "/stats?filter=^hds_delegate\\.responses$")
    return text


def open_connections(statistics: str) -> int:
    """The number of open connections of all listeners except those of the proxy itself, in Envoy's text format."""
    total = 0
    for line in statistics.splitlines():
        name, separator, value = line.rpartition(":")
        # Each connection also counts in a gauge of its worker thread.
        if separator and not _OWN.match(name) and ".worker_" not in name:
            total += int(value)
    return total
