"""The ADS server over real gRPC, with fake Envoys."""

import asyncio
import copy
from collections.abc import Mapping

import grpc
import grpc.aio
import pytest

from chaos.fake_envoy import FakeEnvoy
from chaos.memory.admission import admit_all
from chaos.memory.ads_server import ListeningAdsServer
from chaos.waiting import eventually
from tests.support.xds.fixtures import StaticSource, cluster, endpoints, listener
from tests.support.xds.server.ads_server import TokenAdmission, complete, has, mesh, serving
from xds.config_source import NodeInfo
from xds.limits import UNVERIFIED_REQUEST_BYTES_MAX
from xds.proto import msg, serialize
from xds.protocol.effects import Acked, Effect, Nacked, Send
from xds.server.ads_server import SERVICE, SOTW_METHOD, STOPPING
from xds.server.stream import Stream
from xds.server.stream_admission import RateLimiter
from xds.types import CLUSTER, ENDPOINT, LISTENER, ROUTE

# For streams that the server refuses at once. gRPC's client loses the status of a stream that ends while it writes
# another request (https://github.com/grpc/grpc/issues/36066).
ONE_REQUEST = (CLUSTER,)


class Journal:
    """An observer that writes down what it sees."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.effects: list[Effect] = []

    def stream_opened(self, stream: Stream) -> None:
        assert stream.node is not None
        self.lines.append(f"opened {stream.node.id}")

    def stream_effect(self, stream: Stream, effect: Effect) -> None:
        self.effects.append(effect)

    def stream_closed(self, stream: Stream) -> None:
        assert stream.node is not None
        self.lines.append(f"closed {stream.node.id}")


class BrokenAdmission:
    async def admit(self, node: NodeInfo, headers: Mapping[str, str]) -> None:
        raise RuntimeError("the store is on fire")


async def test_a_proxy_receives_clusters_listeners_and_the_resources_that_they_reference() -> None:
    async with serving(ListeningAdsServer(mesh(), admit_all())) as connect:
        envoy = FakeEnvoy("default.dp-1", {"dataplane.proxyType": "dataplane"}, "backend")
        await connect(envoy).until(complete)


async def test_config_source_receives_the_node_id_cluster_and_metadata() -> None:
    source = mesh()
    async with serving(ListeningAdsServer(source, admit_all())) as connect:
        envoy = FakeEnvoy("default.dp-1", {"dataplane.proxyType": "ingress"}, "backend")
        await connect(envoy).until(complete)
        node = source.handles[0].node
        assert (node.id, node.cluster, node.metadata) == (
            "default.dp-1",
            "backend",
            {"dataplane.proxyType": "ingress"},
        )


async def test_a_change_reaches_every_proxy() -> None:
    source = mesh()
    async with serving(ListeningAdsServer(source, admit_all())) as connect:
        connections = [connect(FakeEnvoy(f"default.dp-{i}")) for i in range(5)]
        for connection in connections:
            await connection.until(complete)
        update = endpoints("backend", 8080, 8081)
        source.put(update)
        for connection in connections:
            await connection.until(lambda e: e.resources[ENDPOINT]["backend"] == update[1].body)


async def acknowledged(server: ListeningAdsServer) -> None:
    """Wait until no response is in flight: the next stream would repeat it."""
    await eventually(lambda: all(stream.session.quiet() for stream in server.streams()))


async def test_a_reconnecting_proxy_is_sent_only_changed_resources() -> None:
    source = mesh()
    async with serving(server := ListeningAdsServer(source, admit_all())) as connect:
        envoy = FakeEnvoy("default.dp-1")
        first = connect(envoy)
        await first.until(complete)
        await acknowledged(server)
        await first.close()
        await eventually(lambda: source.handles[0].closed)
        envoy.received.clear()
        second = connect(envoy)
        await eventually(lambda: len(source.handles) == 2)
        source.put(cluster("new"), endpoints("new", 1))
        await second.until(has(CLUSTER, "backend", "new"))
        assert envoy.received[0] == (CLUSTER, ("new",), ())


async def test_a_proxy_that_reconnects_to_a_replica_without_its_configuration_keeps_it() -> None:
    source = mesh()
    async with serving(server := ListeningAdsServer(source, admit_all())) as connect:
        envoy = FakeEnvoy("default.dp-1")
        first = connect(envoy)
        await first.until(complete)
        await acknowledged(server)
        await first.close()
        source.known = False
        second = connect(envoy)
        await eventually(lambda: len(source.handles) == 2)
        assert complete(envoy)
        source.known = True
        source.drop(LISTENER, "in")
        await second.until(has(LISTENER))
        assert envoy.received[-1] == (LISTENER, (), ("in",))


async def test_a_nack_is_recorded_only_for_the_proxy_that_sent_it() -> None:
    source, journal = mesh(), Journal()
    server = ListeningAdsServer(source, admit_all(), observers=[journal])
    async with serving(server) as connect:
        picky = FakeEnvoy(
            "default.picky", judge=lambda t, name, _: "no such filter" if name == "bad" else None
        )
        easy = FakeEnvoy("default.easy")
        picky_connection, easy_connection = connect(picky), connect(easy)
        await picky_connection.until(complete)
        await easy_connection.until(complete)
        source.put(listener("bad", 9001, "routes"), listener("good", 9002, "routes"))
        await easy_connection.until(has(LISTENER, "in", "bad", "good"))
        await picky_connection.until(has(LISTENER, "in", "good"))
        await eventually(lambda: any(isinstance(effect, Nacked) for effect in journal.effects))
        by_id = {stream.node.id: stream for stream in server.streams() if stream.node is not None}
        assert by_id["default.picky"].status.of(LISTENER).rejections["bad"].message.endswith("no such filter")
        assert by_id["default.easy"].status.of(LISTENER).rejections == {}


async def test_observers_are_notified_of_stream_open_close_and_sent_responses() -> None:
    journal = Journal()
    async with serving(ListeningAdsServer(mesh(), admit_all(), observers=[journal])) as connect:
        connection = connect(FakeEnvoy("default.dp-1"))
        await connection.until(complete)
        await eventually(lambda: sum(isinstance(effect, Acked) for effect in journal.effects) == 4)
        assert sum(isinstance(effect, Send) for effect in journal.effects) == 4
        await connection.close()
        await eventually(lambda: len(journal.lines) == 2)
        assert journal.lines == ["opened default.dp-1", "closed default.dp-1"]


async def test_a_stream_with_an_invalid_token_is_rejected_before_it_gets_configuration() -> None:
    source, journal = mesh(), Journal()
    async with serving(
        ListeningAdsServer(source, admit_all(authenticator=TokenAdmission()), [journal])
    ) as connect:
        await connect(FakeEnvoy("default.dp-1"), authorization="secret").until(complete)
        refused = connect(FakeEnvoy("default.dp-2", wildcards=ONE_REQUEST), authorization="wrong")
        code, detail = await refused.ended()
        assert (code, detail) == ("UNAUTHENTICATED", "authentication failed: no token for default.dp-2")
        assert len(source.handles) == 1
        assert journal.lines == ["opened default.dp-1"]


async def test_an_authentication_exception_is_logged_and_closes_the_stream_as_internal_without_details(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with serving(ListeningAdsServer(mesh(), admit_all(authenticator=BrokenAdmission()))) as connect:
        code, detail = await connect(FakeEnvoy("default.dp-1")).ended()
        assert code == "INTERNAL"
        assert "fire" not in detail
        assert "fire" in caplog.text


async def test_shutdown_closes_streams_with_unavailable() -> None:
    server = ListeningAdsServer(mesh(), admit_all())
    async with serving(server) as connect:
        connection = connect(FakeEnvoy("default.dp-1"))
        await connection.until(complete)
        await server.stop()
        assert (await connection.ended())[0] == "UNAVAILABLE"
        assert list(server.streams()) == []


@pytest.mark.parametrize("token", ["", "secret"])
async def test_large_requests_need_a_valid_token(token: str) -> None:
    """A long one occupies the event loop for a second or more."""

    def token_id(headers: Mapping[str, str]) -> str | None:
        return "one" if headers.get("authorization") == "secret" else None

    server = ListeningAdsServer(mesh(), admit_all(authenticator=TokenAdmission(), token_id=token_id))
    async with serving(server) as connect:
        envoy = FakeEnvoy(
            "default.dp-1",
            {"dataplane.resource": "x" * UNVERIFIED_REQUEST_BYTES_MAX},
            wildcards=(CLUSTER, LISTENER) if token else ONE_REQUEST,
        )
        connection = connect(envoy, authorization=token)
        if token:
            await connection.until(complete)
        else:
            code, detail = await connection.ended()
            assert (code, "too long" in detail) == ("UNAUTHENTICATED", True)


async def test_clients_without_a_token_are_rejected_without_entering_the_admission_queue() -> None:
    """Who waits holds up those behind, and who has nothing goes first: a few such clients kept all proxies out."""
    gate = RateLimiter(rate=0.001, burst=1)
    server = ListeningAdsServer(mesh(), admit_all(authenticator=TokenAdmission(), rate_limiter=gate))
    async with serving(server) as connect:
        for number in range(3):
            unknown = connect(FakeEnvoy(f"default.unknown-{number}", wildcards=ONE_REQUEST))
            assert (await unknown.ended())[0] == "UNAUTHENTICATED"
        envoy = FakeEnvoy("default.dp-1")
        await connect(envoy, authorization="secret").until(complete)


async def test_a_reconnect_storm_admits_unconfigured_proxies_first() -> None:
    """Ten proxies come back with what they have, then two come with nothing; one is let in at a time."""
    journal = Journal()
    server = ListeningAdsServer(mesh(), admit_all(rate_limiter=RateLimiter(rate=100, burst=1)), [journal])
    async with serving(server) as connect:
        first = FakeEnvoy("default.first")
        await connect(first).until(lambda envoy: ROUTE in envoy.resources)
        for number in range(10):
            again = FakeEnvoy(f"default.again-{number}")
            again.resources, again.versions = copy.deepcopy(first.resources), copy.deepcopy(first.versions)
            again.subscribed = copy.deepcopy(first.subscribed)
            connect(again)
        await asyncio.sleep(0.02)  # they are on their way; those with nothing come last
        fresh = [connect(FakeEnvoy(f"default.fresh-{number}")) for number in range(2)]
        for connection in fresh:
            await connection.until(lambda envoy: ROUTE in envoy.resources)
        await eventually(lambda: len(journal.lines) >= 13, within_s=30)
        assert journal.lines.index("opened default.fresh-1") < 12
        assert len({*journal.lines}) == 13


async def test_shutdown_closes_streams_gradually() -> None:
    server = ListeningAdsServer(mesh(), admit_all(), drain_rate=5)
    async with serving(server) as connect:
        connections = []
        for number in range(4):
            connections.append(connect(FakeEnvoy(f"default.dp-{number}")))
            await connections[-1].until(lambda envoy: ROUTE in envoy.resources)
        stopping = asyncio.create_task(server.stop(grace=4.0))
        assert await connections[0].ended() == ("UNAVAILABLE", STOPPING)
        assert len(list(server.streams())) >= 1
        for connection in connections:
            assert (await connection.ended())[0] == "UNAVAILABLE"
        await stopping


async def test_shutdown_does_not_wait_for_a_slow_drain_rate_beyond_the_grace_period() -> None:
    server = ListeningAdsServer(mesh(), admit_all(), drain_rate=0.1)
    async with serving(server) as connect:
        connections = [connect(FakeEnvoy(f"default.dp-{number}")) for number in range(4)]
        for connection in connections:
            await connection.until(lambda envoy: ROUTE in envoy.resources)
        async with asyncio.timeout(30):  # 40 s at that rate
            await server.stop(grace=0.4)


async def test_a_request_without_a_node_ends_the_stream() -> None:
    async with serving(ListeningAdsServer(mesh(), admit_all())) as connect:
        assert (await connect(FakeEnvoy("", wildcards=ONE_REQUEST)).ended())[0] == "INVALID_ARGUMENT"


async def test_a_client_without_a_first_request_gets_deadline_exceeded() -> None:
    async with serving(ListeningAdsServer(mesh(), admit_all(), first_request_timeout=0.05)) as connect:
        silent = FakeEnvoy("default.dp-1", wildcards=())
        assert (await connect(silent).ended())[0] == "DEADLINE_EXCEEDED"


async def test_a_large_configuration_arrives_whole() -> None:
    source = StaticSource()
    source.put(*(cluster(f"c{i}") for i in range(2000)))
    source.put(*(endpoints(f"c{i}", 80) for i in range(2000)))
    async with serving(ListeningAdsServer(source, admit_all())) as connect:
        await connect(FakeEnvoy("default.dp-1")).until(lambda e: len(e.resources.get(ENDPOINT, ())) == 2000)


async def test_state_of_the_world_is_served_too() -> None:
    server = ListeningAdsServer(mesh(), admit_all())
    port = await server.start("127.0.0.1:0")
    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            call = channel.stream_stream(f"/{SERVICE}/{SOTW_METHOD}")()
            request = msg("envoy.service.discovery.v3.DiscoveryRequest")(
                type_url=CLUSTER, node={"id": "default.dp-1"}
            )
            await call.write(serialize(request))
            async with asyncio.timeout(30):
                data = await call.read()
            response = msg("envoy.service.discovery.v3.DiscoveryResponse").FromString(data)
            assert [resource.type_url for resource in response.resources] == [CLUSTER]
            call.cancel()
    finally:
        await server.stop(0)
