"""The faults for containers, by name, with the expected behaviour of the cluster.

They are injected by Docker: kill, pause, restart, disconnect from a network; and by the fault proxy, in
containers that take the names by which replicas find each other.
"""

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager

from chaos import fault_proxy
from chaos.consistency.fault_effects import noticed
from chaos.consistency.trial import Fault
from chaos.containers.rig import DATA_DIR, Containers, python_command
from raftmesh.compose.faults import (
    Place,
    disconnect_leader,
    kill_all,
    kill_leader,
    kill_two,
    killed,
    pause_leader,
    rolling_restart,
)

RAFT_PORT = "5683"
RAFT_NAMES = "raft-"  # the host name by which a replica's peers find it
PROXY_OF = "raftmesh.proxy-of"
DELAY, RATE, RESETS = ("--delay", "0.04"), ("--bytes-per-s", "100000"), ("--reset-each", "2")


# --- containers -----------------------------------------------------------------------------------


@asynccontextmanager
async def kill_observer(rig: Containers) -> AsyncIterator[None]:
    async with killed(rig, (await rig.observers())[:1]):
        yield


# --- network --------------------------------------------------------------------------------------


@asynccontextmanager
async def proxied(rig: Containers, how: tuple[str, ...]) -> AsyncIterator[None]:
    """Route all connections between replicas through fault proxies.

    The proxies start while no replica is in the network, and get the free addresses. So
    no existing connection survives.
    """
    engine = rig.engine
    for left_over in await engine.containers([f"{PROXY_OF}={rig.project}"]):
        await engine.remove(left_over["Id"])
    places = {name: await rig.place(name) for name in rig.replicas}
    async with AsyncExitStack() as stack:
        for place in places.values():
            await engine.disconnect(place.network, place.container)
            stack.push_async_callback(engine.connect, place.network, place.container, place.names)
        proxies = [await _proxy(rig, name, place, how, stack) for name, place in places.items()]
        for place in places.values():
            names = [each for each in place.names if not each.startswith(RAFT_NAMES)]
            await engine.connect(place.network, place.container, names)
            stack.push_async_callback(engine.disconnect, place.network, place.container)

        async def carried() -> bool:
            streams = {"stdout": "true", "stderr": "true"}
            found = [
                str(await engine.call("GET", f"/containers/{proxy}/logs", query=streams)) for proxy in proxies
            ]
            return sum(fault_proxy.CARRIES in text for text in found) >= len(proxies) // 2

        await noticed("replicas communicate through the proxies", carried)
        yield


async def _proxy(
    rig: Containers, name: str, place: Place, how: tuple[str, ...], stack: AsyncExitStack
) -> str:
    """Start a proxy with the name by which peers find the replica `name`. Returns its own name."""
    taken = [each for each in place.names if each.startswith(RAFT_NAMES)]
    body = {
        "Image": place.image,
        "Entrypoint": python_command(fault_proxy),
        "Cmd": ["--listen", RAFT_PORT, "--target", f"{name}:{RAFT_PORT}", *how],
        "Tty": True,
        "Labels": {PROXY_OF: rig.project},
        "HostConfig": {"NetworkMode": place.network, "Init": True},
        "NetworkingConfig": {"EndpointsConfig": {place.network: {"Aliases": taken}}},
    }
    proxy = f"{rig.project}-proxy-{name}"
    await rig.engine.call("POST", "/containers/create", body, {"name": proxy})
    stack.push_async_callback(rig.engine.remove, proxy)
    await rig.engine.act(proxy, "start")
    return proxy


def delay(rig: Containers) -> AbstractAsyncContextManager[None]:
    return proxied(rig, DELAY)


def throttle(rig: Containers) -> AbstractAsyncContextManager[None]:
    return proxied(rig, RATE)


def resets(rig: Containers) -> AbstractAsyncContextManager[None]:
    return proxied(rig, RESETS)


# --- disks ----------------------------------------------------------------------------------------


@asynccontextmanager
async def full_volume(rig: Containers) -> AsyncIterator[None]:
    victim = await rig.leader()
    container = await rig.container(victim)
    filler = f"{DATA_DIR}/filler"

    async def says_so() -> bool:
        return bool(((await rig.status(victim)) or {}).get("readOnlyReason"))

    script = f"cat /dev/zero > {filler} 2>/dev/null; true"
    await rig.engine.run(container, ["sh", "-c", script], user="root")
    try:
        await noticed("the status shows the full volume", says_so)
        yield
    finally:
        await rig.engine.run(container, ["rm", "-f", filler], user="root")


LOSES = "the others elect a leader and continue"
STALE = "it serves nothing stale; the others elect a leader and continue"
SLOW = "slower, but correct"
FULL = "it steps down, reports the reason, and resumes when there is space"

FAULTS = (
    Fault("kill-leader", f"docker kill: {LOSES}", kill_leader),
    Fault("kill-two", f"docker kill of the leader and another: {LOSES}", kill_two, needs="5 voters"),
    Fault("kill-observer", "docker kill: no effect on the others", kill_observer, needs="observers"),
    Fault("kill-all", "all acknowledged writes are there after the restart", kill_all, goes_on=False),
    Fault("pause-leader", "docker pause: when it continues, it serves nothing stale", pause_leader),
    Fault("disconnect-leader", f"docker network disconnect: {STALE}", disconnect_leader),
    Fault("delay", SLOW, delay),
    Fault("throttle", SLOW, throttle),
    Fault("resets", "replicas connect again; no write is lost or repeated", resets),
    Fault("full-volume", FULL, full_volume, needs="small volumes"),
    Fault("rolling-restart", "docker restart, one after the other: writes continue", rolling_restart),
)


async def possible(fault: Fault, rig: Containers) -> bool:
    """Whether this topology supports the fault; prints a message if not."""
    can = {
        "": True,
        "5 voters": len(await rig.voters()) >= 5,
        "observers": bool(await rig.observers()),
        "small volumes": await rig.small_volumes(),
    }
    if not can[fault.needs]:
        print(f"{fault.name:24} SKIPPED: it needs {fault.needs}", flush=True)
    return can[fault.needs]
