"""The running containers of an application, with or without the overlay.

A paused or killed container would outlive a killed test. So another container serves as the project's lock, and lists
the containers that ran, which the next run restores.
"""

import asyncio
import contextlib
import ipaddress
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any, NamedTuple

import msgspec

from raftmesh.compose.docker_api import Engine, EngineError
from raftmesh.compose.errors import ComposeError
from raftmesh.compose.faults import PROJECT, SERVICE, Cluster
from raftmesh.compose.layout import PEER_NETWORK, REPLICAS, ROLE_LABEL, SERVICE_LABEL, peer_alias
from raftmesh.compose.resilience import logs
from raftmesh.compose.resilience.hooks import Hooks
from raftmesh.compose.resilience.injection import LABEL, Injectors, idle_container
from raftmesh.compose.resilience.ports import Endpoint, Forwarders
from raftmesh_api.cluster import ClusterStatus

POLL_S = 0.5
LOCK_ATTEMPTS = 10
MESH_START_S = 120.0
PLACEHOLDERS_MAX = 10
PROBE_S = 30.0
_RUNNING_LABEL = f"{LABEL}.running"
_HEALTH_INTERVAL_NS = 30 * 10**9  # Docker's default
_STOP_TIMEOUT_S = 10  # Docker's default
_STOP_TIMEOUT_S_MAX = 50  # Below the time limit of a call to the engine.
_LOG_LINES_MAX = 2000
_RESERVED_ADDRESSES = 3  # The network's own, its gateway's, and that for broadcasts.


class Interrupted(Exception):
    """The user has asked to stop."""


class Container(NamedTuple):
    """The state of a container at one time.

    Attributes:
        role: Its role in the overlay; "" for the application's own.
        state: Docker's word, such as `running`, `paused` or `exited`.
        health: `starting`, `unhealthy` or `healthy`; the last also without a health check.
        probe: The command of its health check, if it has one.
        health_delay_s: How long Docker may need to notice that it is healthy.
        namespace: The ID of the container whose network it uses; "" unless that network is the project's own.
        addresses: Those of its own namespace; none if it shares another.
        dynamic_networks: The networks in which Docker chooses its address at each start.
        static_addresses: Its `ipv4_address` in each of the other networks.
        names: The host names under which the project's other containers find it.
        chosen_ports: The host's endpoint for each published port that Docker chooses again at each start.
        started_at: The time of its last start, as in RFC 3339. `finished_at` is that of its last exit.
        stop_timeout_s: The time between its stop signal and SIGKILL.
        secrets: The values in its environment that must not appear in a report.
        volumes: Its writable volumes and bind mounts, as SOURCE:PATH.
    """

    id: str
    name: str
    service: str
    role: str
    state: str
    exit_code: int
    restarts: int
    health: str
    probe: list[str]
    health_delay_s: float
    namespace: str
    addresses: list[str]
    dynamic_networks: list[str]
    static_addresses: dict[str, str]
    names: set[str]
    chosen_ports: dict[str, Endpoint]
    started_at: str
    finished_at: str
    has_restart_policy: bool
    stop_timeout_s: int
    secrets: list[str]
    volumes: list[str]


def read_containers(inspected: Collection[Mapping[str, Any]]) -> list[Container]:
    """Return a project's containers by name, from the results of `docker inspect`."""
    # Rules in the network of the host, or in that of a foreign container, would disturb others.
    namespaces = {}
    for details in inspected:
        if details["NetworkSettings"]["Networks"].keys() - {"host", "none"}:
            namespaces[details["Id"]] = namespaces[details["Name"].lstrip("/")] = details["Id"]
    containers = []
    for details in inspected:
        labels = details["Config"]["Labels"]
        health_check = details["Config"].get("Healthcheck") or {}
        delay_ns = (health_check.get("Interval") or _HEALTH_INTERVAL_NS) + health_check.get("StartPeriod", 0)
        form, *probe = health_check.get("Test") or ["NONE"]
        shell = details["Config"].get("Shell") or ["/bin/sh", "-c"]
        shared = details["HostConfig"]["NetworkMode"].partition("container:")[2]
        networks = details["NetworkSettings"]["Networks"].values()
        addresses = [network[key] for key in ("IPAddress", "GlobalIPv6Address") for network in networks]
        static_addresses = _static_addresses(details)
        container = Container(
            id=details["Id"],
            name=details["Name"].lstrip("/"),
            service=labels.get(SERVICE_LABEL, labels[SERVICE]),
            role=labels.get(ROLE_LABEL, ""),
            state=details["State"]["Status"],
            exit_code=details["State"]["ExitCode"],
            restarts=details["RestartCount"],
            health=(details["State"].get("Health") or {"Status": "healthy"})["Status"],
            probe=[*shell, *probe] if form == "CMD-SHELL" else probe,
            health_delay_s=delay_ns / 1e9,
            namespace=namespaces.get(shared or details["Id"], ""),
            addresses=list(filter(None, addresses)),
            dynamic_networks=[
                name for name in details["NetworkSettings"]["Networks"] if name not in static_addresses
            ],
            static_addresses=static_addresses,
            names=_host_names(details),
            chosen_ports=_chosen_ports(details),
            started_at=details["State"]["StartedAt"],
            finished_at=details["State"]["FinishedAt"],
            has_restart_policy=details["HostConfig"]["RestartPolicy"]["Name"] not in ("", "no"),
            stop_timeout_s=details["Config"].get("StopTimeout", _STOP_TIMEOUT_S),
            secrets=logs.secrets_in(details["Config"].get("Env") or []),
            volumes=_writable_volumes(details),
        )
        containers.append(container)
    return sorted(containers, key=lambda container: container.name)


def _writable_volumes(details: Mapping[str, Any]) -> list[str]:
    mounts = (mount for mount in details["Mounts"] if mount["RW"] and mount["Type"] != "tmpfs")
    return sorted(f"{mount.get('Name') or mount['Source']}:{mount['Destination']}" for mount in mounts)


def _static_addresses(details: Mapping[str, Any]) -> dict[str, str]:
    addresses = {}
    for name, network in details["NetworkSettings"]["Networks"].items():
        if address := (network.get("IPAMConfig") or {}).get("IPv4Address"):
            addresses[name] = address
    return addresses


def _host_names(details: Mapping[str, Any]) -> set[str]:
    names: set[str] = set()
    for network_name, network in details["NetworkSettings"]["Networks"].items():
        for name in (details["Name"].lstrip("/"), *(network.get("Aliases") or ())):
            names.update((name.lower(), f"{name}.{network_name}".lower()))
    return names


def _chosen_ports(details: Mapping[str, Any]) -> dict[str, Endpoint]:
    ports = {}
    for port, requested in (details["HostConfig"].get("PortBindings") or {}).items():
        fixed = {binding["HostPort"] for binding in requested or ()}
        for binding in (details["NetworkSettings"].get("Ports") or {}).get(port) or ():
            if port.endswith("/tcp") and binding["HostPort"] not in fixed:
                ports[f"{binding['HostIp']} {port}"] = binding["HostIp"], int(binding["HostPort"])
    return ports


def _used_addresses(network: Mapping[str, Any]) -> list[ipaddress.IPv4Interface]:
    members = network["Containers"].values()
    return [ipaddress.IPv4Interface(member["IPv4Address"]) for member in members if member["IPv4Address"]]


def count_gaps(network: Mapping[str, Any], static: Collection[str]) -> int:
    """Return the number of free IPv4 addresses into which a container would move at its next start.

    Args:
        network: The result of `docker network inspect`.
        static: The addresses of the containers that never move.
    """
    used = _used_addresses(network)
    dynamic = [address for address in used if str(address.ip) not in static]
    if not dynamic:
        return 0
    highest = max(dynamic)
    pools = {pool["Subnet"]: pool for pool in network["IPAM"]["Config"] or ()}
    pool = pools.get(str(highest.network), {})
    ip_range = ipaddress.IPv4Network(pool.get("IPRange") or highest.network, strict=False)
    lowest = max(ip_range.network_address, highest.network.network_address + 1)
    # Unless it is configured, the gateway has the first address of the range.
    gateway = ipaddress.IPv4Address(pool.get("Gateway") or lowest)
    taken = {gateway, *(address.ip for address in used)}
    return int(highest.ip) - int(lowest) - sum(lowest <= address < highest.ip for address in taken)


def has_room(network: Mapping[str, Any], containers: int) -> bool:
    """Return whether a network's IPv4 subnet can take further containers, given `docker network inspect`."""
    used = _used_addresses(network)
    return not used or len(used) + containers <= used[0].network.num_addresses - _RESERVED_ADDRESSES


async def all_of(work: Sequence[Awaitable[object]]) -> None:
    """Act on several containers at once. If one action fails, the others still finish, so that they can be undone."""
    for outcome in await asyncio.gather(*work, return_exceptions=True):
        if isinstance(outcome, BaseException):
            raise outcome


class Deployment(Cluster):
    """An application under test. Its methods raise ComposeError and EngineError.

    Attributes:
        containers: Those that ran when the test began, as of the last `refresh`.
        is_interrupted: Set it to end the next wait. Nothing is cancelled, so no call to Docker is left half done.
    """

    def __init__(self, engine: Engine, project: str, image: str) -> None:
        super().__init__(engine, project, PEER_NETWORK)
        self.containers: list[Container] = []
        self.is_interrupted = False
        self.injectors = Injectors(image, project)
        self.hooks = Hooks({})
        self.forwarders = Forwarders()
        self._image = image
        self._usual_log_shapes: set[str] = set()
        self._first_ports: dict[str, dict[str, Endpoint]] = {}
        self._unhealthy_before: set[str] = set()
        self._own_networks: set[str] = set()
        self._sparse_networks: set[str] = set()
        self._placeholders = contextlib.AsyncExitStack()

    @property
    def services(self) -> list[str]:
        """The names of the application's own services."""
        return sorted({container.service for container in self.containers if not container.role})

    def instances(self, service: str) -> list[Container]:
        """Return the containers of one of the application's services."""
        return [
            container for container in self.containers if container.service == service and not container.role
        ]

    def owners(self) -> dict[str, str]:
        """Map each network namespace and address to the service that owns it; "" for the control plane."""
        owners: dict[str, str] = {}
        for container in sorted(
            self.containers, key=lambda container: (bool(container.role), not container.addresses)
        ):
            if container.namespace:
                owners.setdefault(container.namespace, "" if container.role else container.service)
        for container in self.containers:
            owners |= dict.fromkeys(container.addresses, owners.get(container.id, ""))
        return owners

    async def attach_injectors(self) -> None:
        """Start an injector in each of the application's namespaces that has none, as of the last `refresh`."""
        for attempts_left in reversed(range(LOCK_ATTEMPTS)):
            used = {container.namespace for container in self.containers if not container.role}
            running = [container for container in self.containers if container.state == "running"]
            namespaces = {container.id: container.started_at for container in running if container.id in used}
            try:
                await self.injectors.follow(namespaces)
                return
            except ComposeError:
                # A container may have exited just now. Otherwise, the next attempt would fail in the same way.
                await self.refresh()
                if not attempts_left or all(container in self.containers for container in running):
                    raise

    async def remember_logs(self) -> None:
        """Note what the containers log without any fault, which is no evidence of a weakness."""
        for container in self.containers:
            self._usual_log_shapes.update(logs.shape(line) for _, line in await self._log(container, 0.0))

    async def _log(self, container: Container, since_s: float) -> list[tuple[str, str]]:
        """Return the last lines of a container's log, each with its time; none if its driver cannot read them."""
        try:
            entries = await self.engine.logs(container.id, since_s=since_s, lines_max=_LOG_LINES_MAX)
        except EngineError:
            return []
        return [entry.partition(" ")[::2] for entry in entries]

    async def log_excerpt(self, container: Container, since_s: float, *, has_crashed: bool) -> list[str]:
        """Return the telling lines of a container's log since a Unix time."""
        entries = await self._log(container, since_s)
        if has_crashed:
            lines = [line for logged_at, line in entries if logged_at <= container.finished_at]
        else:
            lines = [line for _, line in entries if logs.shape(line) not in self._usual_log_shapes]
        secrets = [secret for member in self.containers for secret in member.secrets]
        return logs.excerpt(lines, secrets, has_crashed=has_crashed)

    def checkpoint(self) -> None:
        """Raise Interrupted if the user has asked to stop."""
        if self.is_interrupted:
            raise Interrupted

    # --- the state of the containers --------------------------------------------------------------

    async def inspect_all(self) -> list[Container]:
        """Return all containers of the project's services, also stopped ones."""
        listed = await self.engine.containers(
            [f"{PROJECT}={self.project}", "com.docker.compose.oneoff=False"]
        )
        return read_containers(await asyncio.gather(*(self.engine.inspect(entry["Id"]) for entry in listed)))

    async def refresh(self) -> None:
        """Update `containers`."""
        current = {container.id: container for container in await self.inspect_all()}
        for container in self.containers:
            if container.id not in current:
                raise ComposeError(
                    f"the container {container.name} was removed; leave the project alone during a test"
                )
        self.containers = [current[container.id] for container in self.containers]
        for container in self.containers:
            first = self._first_ports.setdefault(container.id, container.chosen_ports)
            moves = {
                first[port]: now
                for port, now in container.chosen_ports.items()
                if first.get(port, now) != now
            }
            await self.forwarders.update(moves)

    async def forget_jobs(self, affected: Collection[str] = ()) -> list[str]:
        """Refresh the containers, and forget those that have exited successfully: a migration must not run again.

        Args:
            affected: The services that a fault may have ended, which are no jobs.

        Returns:
            The names of the jobs.
        """
        await self.refresh()
        jobs = []
        for container in self.containers:
            if container.state == "exited" and not container.exit_code and container.service not in affected:
                jobs.append(container.name)
        self.containers = [container for container in self.containers if container.name not in jobs]
        return jobs

    async def unready(self, *, probes: bool = False) -> list[Container]:
        """Return the containers that do not run, or are no longer healthy, as of the last `refresh`.

        Args:
            probes: Also run their health checks now. Docker would report a failure only some scenarios later.
        """
        unready = []
        for container in self.containers:
            is_healthy = container.health == "healthy" or container.id in self._unhealthy_before
            if container.state != "running" or not is_healthy:
                unready.append(container)
            elif probes and not await self._passes_probe(container):
                unready.append(container._replace(health="unhealthy", health_delay_s=0.0))
        return unready

    async def _passes_probe(self, container: Container) -> bool:
        if container.role or not container.probe or container.id in self._unhealthy_before:
            return True
        try:
            async with asyncio.timeout(PROBE_S):
                return await self.engine.succeeds(container.id, container.probe)
        except EngineError, TimeoutError:
            return False

    def guests(self, owner: Container) -> list[Container]:
        """Return the other containers that use a container's network."""
        return [guest for guest in self.containers if guest.namespace == owner.id and guest.id != owner.id]

    async def occupy_gaps(self) -> None:
        """Occupy the addresses that finished jobs or earlier faults have left free, until the test ends.

        Docker gives a restarted container the lowest free address, so a gap would move it by chance.
        """
        static = {address for container in self.containers for address in container.static_addresses.values()}
        for name in sorted(self._own_networks - self._sparse_networks):
            gaps = count_gaps(await self.engine.network(name), static)
            # Each placeholder is a container, so their number is limited.
            for _ in range(gaps if gaps <= PLACEHOLDERS_MAX else 0):
                await self._placeholders.enter_async_context(self._placeholder(name))
            # No placeholder gets one of the network's `aux_addresses`, so further ones would only use it up.
            if gaps and count_gaps(await self.engine.network(name), static):
                self._sparse_networks.add(name)

    def movable_networks(self, container: Container) -> list[str]:
        """Return the project's own networks in which a container can get another address."""
        return [name for name in container.dynamic_networks if name in self._own_networks]

    async def occupy(
        self, containers: Collection[Container], stack: contextlib.AsyncExitStack | None = None
    ) -> None:
        """Occupy the addresses that containers have left free, until a stack is closed or else the test ends."""
        stack = stack or self._placeholders
        networks = [name for container in containers for name in self.movable_networks(container)]
        await all_of([stack.enter_async_context(self._placeholder(name)) for name in networks])

    async def reserve(self, containers: Collection[Container], stack: contextlib.AsyncExitStack) -> None:
        """Keep all addresses of stopped containers for them, until a stack is closed.

        Docker gives even a static address to another container while its owner is down, which then cannot start.
        """
        for container in containers:
            for name, address in container.static_addresses.items():
                if name in self._own_networks:
                    await stack.enter_async_context(self._placeholder(name, f"--ip={address}"))
        await self.occupy(containers, stack)

    async def require_room(self, containers: Sequence[Container]) -> None:
        """Raise ComposeError unless each replica of a service can get another address."""
        for name in self.movable_networks(containers[0]):
            if not has_room(await self.engine.network(name), len(containers)):
                raise ComposeError(
                    f"the network {name} has too few free addresses to move {containers[0].service}; "
                    "give it a larger subnet"
                )

    def _placeholder(self, network: str, *options: str) -> AbstractAsyncContextManager[None]:
        return idle_container(
            self._image, "--rm", f"--label={LABEL}={self.project}", f"--network={network}", *options
        )

    async def start(self, containers: Collection[Container]) -> None:
        """Start containers in the order of their former addresses, which Docker then usually gives them again."""

        def order(container: Container) -> tuple[bool, list[bytes]]:
            return not container.addresses, [
                ipaddress.ip_address(address).packed for address in container.addresses
            ]

        for container in sorted(containers, key=order):
            await self._act(container, "start")
        for container in containers:
            await self.rejoin(container)

    async def resume_crashed(self, before: Collection[Container], spared: Collection[Container]) -> None:
        """Restart the crashed containers that Docker's restart policy would start late, or without their hooks.

        Its delay doubles with each crash, so the faults of earlier scenarios would prolong this one's recovery.
        """
        started_at = {container.id: container.started_at for container in before}
        for container in self.containers:
            lacks_hooks = container.service in self.hooks.services_with("post_start") and (
                container.started_at != started_at[container.id]
            )
            if (container.state == "restarting" or lacks_hooks) and all(
                container.id != one.id for one in spared
            ):
                await self._act(container, "restart")
        await self.refresh()

    async def stop(self, container: Container, within_s: int = _STOP_TIMEOUT_S_MAX) -> None:
        """Stop a container as a deployment would: with its stop signal, and SIGKILL after its grace period.

        Args:
            within_s: A limit for that period.
        """
        await self.hooks.run("pre_stop", container.service, container.id)
        await self.engine.act(container.id, "stop", t=str(min(container.stop_timeout_s, within_s)))

    async def restart(self, service: str) -> None:
        """Restart a service gracefully."""
        for instance in self.instances(service):
            await self._act(instance, "restart")
            await self.rejoin(instance)

    async def _act(self, container: Container, action: str) -> None:
        await self.engine.act(container.id, action)
        await self.hooks.run("post_start", container.service, container.id)

    async def rejoin(self, owner: Container) -> None:
        """Restart the containers that are left in the former network namespace of a restarted one."""
        for guest in self.guests(owner):
            await self._act(guest, "restart")

    # --- undoing faults ---------------------------------------------------------------------------

    @asynccontextmanager
    async def locked(self) -> AsyncIterator[None]:
        """Find the running containers, and keep other tests away from them. When the block is left, undo all faults.

        The lock is a container that lists the others. It exits if this process is killed, and tells the next run what
        to restore.
        """
        for listed in (await self.engine.containers([f"{PROJECT}={self.project}", SERVICE]))[:1]:
            self.hooks = Hooks(listed["Labels"])
        await self._recover_killed_run()
        self.containers = [
            container for container in await self.inspect_all() if container.state == "running"
        ]
        if not self.services:
            raise ComposeError(
                f"the project {self.project!r} does not run; start it with `docker compose up --detach`"
            )
        for container in self.containers:
            if container.role == "replica":
                self.replicas[container.service] = f"https://{container.service}:5682"
            if container.health == "unhealthy":
                self._unhealthy_before.add(container.id)
        for network in {name for container in self.containers for name in container.dynamic_networks}:
            if ((await self.engine.network(network))["Labels"] or {}).get(PROJECT) == self.project:
                self._own_networks.add(network)
        name = f"raftmesh-test-lock.{self.project}"
        running = ",".join(container.id for container in self.containers)
        labels = (f"--label={LABEL}={self.project}", f"--label={_RUNNING_LABEL}={running}")
        async with (
            idle_container(self._image, f"--name={name}", "--network=none", *labels),
            self._placeholders,
        ):
            try:
                yield
            finally:
                self.forwarders.close()
                await self.injectors.follow({})
                await self.restore()
                await self.engine.remove(name)

    async def restore(self) -> None:
        """Undo the faults of containers, and start those that the faults have ended."""
        known = {container.id for container in self.containers}
        containers = [container for container in await self.inspect_all() if container.id in known]
        # A container can only join the network of one that runs.
        for container in sorted(containers, key=lambda container: container.namespace != container.id):
            if container.state == "paused":
                await self.engine.act(container.id, "unpause")
            if container.role == "replica":
                network = f"{self.project}_{PEER_NETWORK}"
                if network not in (await self.engine.inspect(container.id))["NetworkSettings"]["Networks"]:
                    await self.engine.connect(
                        network, container.id, [container.service, peer_alias(container.service)]
                    )
            if container.state == "exited":
                await self._act(container, "start")
                await self.rejoin(container)

    async def _recover_killed_run(self) -> None:
        for _ in range(LOCK_ATTEMPTS):
            locks = await self.engine.containers([f"{LABEL}={self.project}", _RUNNING_LABEL])
            if all(lock["State"] != "running" for lock in locks):
                break
            # The lock of a process that was just killed needs a moment to exit.
            await asyncio.sleep(POLL_S)
        else:
            raise ComposeError(
                f"another test of the project {self.project!r} is running; wait until it has finished"
            )
        for lock in locks:
            print("The last test was killed, so its faults are undone first.", flush=True)
            running = lock["Labels"][_RUNNING_LABEL].split(",")
            self.containers = [container for container in await self.inspect_all() if container.id in running]
            for job in await self.forget_jobs():
                print(f"{job} has exited with status 0; unless it is a finished job, start it yourself.")
            await self.restore()
            await self.engine.remove(lock["Id"])

    # --- the overlay's control plane --------------------------------------------------------------

    async def leader(self) -> str:
        """Return the leader, once all replicas are connected."""
        leader = ""

        async def is_complete() -> bool:
            nonlocal leader
            with contextlib.suppress(EngineError, msgspec.DecodeError):
                command = ["raftmesh", "cluster", "members", "--output", "json"]
                output = await self.engine.run(await self.container(leader or REPLICAS[0]), command)
                status = msgspec.json.decode(output, type=ClusterStatus)
                leader = status.leader or ""
                return leader == status.id and all(member.connected for member in status.members)
            return False

        await self._wait_for_mesh("the replicas have not all joined a leader", is_complete)
        return leader

    async def settled(self) -> None:
        """Wait until all replicas and sidecars are ready."""

        async def is_ready() -> bool:
            await self.refresh()
            return not any(container.role for container in await self.unready())

        await self._wait_for_mesh("the mesh is not healthy; see `docker compose ps`", is_ready)

    async def _wait_for_mesh(self, problem: str, condition: Callable[[], Awaitable[bool]]) -> None:
        deadline_s = time.monotonic() + MESH_START_S
        while not await condition():
            self.checkpoint()
            if time.monotonic() > deadline_s:
                raise ComposeError(f"after {MESH_START_S:g} s, {problem}")
            await asyncio.sleep(POLL_S)
