"""Finds the proxies that keep turning away clients, because these have no certificate of the mesh (docs/adr/0055).

Such clients are in no load report, so the counters of Envoy are read: only while a user asks, and only of a sample.
Envoy does not count a connection that is closed without data, as that of a TCP health check is.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from functools import partial
from typing import NamedTuple

from cp.net.fetch import read_at_most
from cp.problems import Problem
from cp.proxies.server.envoy_admin import EnvoyAdmin, target_of
from mesh.health.counters import FAILED_HANDSHAKES
from mesh.health.diagnostic import Diagnostic, diagnostic
from mesh.health.proxies import ProxySummary
from mesh.health.topology import Topology
from mesh.resource import ResourceKey
from mesh.view import View

PROXIES_MAX = 50  # of one sample
READS_PER_S = 10  # on average, of one worker
# The failures must rise in each of these pauses. A port scan is over sooner.
PAUSES, PAUSE_S = 3, 2.0
READ_TIMEOUT_S = 3.0
RESPONSE_BYTES_MAX = 64 << 10


Failures = Mapping[str, int]
"""Listener -> its failed handshakes."""


class Sample(NamedTuple):
    """diagnostics: by proxy. read: the proxies that responded, out of all `proxies` that could turn clients away."""

    diagnostics: Mapping[ResourceKey, Diagnostic] = {}
    read: Collection[ResourceKey] = ()
    proxies: Collection[ResourceKey] = ()

    def of_mesh(self, mesh: str) -> Sample:
        """Return the part that concerns one mesh."""
        return Sample(
            {key: each for key, each in self.diagnostics.items() if key.mesh == mesh},
            [key for key in self.read if key.mesh == mesh],
            [key for key in self.proxies if key.mesh == mesh],
        )


class HandshakeCheck:
    """Takes one sample at a time. All who ask share it, until its reads are paid for at READS_PER_S."""

    def __init__(self) -> None:
        self._admin = EnvoyAdmin()
        self._sampling: asyncio.Task[None] | None = None
        self._sample = Sample()
        self._valid_until = 0.0
        self._position = self._reads = 0

    async def sample(self, view: View, topology: Topology) -> Sample:
        """Return the present sample. A new one takes several seconds if a proxy has failures."""
        if self._sampling is None or (self._sampling.done() and time.monotonic() >= self._valid_until):
            self._sampling = asyncio.create_task(self._take(view, topology))
        await asyncio.shield(self._sampling)  # else each client that gives up would start another sample
        return self._sample

    async def _take(self, view: View, topology: Topology) -> None:
        self._reads = 0
        candidates = by_turns(topology.proxies.items())
        keys, self._position = choose_sample(candidates, self._sample.diagnostics, self._position)
        rises = await asyncio.gather(
            *(lasting_rise(partial(self._read, view, topology, key)) for key in keys)
        )
        samples = {
            key: _diagnostic(topology.proxies[key], rise)
            for key, rise in zip(keys, rises, strict=True)
            if rise
        }
        read = [key for key, rise in zip(keys, rises, strict=True) if rise is not None]
        self._sample = Sample(samples, read, candidates)
        self._valid_until = time.monotonic() + self._reads / READS_PER_S

    async def _read(self, view: View, topology: Topology, key: ResourceKey) -> Failures | None:
        """The counters of a proxy; None if it does not respond."""
        try:
            target = target_of(view, topology.sources[key][0])
            self._reads += 1
            async with (
                asyncio.timeout(READ_TIMEOUT_S),
                self._admin.get(view, target, "/stats", {"filter": f"{FAILED_HANDSHAKES}$"}) as response,
            ):
                body = await read_at_most(response, RESPONSE_BYTES_MAX)
        except (Problem, TimeoutError):
            return None
        return failures_in(body.decode(errors="replace"), target.port) if response.status == 200 else None


def by_turns(proxies: Iterable[tuple[ResourceKey, ProxySummary]]) -> list[ResourceKey]:
    """The connected sidecars with inbounds and a certificate: one of each service, then a second of each, and so on."""
    seen: Counter[tuple[str, str]] = Counter()
    turns = []
    for key, proxy in proxies:
        if (
            proxy.role == "sidecar"
            and proxy.ports
            and proxy.certificate_expires
            and proxy.status != "offline"
        ):
            seen[proxy.mesh, proxy.caller] += 1
            turns.append((seen[proxy.mesh, proxy.caller], key))
    return [key for _, key in sorted(turns)]


def choose_sample(
    candidates: list[ResourceKey], failing: Collection[ResourceKey], position: int
) -> tuple[list[ResourceKey], int]:
    """The proxies of a sample, and the position of the next. Those that failed last time take up to half of it."""
    if len(candidates) <= PROXIES_MAX:
        return candidates, 0
    again = [key for key in candidates if key in failing][: PROXIES_MAX // 2]
    count, start = PROXIES_MAX - len(again), position % len(candidates)
    following = (candidates[start:] + candidates[:start])[:count]
    return list(dict.fromkeys(again + following)), start + count


def failures_in(statistics: str, admin_port: int) -> Failures:
    """Return the failures in a response of Envoy's `/stats`, except those of the admin listener."""
    failures: Counter[str] = Counter()
    for listener, count in re.findall(FAILED_HANDSHAKES + r": (\d{1,20})$", statistics, re.MULTILINE):
        if not listener.endswith(f"_{admin_port}"):
            failures[listener[:200]] += int(count)
    return +failures


async def lasting_rise(read: Callable[[], Awaitable[Failures | None]]) -> Failures | None:
    """By how much the failures rose, of the listeners at which they did in each pause. None if a reading is missing."""
    first = rising = await read()
    for _ in range(PAUSES):
        if not rising:
            break
        await asyncio.sleep(PAUSE_S)
        if (now := await read()) is None:
            return None
        rising = {listener: now[listener] for listener in rising if now.get(listener, 0) > rising[listener]}
    if first is None or rising is None:
        return None
    return {listener: count - first[listener] for listener, count in rising.items()}


def _diagnostic(proxy: ProxySummary, rise: Failures) -> Diagnostic:
    listener = max(rise, key=rise.__getitem__)
    message = (
        f"is rejecting clients without a mesh certificate: {rise[listener]} TLS handshakes at {listener} failed in "
        f"{PAUSES * PAUSE_S:g} s"
    )
    return diagnostic("clients-turned-away", (proxy.type, proxy.mesh, proxy.name, proxy.zone), message)
