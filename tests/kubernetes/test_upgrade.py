"""Sidecars of the newest release go on working while its chart is upgraded, and afterwards.

The mesh keeps its identities, protocols and history, and so does a deployment with two zones.
"""

import asyncio
import sys
from pathlib import Path

import pytest

from chaos.commands import cli_module
from chaos.harness.kit import former_tree
from chaos.trials import merged
from tests.support.echo_client import open_connection
from tests.support.exported_history import EXPORT, events_in
from tests.support.howto.pages import Step
from tests.support.kubernetes import chart, images
from tests.support.kubernetes.cluster import Kubernetes
from tests.support.kubernetes.guides import ADDRESSES, Machines
from tests.support.kubernetes.load import without_failures
from tests.support.kubernetes.pods import Pod
from tests.support.kubernetes.shop import (
    ECHO_PORT,
    LINGERING,
    README_MESH,
    SERVER_SOURCE,
    Shop,
    pod,
    server,
    service,
)
from tests.support.paths import ROOT
from tests.support.proxy_traits import Traits, traits_in

pytestmark = pytest.mark.long

POD_ADDRESS_PREFIX = "10.244."
DRAIN_S = 30
TO_BACKEND = 10002
INGRESS_PODS = ("deployment/raftmesh-ingress", f"--namespace={chart.SYSTEM_NAMESPACE}")
# The processes of the two hosts. Each has a file with its process ID, and a log.
GLOBAL = "RAFTMESH_MODE=global RAFTMESH_RAFT_DATA_DIR=global raftmesh cp run"
WEST = "RAFTMESH_RAFT_DATA_DIR=west raftmesh cp run"
INGRESS = "raftmesh dp run --proxy-type ingress --keep-envoy"
REVIEWS = (
    f"raftmesh dp run reviews --mesh {README_MESH} --port 8080 --port {ECHO_PORT}/tcp --keep-envoy"
    f" --outbound {TO_BACKEND}=backend@east:8080"
)


async def _traits(shop: Shop, pod_name: str) -> Traits:
    dataplane = f"{pod_name}.{shop.namespace}"
    arguments = ("inspect", "dataplane", dataplane, "--type=config-dump", f"--mesh={shop.mesh}")
    traits = traits_in(await chart.raftmesh(shop.cluster, *arguments))
    # The listeners for the addresses of other pods come and go with those pods.
    lasting = {listener for listener in traits.protocols if not listener[0].startswith(POD_ADDRESS_PREFIX)}
    return traits._replace(protocols=frozenset(lasting))


async def _assert_has_traits(shop: Shop, pod_name: str, former: Traits) -> None:
    traits = await _traits(shop, pod_name)
    assert traits.identities == former.identities
    # A pod may have further listeners, such as the placeholder from the time before a Service selected it.
    assert former.protocols - traits.protocols == set()


async def test_former_sidecars_survive_the_upgrade_a_switch_and_their_deletion(cluster: Kubernetes) -> None:
    tree = await former_tree()
    await images.build_former(cluster, tree, "former")
    await chart.install(
        cluster, {"global": {"image": {"tag": "former"}}}, source=str(tree / "deploy/raftmesh")
    )
    shop = await Shop.create(cluster, README_MESH)
    green = server("green", lifecycle=LINGERING)
    await shop.start(
        service(name="blue"),
        pod("blue", server("blue")),
        pod("green", green, terminationGracePeriodSeconds=330),
    )
    await shop.ready("blue")
    await shop.ready("green")
    assert "raftmesh:former" in await shop.kubectl(
        "get", "pod", "client", "-ojsonpath={.spec.initContainers[1].image}"
    )

    async with shop.traffic() as load:
        former_client, former_server = await _traits(shop, "client"), await _traits(shop, "blue")
        assert ("inbound", ECHO_PORT, "tcp") in former_server.protocols
        await chart.install(cluster, {})
        await shop.apply(service(name="green"))
        await load.until_served("green", 50)
        await _assert_has_traits(shop, "green", former_server)
        await shop.kubectl("delete", "pod", "blue")
        await shop.kubectl("delete", "pod", "green", "--wait=false")
        await load.until_served("green", 150)
        successor = pod("green", server("new"))
        successor["metadata"]["name"] = "new"
        await shop.apply(successor)
        await load.until_served("new", 50)
        await _assert_has_traits(shop, "new", former_server)
        await _assert_has_traits(shop, "client", former_client)
    await shop.end_lingering("green")


class Deployment:
    """The zone `east` in the cluster, and Global and the zone `west` on hosts."""

    def __init__(self, cluster: Kubernetes, machines: Machines, directory: Path) -> None:
        self.cluster = cluster
        self.machines = machines
        self.directory = directory

    def install_on_hosts(self, tree: Path) -> None:
        program = self.directory / "bin/raftmesh"
        program.write_text(f'#!/bin/sh\nPYTHONPATH={tree} exec {sys.executable} -m {cli_module(tree)} "$@"\n')
        program.chmod(0o755)

    async def at(self, place: str, script: str, shown: str | None = None) -> str:
        """Run a script on a host, or in a replica's pod for `east`. With `shown`, repeat it until it prints that."""
        if place == "east":
            place = "workstation"
            script = f"kubectl exec -n {chart.SYSTEM_NAMESPACE} {chart.CONTROL_PLANE}-0 -- {script}"
        # The traffic must go on meanwhile.
        return await asyncio.to_thread(self.machines[place].follow, Step(script, shown))

    async def start(self, host: str, name: str, command: str) -> None:
        await self.at(host, f"{command} >> {name}.log 2>&1 & echo $! > {name}.pid")

    async def restart(self, host: str, name: str, command: str, signal_name: str) -> None:
        await self.at(
            host, f"kill -{signal_name} $(cat {name}.pid); tail -f /dev/null --pid $(cat {name}.pid)"
        )
        await self.start(host, name, command)

    async def history(self) -> set[tuple[str, tuple[str | int, ...]]]:
        exports = {
            place: await self.at(place, f"{EXPORT} 2> history.log") for place in ("east", "west", "global")
        }
        return {(place, event) for place, exported in exports.items() for event in events_in(exported)}


async def _connect_zones(deployment: Deployment, callers: dict[str, str]) -> None:
    """Join the zones, and allow the given caller of each to call all services."""
    await deployment.start("global", "global", GLOBAL)
    await deployment.start("west", "west", WEST)
    await deployment.at("global", "raftmesh doctor --wait 2m --quiet")
    await deployment.at("west", f"raftmesh mesh init --mesh {README_MESH} --allow-all --wait 2m")
    for zone, caller in callers.items():
        await deployment.at("global", f"raftmesh zone join-token {zone} > {zone}.join")
        await deployment.at(zone, f"raftmesh zone join $(cat {zone}.join)")
        await deployment.at(
            "global",
            f"raftmesh get meshtrusts -m {README_MESH} -o yaml | grep -c -m 1 {README_MESH}.{zone}",
            "1",
        )
        await deployment.at("global", f"raftmesh mesh allow {caller}@{zone} -m {README_MESH}")


async def test_two_zones_are_upgraded_without_a_failed_request_or_a_closed_connection(
    cluster: Kubernetes, tmp_path: Path
) -> None:
    tree = await former_tree()
    await images.build_former(cluster, tree, "former")
    ingress = {"ingress": {"enabled": True, "service": {"type": "NodePort"}}}
    values = merged(chart.values_of_the_guide(cluster), ingress)
    former = merged(values, {"global": {"image": {"tag": "former"}}})
    await chart.install(cluster, former, source=str(tree / "deploy/raftmesh"))
    shop = await Shop.create(cluster, README_MESH)
    await shop.start(service(), pod("blue", server("blue")))
    await shop.ready("blue")
    client = await shop.ready("client")
    (tmp_path / "server.py").write_text(SERVER_SOURCE)

    with Machines(cluster, tmp_path) as machines:
        deployment = Deployment(cluster, machines, tmp_path)
        deployment.install_on_hosts(tree)
        await _connect_zones(
            deployment, {"east": f"serviceaccount/default.{shop.namespace}", "west": "reviews"}
        )
        await deployment.start("west", "application", "python3 server.py west 0")
        await deployment.start("west", "ingress", INGRESS)
        await deployment.start("west", "reviews", REVIEWS)
        west = Pod("west", ADDRESSES["west"], {"shell": machines["west"].pid})
        name = "reviews.svc.west.mesh.local"

        async with (
            shop.traffic() as load,
            without_failures(client, f"http://{name}:8080/", method="POST"),
            without_failures(west, f"http://127.0.0.1:{TO_BACKEND}/", method="POST") as load_from_west,
            open_connection(client.network, (await client.resolve(name), ECHO_PORT)),
        ):
            former_history = await deployment.history()
            await cluster.kubectl("rollout", "pause", *INGRESS_PODS)
            await chart.install(cluster, values)
            deployment.install_on_hosts(ROOT)
            for host, command in (("west", WEST), ("global", GLOBAL)):
                await deployment.restart(host, host, command, "TERM")
                await deployment.at(host, "raftmesh doctor replicas --wait 2m --quiet")
            await cluster.kubectl("rollout", "resume", *INGRESS_PODS)
            await cluster.kubectl("rollout", "status", *INGRESS_PODS)
            for proxy, command in (("ingress", INGRESS), ("reviews", REVIEWS)):
                await deployment.restart("west", proxy, command, "KILL")
                await deployment.at("west", f"grep -c 'envoy: draining process' {proxy}.log", "1")
            await shop.apply(pod("green", server("green")))
            await load.until_served("green")
            await load_from_west.until_served("green")
            await shop.kubectl("delete", "pod", "blue")
            for place in ("east", "west", "global"):
                await deployment.at(place, "raftmesh cluster finish-upgrade")
            # Envoy would close a connection only at the end of a drain.
            await asyncio.sleep(DRAIN_S + 5)
        assert former_history - await deployment.history() == set()
