"""One mesh's life, from a single replica to two zones, from the files of a release and under traffic.

The commands come from the documentation. Tokens and versions are substituted, and the proxies of the federation guides
get the two flags of docs/start/services.md. No request may fail, and `doctor` must become clean after each step.
The upgrade may close no connection, lose no history, and change no proxy's identity and no port's protocol.
"""

import asyncio
import contextlib
import json
import os
import platform
import shlex
import shutil
import signal
import sys
import time
import tomllib
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial
from pathlib import Path

import pytest

from chaos.commands import missing, run
from chaos.harness import kit
from chaos.harness.namespaces import Network
from chaos.harness.traffic import Request, Traffic, request
from chaos.waiting import eventually
from raftmesh.demo.processes import Process
from tests.support.echo_client import open_connection
from tests.support.exported_history import EXPORT, events_in
from tests.support.howto.hosts import (
    OUTPUT_S,
    Host,
    install_tarball,
    install_wheel,
    next_release,
    version_of,
)
from tests.support.howto.pages import BLOCK_S, block_in, command_in, yaml_in
from tests.support.kubernetes.shop import ECHO_PORT, SERVER_SOURCE
from tests.support.paths import ROOT
from tests.support.proxy_traits import Traits, traits_in

MISSING = missing(["unshare", "ip", "iptables", "curl", "micromamba"])
pytestmark = [
    pytest.mark.process,
    pytest.mark.envoy,
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to create namespaces"),
    pytest.mark.skipif(bool(MISSING), reason=f"needs {', '.join(MISSING)}"),
    pytest.mark.skipif(platform.machine() != "x86_64", reason="the packages are for x86-64"),
]

CLUSTER = "start/cluster.md"
SERVICES = "start/services.md"
REPLACEMENT = "operations/membership.md"
FEDERATION = "howto/federation.md"
FAILOVER = "howto/zone-failover.md"
UPGRADE = "howto/upgrade.md"
BACKUP = "operations/backup.md"
KEY_ROTATION = "security/key-rotation.md"

# The outbounds of these pages. The sample application responds with its host's name, `east` or `west`.
TO_OWN_ZONE = 10001
TO_EAST = 10002
TO_WEST = 10003
TO_ANY_ZONE = 10004
TO_ECHO = 10005
# The callers in west, and the one that names this zone, with their backends. Nothing can serve them without west.
NEED_WEST = {("west", TO_OWN_ZONE): "west", ("west", TO_EAST): "east", ("east-probe", TO_WEST): "west"}
DRAIN_S = 30
REPLICA = "cp"
APPLICATION = "application"
# At the time of the upgrade: six in east, and four in west.
SIDECARS = 10
# The proxies that only run during the upgrade, by their hosts.
ECHO_PROXIES = {"east-talker": "talker", "west": "talker", "east-echo": "echo"}
COUNT_ECHO_PROXIES = "raftmesh get dataplanes | grep -c -e echo -e talker"
ROW = "{:<24}{:>8}{:>10}{:>10}"


class Journey:
    """The hosts and their traffic.

    Attributes:
        version: The version that new hosts get.
        first_tree: The sources of the version before the upgrade, with its documentation.
        hosts: All hosts by name, including the dead ones.
        replicas: The running replicas' hosts, by the name of their cluster.
        traffic: All traffic since the beginning.
        flowing: The traffic that is being sent, by the caller's host name and outbound port.
        former_traits: Those of each sidecar before the upgrade, by its zone and name.
        former_history: The events before the upgrade, by cluster.
        connections: The TCP connections that stay open during the upgrade.
    """

    def __init__(
        self, directory: Path, network: Network, first_tree: Path, version: str, next_version: str
    ) -> None:
        self.directory = directory
        self.network = network
        self.first_tree = first_tree
        self.version = version
        self.next_version = next_version
        self.is_upgrading = False
        self.hosts: dict[str, Host] = {}
        self.replicas: dict[str, list[Host]] = {"east": [], "west": [], "global": []}
        self.traffic: list[Traffic] = []
        self.flowing: dict[tuple[str, int], Traffic] = {}
        self.former_traits: dict[tuple[str, str], Traits] = {}
        self.former_history: dict[str, set[tuple[str | int, ...]]] = {}
        self.connections = contextlib.AsyncExitStack()

    async def new_host(self, name: str) -> Host:
        host = Host(name, self.network, await self.network.add(), self.directory)
        self.hosts[name] = host
        await host.use_version(self.version)
        return host

    async def at(self, cluster: str, page: str, fragment: str) -> str:
        """Run a documented command on a replica's host, and return its output."""
        return await self.replicas[cluster][0].shell(command_in(page, fragment))

    async def call(self, caller: str, port: int, *backends: str) -> None:
        """Wait for a first response from each backend, and from then on count every request."""
        send = partial(call_backend, self.hosts[caller], port)
        awaited = set(backends)

        async def have_responded() -> bool:
            self.hosts[caller].check_services()
            awaited.discard((await send()).served_by)
            return not awaited

        await eventually(have_responded, f"{backends} respond to {caller}:{port}", OUTPUT_S, poll_s=0.2)
        self.traffic.append(Traffic(f"{caller}:{port}", [send]))
        self.flowing[caller, port] = self.traffic[-1]

    async def take(self, step: Callable[[Journey], Awaitable[None]]) -> None:
        """Take a step, check all clusters and requests, and print its row of the table."""
        began_at = time.monotonic()
        earlier_requests = sum(len(traffic.requests) for traffic in self.traffic)
        try:
            await step(self)
            for hosts in self.replicas.values():
                # Any replica checks its whole cluster; the newest one is the most likely to lack something.
                if hosts:
                    await self.until_healthy(hosts[-1])
        finally:
            requests = sum(len(traffic.requests) for traffic in self.traffic) - earlier_requests
            failures = sum(len(traffic.failures()) for traffic in self.traffic)
            seconds = round(time.monotonic() - began_at)
            print(ROW.format(step.__name__.replace("_", " "), seconds, requests, failures), flush=True)
        self.check_requests()

    async def until_healthy(self, host: Host) -> None:
        doctor = command_in(CLUSTER, "raftmesh doctor")
        if self.is_upgrading:
            # The guide announces this reminder. Any other warning would remain as a row.
            without_reminders = "grep -v -e ^STATUS -e 'the upgrade is not finished'"
            await host.expect(f"{doctor} | {without_reminders}", "0 errors, …\n")
        else:
            await host.expect(doctor, "0 errors, 0 warnings\n")

    def check_requests(self) -> None:
        failed = [traffic.summary() for traffic in self.traffic if traffic.failures()]
        assert not failed, "\n".join(failed)

    async def close(self) -> None:
        try:
            await asyncio.gather(*(traffic.stop() for traffic in self.traffic))
            await self.connections.aclose()
        finally:
            await asyncio.gather(*(host.kill() for host in self.hosts.values()))


async def call_backend(caller: Host, port: int) -> Request:
    result = await request(caller, port)
    return result._replace(served_by=result.served_by and json.loads(result.served_by)["version"])


async def wait_for_streams(journey: Journey, proxies: int) -> None:
    """Wait until east's replicas have this many xDS streams. Traffic cannot show that, because it needs none."""
    count = "curl -s localhost:5680/metrics | awk '/^xds_streams_active/ {sum += $NF} END {print sum + 0}'"

    async def are_connected() -> bool:
        return sum([int(await host.shell(count)) for host in journey.replicas["east"]]) == proxies

    await eventually(are_connected, f"{proxies} proxies are connected to east", OUTPUT_S, poll_s=1)


async def wait_for_discovery(runner: Process, replicas: Sequence[Host]) -> None:
    async def knows_all() -> bool:
        return all(f"https://{host.address}:5678" in runner.log_tail() for host in replicas)

    await eventually(knows_all, "the runner has learned all replicas", OUTPUT_S)


async def start_replica(journey: Journey, cluster: str, host: Host, command: str) -> None:
    await host.start(REPLICA, command)
    await host.expect("curl -sf -o /dev/null localhost:5680/ready && echo ready", "ready\n")
    journey.replicas[cluster].append(host)


async def join_replicas(journey: Journey, page: str, *names: str) -> None:
    """Add hosts to east, and wait until exactly its running replicas are members and vote."""
    token = await journey.at("east", CLUSTER, "cluster token")
    command = command_in(page, "cp run --join").replace("TOKEN", token)
    hosts = [await journey.new_host(name) for name in names]
    await asyncio.gather(*(start_replica(journey, "east", host, command) for host in hosts))
    addresses_and_votes = "awk 'NR > 1 {print $2, $3 ~ /leader|voter|follower/}' | sort"
    voters = sorted(f"{host.address}:5683 1\n" for host in journey.replicas["east"])
    await hosts[0].expect(
        f"{command_in(CLUSTER, 'cluster members')} | {addresses_and_votes}", "".join(voters)
    )


async def start_application(journey: Journey, host: Host) -> None:
    path = f"/opt/raftmesh-{journey.version}/bin:$PATH"
    await host.start(APPLICATION, f"PATH={path}; {command_in(FEDERATION, 'demo.service')}")


async def start_proxy(host: Host, name: str, command: str, token: str = "") -> None:
    """Start a proxy from a page for one machine, with the flags for other hosts and for upgrades."""
    flags = f"--join-token {token} --keep-envoy" if token else "--keep-envoy"
    await host.start(name, f"{command} {flags}")


async def start_probe_in_east(journey: Journey, name: str, page: str) -> None:
    issue = command_in(SERVICES, "--service web").replace("web", "probe")
    token = await journey.replicas["east"][0].shell(issue)
    await start_proxy(await journey.new_host(name), "probe", command_in(page, "dp run probe"), token)


async def lose_west(journey: Journey) -> None:
    west = journey.hosts["west"]
    for caller in NEED_WEST:
        await journey.flowing.pop(caller).stop()
    await journey.flowing["east-failover", TO_ANY_ZONE].served_by(west)
    await west.die()
    await journey.hosts["global"].expect(
        command_in(CLUSTER, "raftmesh doctor"), "…\n…west…not connected…\n…\n"
    )


async def upgrade_proxy(host: Host, name: str) -> None:
    await host.restart(name, signal.SIGKILL)

    async def is_replaced() -> bool:
        return "envoy: draining process" in host.applications[name].log_tail()

    await eventually(is_replaced, f"the new Envoy of {name} on {host.name} has taken over", OUTPUT_S)


async def upgrade_proxies(hosts: Collection[Host]) -> set[int]:
    """Upgrade all proxies in the order of the guide, and return the process IDs of the old Envoys."""
    old_envoys = {pid for host in hosts for pid in host.pids("--config-path")}
    proxies = [(host, name) for host in hosts for name in host.applications.keys() - {REPLICA, APPLICATION}]
    assert len(old_envoys) == len(proxies)
    # An old ingress keeps the connections of the sidecars, until their own upgrade closes them.
    ingresses = [(host, name) for host, name in proxies if name == "ingress"]
    sidecars = [(host, name) for host, name in proxies if name != "ingress"]
    for host, name in (*ingresses, *sidecars):
        await upgrade_proxy(host, name)
    return old_envoys


async def assert_history_is_kept(journey: Journey) -> None:
    for cluster, hosts in journey.replicas.items():
        for host in hosts:
            assert journey.former_history[cluster] - events_in(await host.shell(EXPORT)) == set(), host.name


async def read_traits(journey: Journey) -> dict[tuple[str, str], Traits]:
    """Return the identities and protocols of each sidecar's Envoy, by its zone and name."""
    traits = {}
    for zone in ("east", "west"):
        host = journey.replicas[zone][0]
        for dataplane in json.loads(await host.shell("raftmesh get dataplanes -o json"))["items"]:
            name = dataplane["name"]
            dump = await host.shell(f"raftmesh inspect dataplane {name} --type config-dump")
            traits[zone, name] = traits_in(dump)
    return traits


async def one_replica(journey: Journey) -> None:
    await start_replica(journey, "east", await journey.new_host("east-1"), command_in(CLUSTER, "cp run"))


async def two_services(journey: Journey) -> None:
    await journey.at("east", SERVICES, "mesh init")
    hosts = {"backend": await journey.new_host("east"), "web": await journey.new_host("east-web")}
    await start_application(journey, hosts["backend"])
    for service, host in hosts.items():
        token = await journey.at("east", SERVICES, f"--service {service}")
        await host.start(service, command_in(SERVICES, f"dp run {service}").replace("TOKEN", token))
    await journey.call("east-web", TO_OWN_ZONE, "east")


async def three_replicas(journey: Journey) -> None:
    await join_replicas(journey, CLUSTER, "east-2", "east-3")
    # A runner asks for the replicas every two seconds, and the next step could end the only one it knows sooner.
    for host, service in (("east", "backend"), ("east-web", "web")):
        await wait_for_discovery(journey.hosts[host].applications[service], journey.replicas["east"])


async def a_replaced_host(journey: Journey) -> None:
    # The first host has created the CA, and is the only one that the proxies' join tokens name.
    await journey.replicas["east"].pop(0).die()
    await join_replicas(journey, REPLACEMENT, "east-4")
    await wait_for_streams(journey, 2)


async def a_second_cluster(journey: Journey) -> None:
    west = await journey.new_host("west")
    await start_replica(journey, "west", west, command_in(FEDERATION, "cp run"))
    await journey.at("west", FEDERATION, "mesh init")
    await start_application(journey, west)
    for service in ("backend", "web"):
        await start_proxy(west, service, command_in(FEDERATION, f"dp run {service}"))
    await journey.call("west", TO_OWN_ZONE, "west")


async def both_join_global(journey: Journey) -> None:
    await start_replica(
        journey, "global", await journey.new_host("global"), command_in(FEDERATION, "MODE=global")
    )
    for zone in ("east", "west"):
        token = await journey.at("global", FEDERATION, f"zone join-token {zone}")
        await journey.replicas[zone][0].shell(f"TOKEN={token}; {command_in(FEDERATION, 'zone join ')}")
    ingress = command_in(FEDERATION, "--proxy-type ingress")
    token = await journey.at("east", FEDERATION, "join-token --ingress")
    await start_proxy(await journey.new_host("east-ingress"), "ingress", ingress, token)
    await start_proxy(journey.hosts["west"], "ingress", ingress)


async def calls_across_zones(journey: Journey) -> None:
    # Releases differ in the commands that allow a caller, and so in the names of the permissions.
    await journey.hosts["global"].shell(block_in(FEDERATION, "probe", journey.first_tree))
    await start_probe_in_east(journey, "east-probe", FEDERATION)
    await start_proxy(journey.hosts["west"], "probe", command_in(FEDERATION, "dp run probe"))
    await journey.call("east-probe", TO_WEST, "west")
    await journey.call("west", TO_EAST, "east")


async def a_service_in_both_zones(journey: Journey) -> None:
    await journey.hosts["global"].shell(block_in(FAILOVER, "raftmesh apply"))
    spreading = yaml_in(FAILOVER, "localityAwareness")
    await journey.hosts["global"].shell(f"raftmesh apply -f - <<'EOF'\n{spreading}EOF\n")
    await start_probe_in_east(journey, "east-failover", FAILOVER)
    await journey.call("east-failover", TO_ANY_ZONE, "east", "west")


async def a_zone_lost_and_back(journey: Journey) -> None:
    await lose_west(journey)
    west = journey.hosts["west"]
    await west.boot()
    for (caller, port), backend in NEED_WEST.items():
        await journey.call(caller, port, backend)
    await journey.flowing["east-failover", TO_ANY_ZONE].served_by(west, within_s=OUTPUT_S)


async def open_connections(journey: Journey) -> None:
    """Connect to a TCP service in east, from the same zone and through its ingress."""
    issue = command_in(SERVICES, "--service web")
    server = await journey.new_host("east-echo")
    python = f"/opt/raftmesh-{journey.version}/bin/python3"
    await server.start(APPLICATION, f"{python} -c {shlex.quote(SERVER_SOURCE)} v1 0")
    token = await journey.replicas["east"][0].shell(issue.replace("web", "echo"))
    await start_proxy(server, "echo", f"raftmesh dp run echo --port {ECHO_PORT}/tcp", token)

    talker = f"raftmesh dp run talker --outbound {TO_ECHO}=echo@east:{ECHO_PORT}"
    token = await journey.replicas["east"][0].shell(issue.replace("web", "talker"))
    await start_proxy(await journey.new_host("east-talker"), "talker", talker, token)
    await start_proxy(journey.hosts["west"], "talker", talker)
    await journey.hosts["global"].expect(COUNT_ECHO_PROXIES, "3\n")
    for zone, name in (("east", "east-talker"), ("west", "west")):
        await journey.hosts["global"].shell(f"raftmesh mesh allow talker@{zone} --to echo")
        network = journey.network.path(journey.hosts[name].number)
        await journey.connections.enter_async_context(open_connection(network, ("127.0.0.1", TO_ECHO)))


async def upgraded_replicas(journey: Journey) -> None:
    journey.former_traits = await read_traits(journey)
    assert len(journey.former_traits) == SIDECARS
    for cluster, hosts in journey.replicas.items():
        journey.former_history[cluster] = events_in(await hosts[0].shell(EXPORT))
        await journey.at(cluster, UPGRADE, "raftmesh backup")
    journey.version = journey.next_version
    journey.is_upgrading = True
    for host in journey.hosts.values():
        await host.use_version(journey.version)
    for cluster, hosts in journey.replicas.items():
        for host in hosts:
            await host.restart(REPLICA, signal.SIGTERM)
            await host.shell(command_in(UPGRADE, "doctor replicas --wait"))
        status = await journey.at(cluster, UPGRADE, "cluster status")
        assert status.count(f" {journey.version} ") == len(hosts), status
    await assert_history_is_kept(journey)


async def upgraded_proxies(journey: Journey) -> None:
    outdated = command_in(UPGRADE, "outdated-proxies")
    await journey.replicas["east"][0].expect(outdated, "…\n…backend…\n…\n")
    # The former Envoys now have their configuration from the new replicas.
    assert await read_traits(journey) == journey.former_traits
    old_envoys = await upgrade_proxies(journey.hosts.values())
    for cluster in journey.replicas:
        await journey.at(cluster, UPGRADE, "finish-upgrade")
    journey.is_upgrading = False
    assert await read_traits(journey) == journey.former_traits
    await assert_history_is_kept(journey)

    # Envoy would close a connection only at the end of a drain.
    await asyncio.sleep(DRAIN_S + 5)
    await journey.connections.aclose()

    async def have_ended() -> bool:
        return all(old_envoys.isdisjoint(host.pids()) for host in journey.hosts.values())

    await eventually(have_ended, "the old Envoys have ended", OUTPUT_S, poll_s=1)
    for hosts in journey.replicas.values():
        await hosts[0].expect(outdated, f"no proxy is older than raftmesh {journey.version}…\n")
    for zone in ("east", "west"):
        await journey.hosts["global"].shell(
            f"raftmesh delete meshtrafficpermission talker-of-{zone}-to-echo --yes"
        )
    for host, name in ECHO_PROXIES.items():
        await journey.hosts[host].applications.pop(name).stop()
    await journey.hosts["global"].expect(COUNT_ECHO_PROXIES, "0\n")


async def a_backup_and_a_restore(journey: Journey) -> None:
    await journey.at("east", BACKUP, "raftmesh backup")
    lost = journey.replicas["east"]
    backup = shutil.copy(lost[0].home / "mesh.backup", journey.directory)
    await asyncio.gather(*(host.die() for host in lost))
    journey.replicas["east"] = []

    host = lost[-1]
    await host.replace_disk()
    shutil.copy(backup, host.home)
    await host.shell(command_in(BACKUP, "restore mesh.backup --data-dir /var/lib/raftmesh"))
    await start_replica(journey, "east", host, command_in(CLUSTER, "cp run"))
    await join_replicas(journey, CLUSTER, "east-5", "east-6")
    await journey.hosts["global"].expect(command_in(BACKUP, "confirm --list"), "…\nzone/east…\n…\n")
    await journey.at("global", BACKUP, "confirm zone/east")

    # A new proxy shows that the restored cluster issues tokens and certificates, and reports to Global.
    await start_probe_in_east(journey, "east-new", FEDERATION)
    await journey.call("east-new", TO_EAST, "east")
    await wait_for_streams(journey, 6)
    await journey.hosts["global"].expect(
        command_in(UPGRADE, "inspect dataplanes"), "…\n…east-new…Online…\n…\n"
    )


async def a_zone_lost_for_good(journey: Journey) -> None:
    await lose_west(journey)
    del journey.replicas["west"]
    await journey.flowing.pop(("east-new", TO_EAST)).stop()
    for name in ("east-probe", "east-new"):
        await journey.hosts[name].applications.pop("probe").stop()
    await journey.hosts["global"].shell(block_in(FAILOVER, "zone remove"))


async def new_keys(journey: Journey) -> None:
    await journey.replicas["east"][0].shell(f"{command_in(KEY_ROTATION, 'rotate-keys')} --yes")


STEPS = (
    one_replica,
    two_services,
    three_replicas,
    a_replaced_host,
    a_second_cluster,
    both_join_global,
    calls_across_zones,
    a_service_in_both_zones,
    a_zone_lost_and_back,
)
# Most of these run on the new build even if the journey has begun with the former one, so only that journey takes them.
STEPS_FROM_THE_UPGRADE_ON = (
    open_connections,
    upgraded_replicas,
    upgraded_proxies,
    a_backup_and_a_restore,
    a_zone_lost_for_good,
    new_keys,
)


async def build_wheel(tree: Path, directory: Path) -> Path:
    await run(
        str(tree / "scripts/wheel.sh"), str(directory), timeout_s=BLOCK_S, environ={"PYTHON": sys.executable}
    )
    return next(directory.glob("*.whl"))


@pytest.fixture
async def wheel(tmp_path: Path) -> Path:
    """The wheel that `make release` names, or else that of this checkout."""
    return Path(os.environ.get("WHEEL") or await build_wheel(ROOT, tmp_path / "built"))


async def take_all_steps(directory: Path, first_tree: Path, first_wheel: Path, next_wheel: Path) -> None:
    """Take the journey. If both wheels are the same, it ends before the upgrade."""
    steps = STEPS if first_wheel == next_wheel else (*STEPS, *STEPS_FROM_THE_UPGRADE_ON)
    versions = version_of(first_wheel), version_of(next_wheel)
    print(f"\nFrom {' to '.join(versions)}. The hosts' logs are in {directory}.")
    print(ROW.format("step", "seconds", "requests", "failures"))
    async with Network(0) as network:
        journey = Journey(directory, network, first_tree, *versions)
        try:
            for step in steps:
                await journey.take(step)
        finally:
            await journey.close()
    journey.check_requests()


async def test_from_one_replica_to_two_zones(tmp_path: Path, wheel: Path) -> None:
    await install_tarball(wheel, tmp_path)
    await take_all_steps(tmp_path, ROOT, wheel, wheel)


async def test_with_an_upgrade_from_the_newest_release(tmp_path: Path, wheel: Path) -> None:
    former_tree = await kit.former_tree()
    former_wheel = await build_wheel(former_tree, tmp_path / "former")
    # Between releases, the checkout still has the version of the last one.
    if version_of(wheel) == version_of(former_wheel):
        wheel = next_release(wheel, tmp_path)
    # The oldest Python of that release, so that the upgrade also changes the interpreter if the requirement has.
    project = tomllib.loads((former_tree / "pyproject.toml").read_text())["project"]
    oldest_python = project["requires-python"].removeprefix(">=")
    await install_wheel(former_wheel, tmp_path, oldest_python)
    await install_tarball(wheel, tmp_path)
    await take_all_steps(tmp_path, former_tree, former_wheel, wheel)
