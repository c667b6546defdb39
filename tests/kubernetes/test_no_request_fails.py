"""Requests between pods, with mTLS and without any retry, while the application or the control plane is disturbed.

After each disturbance of the control plane, the application is rolled out again, so that a control plane which only
seems to be back cannot pass.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from typing import NamedTuple

import pytest

from chaos.trials import merged
from tests.support.kubernetes import chart
from tests.support.kubernetes.chart import CONTROL_PLANE, REPLICAS, SYSTEM_NAMESPACE
from tests.support.kubernetes.cluster import Kubernetes
from tests.support.kubernetes.load import Load, without_failures
from tests.support.kubernetes.workloads import INJECTED, application, mesh_without_retries, roll_out

pytestmark = pytest.mark.long

MESH = "steady"


class Shop(NamedTuple):
    """`web` keeps calling the two pods of `backend`."""

    cluster: Kubernetes
    namespace: str
    load: Load

    async def roll_out(self, version: str) -> None:
        await roll_out(self.cluster, "backend", self.namespace, 2, version)
        await self.load.until_served(version)


@pytest.fixture
async def shop(zone: Kubernetes) -> AsyncIterator[Shop]:
    await zone.apply_when_ready(*mesh_without_retries(MESH))
    namespace = await zone.namespace("shop", INJECTED | {"kuma.io/mesh": MESH})
    await zone.apply(*application("web", namespace), *application("backend", namespace, 2))
    await zone.pods(namespace, "app=backend", 2)
    async with without_failures(await zone.pod(namespace, "app=web"), "http://backend:8080/") as load:
        yield Shop(zone, namespace, load)


async def test_a_rolling_update_of_the_application(shop: Shop) -> None:
    await shop.roll_out("v2")


async def test_an_upgrade_of_the_chart(shop: Shop) -> None:
    cluster = shop.cluster
    before = await cluster.pods(SYSTEM_NAMESPACE, REPLICAS, 3)
    change = {"controlPlane": {"podAnnotations": {"example.com/upgrade": shop.namespace}}}
    await chart.install(cluster, merged(chart.values_of_the_guide(cluster), change))
    after = await cluster.pods(SYSTEM_NAMESPACE, REPLICAS, 3)
    assert {each.address for each in before}.isdisjoint(each.address for each in after)
    await shop.roll_out("v2")


async def test_the_loss_of_the_leaders_pod(shop: Shop) -> None:
    status = json.loads(await chart.raftmesh(shop.cluster, "cluster", "status", "-ojson"))
    assert status["leader"].startswith(CONTROL_PLANE)
    leader = next(
        each
        for each in await shop.cluster.pods(SYSTEM_NAMESPACE, REPLICAS, 3)
        if each.name == status["leader"]
    )
    leader.kill()
    await shop.cluster.kubectl("delete", "pod", leader.name, "-n", SYSTEM_NAMESPACE, "--wait=false")
    await shop.roll_out("v2")
    await shop.cluster.pods(SYSTEM_NAMESPACE, REPLICAS, 3)


async def test_a_restart_of_the_api_server(shop: Shop) -> None:
    await shop.cluster.stop("kube-apiserver")
    await shop.load.until_served("v1", count=500)
    await shop.cluster.start()
    await shop.roll_out("v2")
