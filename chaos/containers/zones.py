"""Faults between the zones of compose/zones.yml, while a service of one zone calls one of the other.

    docker compose -f compose/zones.yml --profile faults run --rm faults [--fault NAME ...] [--seconds S]

During each fault a policy is written on Global, or, if that is away, right after. It must reach both zones once the
fault is over. docs/howto/zone-failover.md has the table of what must go on.

A disconnected container resets no connection, so requests and links hang before they fail. A fault therefore lasts
until its effect is observed, and requests must be served during it: that none has failed yet proves nothing.

Exit status: 0 if everything was as documented, 1 if not, 2 if there is nothing to test.

The fault `zones-apart` needs the MeshHealthCheck of compose/zones.yml, with which requests end in 503.
"""

import argparse
import asyncio
import json
import sys
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass

from chaos.consistency.history import Stalled
from chaos.containers.__main__ import flows, own_project
from chaos.containers.rig import NothingToTest
from chaos.waiting import eventually, timeout_as
from raftmesh.compose.docker_api import SOCKET, Engine, EngineError
from raftmesh.compose.faults import PROJECT, SERVICE
from raftmesh.demo.traffic import Tally, Traffic

URL = "http://web:8080/"
BETWEEN = "_between"  # the end of the network's name
GLOBAL = ("global-1", "global-2", "global-3")
ZONES = ("zone-1", "zone-2")
SETTLE_S = 120.0
POLL_S = 0.5
REQUESTS = 20  # consecutive requests with the same result, which show that traffic is served or refused
REQUESTS_S = 20.0  # the time for them, including that in which the health check of zones.yml notices a change

type Away = tuple[str, ...]  # the services that a fault has killed or cut off


class Zones:
    """The containers of the topology, by the names of their services."""

    def __init__(self, engine: Engine, project: str) -> None:
        self.engine = engine
        self._project = project

    async def container(self, service: str) -> str:
        """The id of a container. Raises NothingToTest."""
        found = await self.engine.containers([f"{PROJECT}={self._project}", f"{SERVICE}={service}"])
        if not found:
            raise NothingToTest(
                f"{service} does not run; start it: docker compose -f compose/zones.yml up -d"
            )
        return str(found[0]["Id"])

    async def raftmesh(self, service: str, command: str) -> bool:
        """Run `raftmesh COMMAND` in the container of a control plane. Returns whether it succeeded in time."""
        try:
            await self.engine.run(await self.container(service), ["sh", "-c", f"raftmesh {command}"])
        except EngineError, TimeoutError:
            return False
        return True

    async def until(self, what: str, service: str, command: str) -> None:
        """Repeat `raftmesh COMMAND` until it succeeds. Raises Stalled."""
        with timeout_as(Stalled):
            await eventually(lambda: self.raftmesh(service, command), what, SETTLE_S, poll_s=POLL_S)

    async def until_connected(self) -> None:
        """Wait until both sides of each link report it as connected. Raises Stalled."""
        for zone in ZONES:
            for side in (zone, GLOBAL[0]):
                await self.until(f"{side} reports {zone} as connected", side, f"zone status {zone}")

    @asynccontextmanager
    async def killed(self, *services: str) -> AsyncIterator[Away]:
        containers = [await self.container(service) for service in services]
        await asyncio.gather(*(self.engine.act(each, "kill") for each in containers))
        try:
            yield services
        finally:
            await asyncio.gather(*(self.engine.act(each, "start") for each in containers))

    @asynccontextmanager
    async def replica_killed(self, zone: str) -> AsyncIterator[Away]:
        """Kill the replica of Global to which a zone is connected."""
        command = ["raftmesh", "zone", "status", zone, "-o", "json"]
        link = json.loads(await self.engine.run(await self.container(GLOBAL[0]), command))
        async with self.killed(link["replica"]) as away:
            yield away

    @asynccontextmanager
    async def cut_off(self, service: str) -> AsyncIterator[Away]:
        """Disconnect a container from the network between the clusters."""
        container = await self.container(service)
        networks = (await self.engine.inspect(container))["NetworkSettings"]["Networks"]
        network = next(name for name in networks if name.endswith(BETWEEN))
        address = (networks[network]["IPAMConfig"] or {}).get("IPv4Address", "")
        await self.engine.disconnect(network, container)
        try:
            yield (service,)
        finally:
            await self.engine.connect(network, container, [service], address)

    @asynccontextmanager
    async def link_lost(self, zone: str) -> AsyncIterator[Away]:
        """Cut a zone off from Global, and wait until both sides notice. Raises Stalled."""
        async with self.cut_off(zone) as away:
            for side in (zone, GLOBAL[0]):
                command = f"zone status {zone} | grep -q '^state: *not connected'"
                await self.until(f"{side} reports {zone} as not connected", side, command)
            yield away


@dataclass(frozen=True, slots=True)
class Fault:
    """goes_on: whether no request between the zones may fail."""

    name: str
    expected: str
    inject: Callable[[Zones], AbstractAsyncContextManager[Away]]
    goes_on: bool = True


FAULTS = (
    Fault("global-away", "requests go on; zones get later changes", lambda zones: zones.killed(*GLOBAL)),
    Fault("global-replica-away", "requests and changes go on", lambda zones: zones.replica_killed("zone-1")),
    Fault("control-plane-away", "proxies keep their configuration", lambda zones: zones.killed("zone-2")),
    Fault(
        "zone-cut-off", "requests go on; the zone gets later changes", lambda zones: zones.link_lost("zone-2")
    ),
    Fault(
        "zones-apart",
        "requests get 503, and go on later",
        lambda zones: zones.cut_off("ingress-2"),
        goes_on=False,
    ),
)


async def trial(zones: Zones, fault: Fault, seconds: float, tally: Tally) -> list[str]:
    """Inject a fault, and wait for the recovery. Returns what was not as documented. Raises Stalled."""
    name, failed = f"during-{fault.name}-{int(time.time())}", tally.failed
    async with fault.inject(zones) as away:
        await asyncio.sleep(seconds)
        found = await (check_served(tally, "during the fault") if fault.goes_on else check_refused(tally))
        replicas = [replica for replica in GLOBAL if replica not in away]
        if replicas:
            await zones.until("Global accepts a policy during the fault", replicas[0], apply(name))
            for zone in ZONES:
                if zone not in away:
                    await zones.until(f"{zone} has the policy during the fault", zone, has(name))
    await zones.until_connected()
    if not replicas:
        await zones.until("Global accepts a policy", GLOBAL[0], apply(name))
    for zone in ZONES:
        await zones.until(f"{zone} has the policy", zone, has(name))
    found += await check_served(tally, "after the fault")
    if fault.goes_on and tally.failed > failed:
        found.append(f"{tally.failed - failed} requests between the zones failed: {tally.failures[-1]}")
    return found


async def check_served(tally: Tally, when: str) -> list[str]:
    """Wait for consecutive requests that succeed. Returns what was not as documented."""
    if await consecutive(lambda: tally.ok, lambda: tally.failed):
        return []
    return [f"{when}, no {REQUESTS} consecutive requests succeeded within {REQUESTS_S:g} s"]


async def check_refused(tally: Tally) -> list[str]:
    """Wait for consecutive requests that fail, the last with 503. Returns what was not as documented."""
    if not await consecutive(lambda: tally.failed, lambda: tally.ok):
        return [f"no {REQUESTS} consecutive requests failed within {REQUESTS_S:g} s: they hang or succeed"]
    last = tally.failures[-1]
    return [] if last.startswith("status 503") else [f"requests failed, but not with 503: {last}"]


async def consecutive(wanted: Callable[[], int], other: Callable[[], int]) -> bool:
    """Whether, within REQUESTS_S, one counter grows by REQUESTS while the other does not change."""
    wanted_before, other_before = wanted(), other()
    deadline = time.monotonic() + REQUESTS_S
    while time.monotonic() < deadline:
        await asyncio.sleep(POLL_S)
        if other() != other_before:
            wanted_before, other_before = wanted(), other()
        elif wanted() >= wanted_before + REQUESTS:
            return True
    return False


def has(name: str) -> str:
    """The arguments that succeed if a zone has the copy of a policy, whose name is longer."""
    return f"get meshtimeouts | grep -q {name}"


def apply(name: str) -> str:
    """The arguments that write a policy which selects no proxy."""
    nobody = "{kind: MeshSubset, tags: {team: nobody}}"
    to = "[{targetRef: {kind: Mesh}, default: {connectionTimeout: 5s}}]"
    document = f"{{type: MeshTimeout, mesh: default, name: {name}, spec: {{targetRef: {nobody}, to: {to}}}}}"
    return f"apply -f - <<'END'\n{document}\nEND"


async def run(project: str, faults: Sequence[Fault], seconds: float) -> int:
    """The number of faults whose effects were not as documented. Raises NothingToTest and Stalled."""
    if not SOCKET.exists():
        raise NothingToTest(f"Docker is not available: {SOCKET} does not exist")
    failures = 0
    async with Engine() as engine:
        zones = Zones(engine, project or await own_project(engine))
        await zones.until_connected()
        await flows(URL)
        async with Traffic(URL, workers=2, pause_s=0.1) as traffic:
            tally = traffic.tally
            for fault in faults:
                began, ok, failed = time.monotonic(), tally.ok, tally.failed
                found = await trial(zones, fault, seconds, tally)
                failures += bool(found)
                print(
                    f"{fault.name:20} {'FAILED' if found else 'ok':8} {fault.expected:44} "
                    f"{time.monotonic() - began:3.0f} s, {tally.ok - ok} served, {tally.failed - failed} failed",
                    flush=True,
                )
                for line in found:
                    print(f"  {line}", flush=True)
    return failures


def main() -> int:
    names = [fault.name for fault in FAULTS]
    parser = argparse.ArgumentParser(prog="python -m chaos.containers.zones")
    parser.add_argument("--project", default="", help="the compose project (default: this container's)")
    parser.add_argument("--fault", action="append", choices=names, metavar="NAME", help=", ".join(names))
    parser.add_argument("--seconds", type=float, default=5.0, help="how long each fault lasts at least")
    options = parser.parse_args()
    chosen = [fault for fault in FAULTS if fault.name in (options.fault or names)]
    try:
        return 1 if asyncio.run(run(options.project, chosen, options.seconds)) else 0
    except NothingToTest as error:
        print(f"cannot test: {error}", file=sys.stderr)
        return 2
    except Stalled as error:
        print(f"FAILED: {error}", file=sys.stderr)
        return 1


if __name__ == "__main__":
    sys.exit(main())
