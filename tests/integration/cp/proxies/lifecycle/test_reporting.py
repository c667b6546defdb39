"""ACKs and NACKs as everybody can see them: the insight, the API and the metrics, from a real stream."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from typing import Any

import grpc.aio
import pytest

from chaos.builders import MTLS
from chaos.fake_envoy import Connection as Client
from chaos.fake_envoy import FakeEnvoy
from chaos.memory.admission import admit_all
from chaos.memory.ads_server import ListeningAdsServer
from chaos.memory.store import MemoryStore
from chaos.waiting import eventually
from cp.pki.certificates.issuer import Issued
from cp.proxies.lifecycle.connections import Connections
from cp.proxies.lifecycle.node_identity import proxy_of
from cp.proxies.lifecycle.registration import Registrar
from cp.proxies.lifecycle.reporting import Reporter
from cp.proxies.server.xds_metrics import XdsMetrics
from cp.runtime.metrics import Metrics
from cp.runtime.provenance import wall_time
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.write.operations import PutOp
from cp.write.writer import Origin, ResourceWriter
from mesh.documents.codec import to_document
from raftstore.errors import Unavailable
from tests.support.cp.proxies.world import node
from tests.support.xds.fixtures import StaticSource, cluster, endpoints
from xds.server.stream import Observer
from xds.types import CLUSTER, ENDPOINT

DEADLINE_S = 30.0


class Rig:
    """A store, a view, and an ADS server whose streams are reported."""

    def __init__(self, interval_s: float = 3600.0) -> None:
        self.store = MemoryStore()
        self.live = LiveView(self.store)
        self.metrics = Metrics()
        self.connections = Connections()
        self.source = StaticSource()
        self.resources = ResourceWriter(self.store, self.live, Config(), self.metrics)
        self.registrar = Registrar(
            Config(),
            self.store,
            self.live,
            self.connections,
            identify=lambda node, headers: proxy_of(node),
            instance="cp",
        )
        self.issued: dict[tuple[str, str], Issued] = {}
        self.reporter = Reporter(
            self.connections,
            self.registrar.report,
            interval_s,
            wall_time,
            lambda mesh, name: self.issued.get((mesh, name)),
        )
        observers: list[Observer] = [self.connections, XdsMetrics(self.metrics, self.connections)]
        self.server = ListeningAdsServer(self.source, admit_all(register=self.registrar.register), observers)
        self.tasks = [asyncio.create_task(self.live.run())]
        self.channel: grpc.aio.Channel

    async def start(self) -> None:
        await self.until(lambda: self.live.ready)
        mesh = {"type": "Mesh", "name": "default", "skipCreatingInitialPolicies": ["*"]}
        await self.resources.write([PutOp(mesh)], Origin())
        self.channel = grpc.aio.insecure_channel(f"127.0.0.1:{await self.server.start('127.0.0.1:0')}")

    async def stop(self) -> None:
        await self.channel.close(None)
        await self.registrar.stop()
        await self.server.stop(0)
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)
        await self.store.close()

    async def until(self, condition: Callable[[], Any]) -> None:
        await eventually(condition, within_s=DEADLINE_S, poll_s=0.001)

    def connect(self, envoy: FakeEnvoy) -> Client:
        return Client(envoy, self.channel, {})

    def insight(self, name: str = "web") -> dict[str, Any]:
        found = self.live.view.get("DataplaneInsight", "default", name)
        return to_document(found) if found else {}

    def status(self, name: str = "web") -> dict[str, Any]:
        subscriptions = self.insight(name).get("subscriptions") or [{}]
        return dict(subscriptions[-1].get("status") or {})

    def commits(self) -> int:
        return self.live.index


@pytest.fixture
async def rig() -> AsyncIterator[Rig]:
    made = Rig()
    await made.start()
    yield made
    await made.stop()


def proxy(name: str = "web", refuses: str = "") -> FakeEnvoy:
    def judge(type_url: str, wanted: str, body: bytes) -> str | None:
        return "it is bad" if refuses and wanted == refuses else None

    return FakeEnvoy(f"default.{name}", node(name).metadata, judge=judge)


async def test_insight_has_xds_counters_in_kuma_format(rig: Rig) -> None:
    rig.source.put(cluster("a"), endpoints("a", 80))
    client = rig.connect(proxy())
    await rig.until(lambda: any(c.stream.status.of(ENDPOINT).acked for c in rig.connections))
    rig.reporter.flush()
    await rig.until(lambda: rig.status().get("total"))
    status = rig.status()
    assert status["cds"] == {"responsesSent": "1", "responsesAcknowledged": "1"}
    assert status["eds"] == {"responsesSent": "1", "responsesAcknowledged": "1"}
    assert int(status["total"]["responsesAcknowledged"]) >= 2
    assert "rejections" not in status
    assert status["lastUpdateTime"]
    await client.close()


async def test_a_nack_is_reported_with_resource_and_reason_until_it_is_fixed(rig: Rig) -> None:
    rig.source.put(cluster("good"), cluster("bad"))
    judged_bad = {"bad"}
    envoy = FakeEnvoy(
        "default.web", node().metadata, judge=lambda _, name, __: "it is bad" if name in judged_bad else None
    )
    client = rig.connect(envoy)
    await rig.until(lambda: rig.connections.urgent.is_set() and rig.insight())
    rig.reporter.flush()
    await rig.until(lambda: rig.status().get("rejections"))
    [told] = rig.status()["rejections"]
    assert (told["type"], told["name"]) == (CLUSTER, "bad")
    assert "it is bad" in told["message"]
    assert rig.status()["cds"]["responsesRejected"] == "1"
    assert (
        'xds_resources_rejected{dataplane="web",mesh="default",type_url="' + CLUSTER
        in (await rig.metrics.expose_in_thread()).decode()
    )
    judged_bad.clear()
    rig.source.put(cluster("bad", connect_timeout=9))
    await rig.until(rig.connections.urgent.is_set)
    rig.reporter.flush()
    await rig.until(lambda: "rejections" not in rig.status())
    assert "xds_resources_rejected{" not in (await rig.metrics.expose_in_thread()).decode()
    await client.close()


async def test_a_rejected_resource_is_not_resent_until_it_changes(rig: Rig) -> None:
    rig.source.put(cluster("bad"))
    envoy = proxy(refuses="bad")
    client = rig.connect(envoy)
    await client.until(lambda one: any("bad" in names for _, names, _ in one.received))
    for number in range(3):
        rig.source.put(cluster(f"c{number}"))
        await client.until(lambda one, name=f"c{number}": name in one.resources.get(CLUSTER, {}))  # type: ignore[misc]
    assert sum("bad" in names for _, names, _ in envoy.received) == 1
    rig.source.put(cluster("bad", connect_timeout=2))
    await client.until(lambda one: sum("bad" in names for _, names, _ in one.received) == 2)
    await client.close()


async def test_the_last_status_is_written_when_the_stream_ends(rig: Rig) -> None:
    rig.source.put(cluster("a"))
    client = rig.connect(proxy())
    await rig.until(lambda: rig.insight() and any(c.stream.status.acked for c in rig.connections))
    await client.close()
    await rig.until(lambda: (rig.insight().get("subscriptions") or [{}])[-1].get("disconnectTime"))
    assert rig.status()["cds"]["responsesAcknowledged"] == "1"


async def test_status_flush_is_one_commit_and_writes_nothing_if_unchanged(rig: Rig) -> None:
    rig.source.put(cluster("a"))
    names = [f"p{number}" for number in range(20)]
    clients = [rig.connect(proxy(name)) for name in names]
    await rig.until(lambda: all(rig.insight(name) for name in names))
    await rig.until(lambda: sum(c.stream.status.acked > 0 for c in rig.connections) == len(names))
    before = rig.commits()
    rig.reporter.flush()
    await rig.until(lambda: all(rig.status(name).get("cds") for name in names))
    assert rig.commits() == before + 1
    rig.reporter.flush()
    assert rig.commits() == before + 1
    for client in clients:
        await client.close()


async def test_nacks_received_during_a_store_outage_are_recorded_after_it(rig: Rig) -> None:
    rig.source.put(cluster("bad"))
    names = [f"p{number}" for number in range(120)]
    clients = [rig.connect(proxy(name, refuses="bad")) for name in names]
    await rig.until(lambda: all(rig.insight(name) for name in names))
    rig.store.refuse = Unavailable("an election is held")
    await rig.until(lambda: sum(c.rejected for c in rig.connections) == len(names))
    rig.reporter.flush()
    await asyncio.sleep(0.2)
    rig.store.refuse = None
    await rig.until(lambda: all(rig.status(name).get("rejections") for name in names))
    for client in clients:
        await client.close()


async def test_a_nack_is_recorded_without_waiting_for_the_flush_interval(rig: Rig) -> None:
    rig.tasks.append(asyncio.create_task(rig.reporter.run()))
    rig.source.put(cluster("bad"))
    started = time.monotonic()
    client = rig.connect(proxy(refuses="bad"))
    await rig.until(lambda: rig.status().get("rejections"))
    assert time.monotonic() - started < DEADLINE_S
    await client.close()


async def test_insight_reports_the_certificate_until_mtls_is_disabled(rig: Rig) -> None:
    async def mesh(**settings: Any) -> None:
        document = {"type": "Mesh", "name": "default", "skipCreatingInitialPolicies": ["*"], **settings}
        await rig.resources.write([PutOp(document)], Origin())

    async def told(name: str, condition: Callable[[dict[str, Any]], bool]) -> dict[str, Any]:
        """What the insight says of the certificate, once it has heard of another resource."""
        rig.source.put(cluster(name))
        async with asyncio.timeout(DEADLINE_S):
            while not condition(rig.insight().get("mTLS") or {}):
                rig.reporter.flush()
                await asyncio.sleep(0.001)
        return dict(rig.insight().get("mTLS") or {})

    await mesh(mtls=MTLS)
    client = rig.connect(proxy())
    await rig.until(lambda: rig.insight() and len(rig.connections) == 1)
    assert await told("a", lambda _: "total" in rig.status()) == {}  # none is issued yet
    rig.issued["default", "web"] = Issued("ca-1", 1_700_000_000.0, 1_700_086_400.0)
    assert await told("b", bool) == {
        "issuedBackend": "ca-1",
        "supportedBackends": ["ca-1"],
        "lastCertificateRegeneration": "2023-11-14T22:13:20Z",
        "certificateExpirationTime": "2023-11-15T22:13:20Z",
        "certificateRegenerations": 1,
    }
    rig.issued["default", "web"] = Issued("ca-1", 1_700_069_120.0, 1_700_155_520.0)
    renewed = await told("c", lambda mtls: mtls["certificateRegenerations"] > 1)
    assert renewed["certificateExpirationTime"] == "2023-11-16T17:25:20Z"
    await mesh()
    await told("d", lambda mtls: not mtls)
    await client.close()


async def test_reporter_cancellation_is_not_lost_to_a_concurrent_urgent_report(rig: Rig) -> None:
    """A task that lost its cancellation here kept a worker from stopping."""
    reporting = asyncio.create_task(rig.reporter.run())
    await asyncio.sleep(0)
    rig.connections.urgent.set()
    reporting.cancel()
    with pytest.raises(asyncio.CancelledError):
        async with asyncio.timeout(DEADLINE_S):
            await reporting
