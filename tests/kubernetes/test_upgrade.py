"""Sidecars of the newest release go on working while its chart is upgraded, and afterwards."""

from __future__ import annotations

import pytest

from chaos.harness.kit import former_tree
from tests.support.kubernetes import chart, images
from tests.support.kubernetes.cluster import Kubernetes
from tests.support.kubernetes.shop import LINGERING, README_MESH, Shop, pod, server, service

pytestmark = pytest.mark.long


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
        await chart.install(cluster, {})
        await shop.apply(service(name="green"))
        await load.until_served("green", 50)
        await shop.kubectl("delete", "pod", "blue")
        await shop.kubectl("delete", "pod", "green", "--wait=false")
        await load.until_served("green", 150)
        successor = pod("green", server("new"))
        successor["metadata"]["name"] = "new"
        await shop.apply(successor)
        await load.until_served("new", 50)
    await shop.end_lingering("green")
