"""The faults. Each begins with a scene under traffic, and must work with any workload, credential and features.

After each, the runner of the matrix checks that changes still reach both proxies.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from chaos.commands import run
from chaos.guarantees import Violation
from chaos.outages.promises import CredentialsAreKept, NeverBackwards, UnreachableIsNotDead
from chaos.outages.scenarios.data_loss.restores import held, is_released, watch_until
from chaos.outages.scenarios.unreachable import make_unreachable
from chaos.workloads.dimensions import Credential, Workload
from tests.fault_matrix.scene import DAY_S, Scene, state_disk

Play = Callable[[Scene], Awaitable[None]]

SHORT_TOKEN_S = 60


@dataclass(frozen=True)
class Fault:
    """A fault, the promise that must hold under it, and what it needs of the scene."""

    play: Play
    promise: type[Violation]
    replicas: int
    token_lifetime_s: int


FAULTS: dict[str, Fault] = {}


def fault(
    promise: type[Violation], *, replicas: int = 1, token_lifetime_s: int = 30 * DAY_S
) -> Callable[[Play], Play]:
    """Declare a function as a fault; `disk_is_full` is called disk-is-full."""

    def declare(play: Play) -> Play:
        FAULTS[play.__name__.replace("_", "-")] = Fault(play, promise, replicas, token_lifetime_s)
        return play

    return declare


# --- silence -------------------------------------------------------------------------------------


@fault(UnreachableIsNotDead, replicas=3)
async def replicas_die(scene: Scene) -> None:
    """The leader loses power, then the other two replicas do, one after the other. Then all return."""
    async with scene.open_stream():
        for replica in (await scene.cluster.leader(), *await scene.cluster.followers()):
            await replica.die()
            await scene.rig.watch(10)
        await scene.cluster.start()
        await scene.rig.watch(15)


@fault(UnreachableIsNotDead)
async def instance_is_cut_off(scene: Scene) -> None:
    """A second instance starts, and loses the control plane until it counts as unreachable."""
    async with scene.open_stream():
        second = await scene.add_proxy("backend-2")
        await scene.boot(second)
        await scene.traffic.served_by(second)
        async with scene.rig.cut([second], scene.cluster.replicas):
            await make_unreachable(scene.rig, scene.cluster, [second])
            await scene.rig.watch(10)
        await scene.traffic.served_by(second)


@fault(UnreachableIsNotDead)
async def runner_is_killed(scene: Scene) -> None:
    """The runner of the only server is killed, and returns. Its Envoy or gRPC server keeps running."""
    # gRPC returns to its runner after a random back-off, so one absence may end just in time.
    absences_s = (30, 50) if scene.case.workload is Workload.PROXYLESS else (50,)
    for away_s in absences_s:
        os.kill(scene.server.process.pid, signal.SIGKILL)
        await scene.rig.watch(away_s)
        await scene.server.start()
        await scene.rig.watch(20)


@fault(UnreachableIsNotDead)
async def machine_is_duplicated(scene: Scene) -> None:
    """A copy of the server's disk starts at another address, which the caller cannot reach, and is killed later."""
    clone = await scene.add_proxy("backend-clone", copy_of=scene.server)
    async with scene.rig.cut([scene.caller], [clone]), scene.open_stream():
        await scene.boot(clone, wait=False)
        await scene.until_doctor_says(clone.address)
        await clone.kill()
        await scene.rig.watch(10)


# --- restores ------------------------------------------------------------------------------------


@fault(NeverBackwards)
async def restore_before_a_denial(scene: Scene) -> None:
    """A backup lacks a denial, which must stay in force until an operator confirms."""
    cluster = scene.cluster
    backup = await cluster.backup()
    await scene.deny()
    await cluster.restore(backup)
    await cluster.start()

    async def is_held() -> bool:
        scene.rig.check(not await scene.is_served(), "the restore has lifted the denial")
        return (await held(cluster)).get(scene.server.name) == "differs"

    await watch_until(scene.rig, "the server is held", is_held)
    await scene.rig.watch(3)
    scene.rig.check(await is_held(), "the server was released without an operator")
    await cluster.raftmesh("confirm", "proxies", "--yes")
    await scene.start_traffic()


@fault(NeverBackwards)
async def restore_without_a_change(scene: Scene) -> None:
    """After the backup, the caller only calls one more service and restarts. So the restore needs no operator."""
    backup = await scene.cluster.backup()
    await scene.until_served("report")
    await scene.rig.watch(10)
    await scene.rig.verdict()
    await scene.caller.kill()
    await scene.boot(scene.caller)
    await scene.start_traffic()
    await scene.cluster.restore(backup)
    await scene.cluster.start()
    await scene.until_served("mail")

    async def are_back() -> bool:
        streams = str(await scene.cluster.call("GET", "/xds/streams"))
        return all(proxy.name in streams for proxy in scene.proxies)

    # A change that is written before a proxy has been compared would count as a difference.
    await watch_until(scene.rig, "both proxies have reconnected", are_back)
    await scene.rig.watch(5)
    await watch_until(scene.rig, "nothing is held", lambda: is_released(scene.cluster))


# --- time ----------------------------------------------------------------------------------------


async def _switch_off_for(scene: Scene, days: int) -> None:
    """Kill all machines, let days pass, and start the control plane."""
    await scene.rig.verdict()
    await asyncio.gather(scene.cluster.kill(), *(proxy.kill() for proxy in scene.proxies))
    for clock in scene.clocks:
        clock.jump(days * DAY_S)
    await scene.cluster.start()


@fault(CredentialsAreKept)
async def four_weeks_pass(scene: Scene) -> None:
    """Everything is off until the certificates have expired, and the tokens almost have. It recovers by itself."""
    await _switch_off_for(scene, days=28)
    if scene.case.credential is Credential.JOIN:
        await scene.until_doctor_says("has a join token")
    await asyncio.gather(*map(scene.boot, scene.proxies))
    await scene.start_traffic()


@fault(CredentialsAreKept)
async def five_weeks_pass(scene: Scene) -> None:
    """Everything is off until the tokens have expired. `doctor` says so, and one command readmits the proxies."""
    await _switch_off_for(scene, days=35)
    for proxy in scene.proxies:
        await scene.boot(proxy, wait=False)
    await scene.until_doctor_says("raftmesh readmit")
    await scene.cluster.raftmesh("readmit", "expired-tokens", "--yes")
    # A runner exits if it is refused at its start, and its supervisor starts it again.
    await asyncio.gather(*(proxy.kill() for proxy in scene.proxies))
    await asyncio.gather(*map(scene.boot, scene.proxies))
    await scene.start_traffic()


# --- the runners' disks --------------------------------------------------------------------------


async def _reconnect_with_renewed_tokens(scene: Scene) -> None:
    await scene.rig.watch(SHORT_TOKEN_S)
    await scene.cluster.kill()
    await scene.cluster.start()


@fault(CredentialsAreKept, token_lifetime_s=SHORT_TOKEN_S)
async def disk_is_full(scene: Scene) -> None:
    """The runners' disks are full for the lifetime of a token, and the control plane restarts."""
    for proxy in scene.proxies:
        for disk in (proxy.work_dir, state_disk(proxy)):
            await run("dd", "if=/dev/zero", f"of={disk}/filler", "bs=4k", "count=4096", check=False)
    await _reconnect_with_renewed_tokens(scene)
    if scene.case.workload is Workload.PROXYLESS and "rotation" in scene.case.features:
        # gRPC reads its certificate from a file, so the rotation rightly waits until there is space.
        for proxy in scene.proxies:
            (proxy.work_dir / "filler").unlink()


@fault(CredentialsAreKept, token_lifetime_s=SHORT_TOKEN_S)
async def disk_is_lost(scene: Scene) -> None:
    """The runners lose their state and cache while they run. A token's lifetime later, everything restarts."""
    for proxy in scene.proxies:
        await run("find", str(state_disk(proxy)), "-mindepth", "1", "-delete")
    await _reconnect_with_renewed_tokens(scene)
    await scene.rig.verdict()
    await asyncio.gather(*(proxy.kill() for proxy in scene.proxies))
    await asyncio.gather(*map(scene.boot, scene.proxies))
    await scene.start_traffic()


@fault(CredentialsAreKept)
async def disk_is_read_only(scene: Scene) -> None:
    """The machines restart with their state and cache mounted read-only, as after an error of the file system."""
    await scene.rig.verdict()
    for proxy in scene.proxies:
        await proxy.kill()
        await run("mount", "-o", "remount,ro", str(state_disk(proxy)))
    await asyncio.gather(*map(scene.boot, scene.proxies))
    await scene.start_traffic()
