"""The faults for each call and each service of an application, and those of the overlay's control plane."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import partial
from typing import Protocol

from raftmesh.compose import faults
from raftmesh.compose.errors import ComposeError
from raftmesh.compose.layout import REPLICAS
from raftmesh.compose.resilience.calls import EXTERNAL, Call, Graph
from raftmesh.compose.resilience.deployment import Container, Deployment
from raftmesh.compose.resilience.injector import Action, Fault

MeshFault = Callable[[Deployment], AbstractAsyncContextManager[object]]

IDLE_S = 0.5

CALL_FAULTS: dict[Action, str] = {
    "cut": "The connections from {caller} to {callee} are reset, and new ones are refused.",
    "hang": "{callee} gets the requests of {caller}, but its responses do not arrive.",
    "slow": "Each response from {callee} to {caller} is {latency_s:g} s late.",
}
SERVICE_FAULTS = {
    "pause": "{victims} is frozen, and its connections stay open.",
    "kill": "{victims} is killed, which closes its connections, and is then started again.",
    "lose": "{victims} disappears without closing its connections, and is then started again.",
}
CONTROL_PLANE_FAULTS: dict[str, tuple[MeshFault, str]] = {
    "kill-leader": (faults.kill_leader, "The leader is killed."),
    "pause-leader": (faults.pause_leader, "The leader is frozen."),
    "disconnect-leader": (faults.disconnect_leader, "The leader is cut off from the other replicas."),
    "lose-quorum": (faults.kill_two, "Two replicas are killed."),
    "kill-control-plane": (faults.kill_all, "All replicas are killed."),
    "rolling-restart": (faults.rolling_restart, "One replica after the other restarts."),
}


class NoEffect(ComposeError):
    """A fault was injected, but did not reach the application."""


class Load(Protocol):
    """Runs the user's check for a scenario."""

    async def warm_up(self) -> None:
        """Run checks just before the fault, so that connections are open, and fresh writes are at stake."""

    async def measure(self, has_effect: Callable[[], Awaitable[object]] | None = None) -> None:
        """Run checks for the duration of a fault, which counts from when it `has_effect`. Raises NoEffect."""

    async def measure_during(self, work: Awaitable[None]) -> None:
        """Run checks until some work is done."""


@dataclass(frozen=True)
class Scenario:
    """One fault.

    Attributes:
        play: Injects the fault under load, and removes it.
        services: Those whose containers or calls it disturbs.
        clients: The services that are restarted first if the application does not recover.
    """

    name: str
    description: str
    play: Callable[[Load], Awaitable[None]]
    services: Collection[str] = ()
    clients: Collection[str] = ()


def application_scenarios(deployment: Deployment, graph: Graph, latency_s: float) -> list[Scenario]:
    """Return the scenarios for all calls, and then for all services, whose failover may change the calls."""
    scenarios = []
    for call in graph.calls:
        callee = f"{call.callee}:{call.port}"
        for action, description in CALL_FAULTS.items():
            fault = Fault(action, call.port, is_one_way=call.is_one_way, latency_s=latency_s)
            scenario = Scenario(
                name=f"{action}:{call.caller}:{callee}",
                description=description.format(caller=call.caller, callee=callee, latency_s=latency_s),
                play=partial(_disturb_call, deployment, call, fault),
                services={call.caller, call.callee},
                clients={call.caller, *graph.callers_of(call.caller)},
            )
            scenarios.append(scenario)
    for kind in SERVICE_FAULTS:
        for service in graph.services:
            scenarios += _service_scenarios(deployment, graph, kind, service)
    return scenarios


def _service_scenarios(deployment: Deployment, graph: Graph, kind: str, service: str) -> list[Scenario]:
    instances = deployment.instances(service)
    # In a network that is not its own, the isolation would hit others.
    if kind == "lose" and deployment.owners().get(instances[0].namespace) != service:
        return []
    # The guests of a killed container lose their network, and are restarted.
    guests = set() if kind == "pause" else {guest.service for guest in deployment.guests(instances[0])}
    variants = [(kind, service, len(instances))]
    if len(instances) > 1:
        variants = [
            (f"{kind}-one", f"One replica of {service}", 1),
            (kind, f"Every replica of {service}", len(instances)),
        ]
    play = _pause if kind == "pause" else partial(_kill, is_silent=kind == "lose")
    return [
        Scenario(
            name=f"{name}:{service}",
            description=SERVICE_FAULTS[kind].format(victims=victims),
            play=partial(play, deployment, service, count),
            services={service, *guests},
            clients=graph.callers_of(service),
        )
        for name, victims, count in variants
    ]


async def _disturb_call(deployment: Deployment, call: Call, fault: Fault, load: Load) -> None:
    # A restart may have changed the addresses since the call was observed.
    owners = deployment.owners()
    addresses = [address for container in deployment.containers for address in container.addresses]
    if call.callee != EXTERNAL:
        addresses = [address for address in addresses if owners[address] == call.callee]
    async with deployment.injectors(deployment.instances(call.caller)) as injectors:
        await load.warm_up()
        await injectors.begin(fault._replace(addresses=addresses, is_inverted=call.callee == EXTERNAL))
        await load.measure(injectors.packets)
        # This fails if an injector, and with it the fault, has ended early.
        await injectors.packets()


async def _pause(deployment: Deployment, service: str, count: int, load: Load) -> None:
    victims = deployment.instances(service)[:count]
    await load.warm_up()
    async with contextlib.AsyncExitStack() as pauses:
        for victim in victims:
            await pauses.enter_async_context(faults.paused(deployment.engine, victim.id))
        await load.measure()
        await _require_state(deployment, victims, "paused")


async def _kill(deployment: Deployment, service: str, count: int, load: Load, *, is_silent: bool) -> None:
    victims = deployment.instances(service)[:count]
    killed = []
    try:
        async with deployment.injectors(victims if is_silent else ()) as injectors:
            await load.warm_up()
            if is_silent:
                # A peer that is still sending would retransmit, and so learn of the loss. An idle one waits for ever.
                await asyncio.sleep(IDLE_S)
            await injectors.begin(Fault("isolate"))
            for victim in victims:
                await deployment.engine.act(victim.id, "kill")
                killed.append(victim)
            await injectors.packets()
            await load.measure()
            await _require_state(deployment, victims, "exited")
    finally:
        await deployment.start(killed)
        for victim in killed:
            await deployment.rejoin(victim)


async def _require_state(deployment: Deployment, victims: Sequence[Container], expected: str) -> None:
    if not victims:
        raise ComposeError("the service has finished meanwhile; omit it with --exclude")
    for victim in victims:
        state = (await deployment.engine.inspect(victim.id))["State"]["Status"]
        if state != expected:
            raise NoEffect(f"the fault did not last: {victim.name} is {state}, and not {expected}")


def control_plane_scenarios(deployment: Deployment) -> list[Scenario]:
    """Return the scenarios for the overlay's replicas and sidecars. Raises ComposeError without three replicas."""
    if len(deployment.replicas) < len(REPLICAS):
        raise ComposeError(
            f"--control-plane: the project {deployment.project!r} does not run three replicas; "
            "start it with the commands that `raftmesh compose init --replicas 3` prints"
        )
    scenarios = [
        Scenario(name, description, partial(_disturb_mesh, deployment, fault))
        for name, (fault, description) in CONTROL_PLANE_FAULTS.items()
    ]
    owners = deployment.owners()
    for sidecar in deployment.containers:
        # The sidecar of a finished job has no application.
        if sidecar.role == "sidecar" and owners.get(sidecar.namespace):
            instance = sidecar.service.removesuffix("-sidecar")
            scenario = Scenario(
                name=f"restart-sidecar:{instance}",
                description=f"The sidecar of {instance} restarts, which closes its connections.",
                play=partial(_restart_sidecar, deployment, sidecar),
                services={owners[sidecar.namespace]},
            )
            scenarios.append(scenario)
    return scenarios


async def _disturb_mesh(deployment: Deployment, fault: MeshFault, load: Load) -> None:
    await load.warm_up()
    async with contextlib.AsyncExitStack() as stack:

        async def begin() -> None:
            await stack.enter_async_context(fault(deployment))

        await load.measure_during(begin())
        await load.measure()
        await load.measure_during(stack.aclose())
    await load.measure_during(deployment.settled())


async def _restart_sidecar(deployment: Deployment, sidecar: Container, load: Load) -> None:
    await load.warm_up()
    await load.measure_during(deployment.engine.act(sidecar.id, "restart"))
    await load.measure_during(deployment.settled())


def select(
    scenarios: Sequence[Scenario], patterns: Sequence[str], excluded: Collection[str]
) -> list[Scenario]:
    """Return the scenarios that spare the excluded services, and whose names match or begin with a pattern.

    Raises:
        ComposeError: A pattern selects nothing.
    """
    available = [scenario for scenario in scenarios if set(excluded).isdisjoint(scenario.services)]
    if not available:
        raise ComposeError("--exclude: no scenario is left; exclude fewer services")
    names = [scenario.name for scenario in available]
    selected = set()
    for pattern in patterns or ["*"]:
        matches = {name for name in names if fnmatchcase(f"{name}:", f"{pattern}:*")}
        if not matches:
            raise ComposeError(f"--scenario {pattern}: matches nothing; use one of {', '.join(names)}")
        selected |= matches
    return [scenario for scenario in available if scenario.name in selected]
