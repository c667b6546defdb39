"""gRPC and HTTP behind one TLS port, with real clients of both."""

import asyncio
import contextlib
import socket
import ssl
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
import grpc
import grpc.aio
import pytest
import yaml
from aiohttp import web

from chaos.fake_envoy import Connection, FakeEnvoy
from chaos.memory.admission import AdmitAll, admit_all
from chaos.waiting import REACTION_S, eventually
from cp.net.listener import PREFACE, DpServer, ProtocolDetector
from cp.proxies.server.bootstrap import Bootstrap
from dp.ports import free_port
from mesh.proxies.capabilities import DELTA
from mesh.view import View
from tests.support.certificates import Certificate, make_certificate
from tests.support.cp.proxies.server.bootstrap import bootstrap_settings
from tests.support.virtualtime import MEETINGS, run
from tests.support.xds.fixtures import StaticSource, cluster, endpoints, listener, route
from tests.support.xds.real_envoy import running, upstream
from xds.protocol.effects import Send
from xds.server.ads_server import AdsServer
from xds.server.stream import Observer
from xds.types import ENDPOINT


@pytest.fixture(scope="module")
def certificate(tmp_path_factory: pytest.TempPathFactory) -> Certificate:
    return make_certificate(tmp_path_factory.mktemp("dp-server"))


@dataclass
class Rig:
    server: DpServer
    port: int
    ads: AdsServer
    certificate: Certificate

    @property
    def pem(self) -> bytes:
        return Path(self.certificate.cert_path).read_bytes()

    def channel(self) -> grpc.aio.Channel:
        credentials = grpc.ssl_channel_credentials(self.pem)
        options = [("grpc.use_local_subchannel_pool", 1)]
        return grpc.aio.secure_channel(f"localhost:{self.port}", credentials, options)

    def client_context(self, alpn: Sequence[str] = ()) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.certificate.cert_path)
        if alpn:
            context.set_alpn_protocols(list(alpn))
        return context


@asynccontextmanager
async def serving(
    certificate: Certificate,
    source: StaticSource,
    observers: Sequence[Observer] = (),
    first_bytes_timeout: float = 5.0,
    port: int = 0,
    **limits: Any,
) -> AsyncIterator[Rig]:
    ads = AdsServer(source, admit_all(), observers=observers)
    listening = socket.create_server(("127.0.0.1", port))
    bound: int = listening.getsockname()[1]
    changes = {"dpServer.authn.dpProxy.type": "none", "dpServer.hds.enabled": False}
    settings = bootstrap_settings(Path(certificate.cert_path).read_bytes(), changes, port=bound)
    app = web.Application()
    app.add_routes(Bootstrap(settings, View.empty, AdmitAll()).routes())
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate.cert_path, certificate.key_path)
    server = DpServer(ads, app, tls, first_bytes_timeout, **limits)
    await server.start(listening)
    try:
        yield Rig(server, bound, ads, certificate)
    finally:
        await server.stop(0)


def mesh(count: int = 1) -> StaticSource:
    source = StaticSource()
    source.put(*(cluster(f"c{i}") for i in range(count)), *(endpoints(f"c{i}", 80) for i in range(count)))
    return source


async def test_grpc_and_http_share_the_port(certificate: Certificate) -> None:
    async with AsyncExitStack() as stack:
        rig = await stack.enter_async_context(serving(certificate, mesh()))
        channel = await stack.enter_async_context(rig.channel())
        connection = Connection(FakeEnvoy("default.dp-1"), channel, {})
        await connection.until(lambda envoy: "c0" in envoy.resources.get(ENDPOINT, {}))
        session = await stack.enter_async_context(aiohttp.ClientSession())
        async with session.post(
            f"https://localhost:{rig.port}/bootstrap", json={}, ssl=rig.client_context()
        ) as response:
            assert (response.status, await response.text()) == (422, "name: cannot be empty")
        await connection.close()


async def test_xds_server_records_the_source_ip_of_a_stream(
    certificate: Certificate,
) -> None:
    source = mesh()
    async with serving(certificate, source) as rig, rig.channel() as channel:
        connection = Connection(FakeEnvoy("default.dp-1"), channel, {})
        await connection.until(lambda envoy: "c0" in envoy.resources.get(ENDPOINT, {}))
        assert [handle.node.address for handle in source.handles] == ["127.0.0.1"]
        await connection.close()


async def test_several_http_requests_use_one_connection(certificate: Certificate) -> None:
    async with serving(certificate, mesh()) as rig:
        connector = aiohttp.TCPConnector(ssl=rig.client_context(), limit=1)
        async with aiohttp.ClientSession(connector=connector) as session:
            for _ in range(3):
                async with session.get(f"https://localhost:{rig.port}/nothing") as response:
                    assert response.status == 404


@pytest.mark.parametrize(
    ("offered", "chosen"),
    [(["h2", "http/1.1"], "http/1.1"), (["h2"], "h2"), (["grpc-exp", "h2"], "h2"), ([], None)],
)
async def test_alpn_prefers_http1_if_the_client_offers_both_http1_and_h2(
    certificate: Certificate, offered: list[str], chosen: str | None
) -> None:
    async with serving(certificate, mesh()) as rig:
        _, writer = await asyncio.open_connection(
            "127.0.0.1", rig.port, ssl=rig.client_context(offered), server_hostname="localhost"
        )
        assert writer.get_extra_info("ssl_object").selected_alpn_protocol() == chosen
        writer.close()


async def test_an_http2_preface_sent_byte_by_byte_gets_a_settings_frame(certificate: Certificate) -> None:
    async with serving(certificate, mesh()) as rig:
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", rig.port, ssl=rig.client_context(["h2"]), server_hostname="localhost"
        )
        for byte in PREFACE + bytes.fromhex("000000040000000000"):  # then an empty SETTINGS frame
            writer.write(bytes((byte,)))
            await writer.drain()
        async with asyncio.timeout(60):
            header = await reader.readexactly(9)
        assert header[3] == 4, "gRPC answers with its SETTINGS"
        writer.close()


async def test_a_connection_that_says_nothing_is_closed(certificate: Certificate) -> None:
    async with serving(certificate, mesh(), first_bytes_timeout=0.05) as rig:
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", rig.port, ssl=rig.client_context(), server_hostname="localhost"
        )
        async with asyncio.timeout(60):
            assert await reader.read() == b""
        writer.close()


async def test_a_request_that_stops_half_way_is_closed(
    certificate: Certificate, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cp.proxies.server.bootstrap.BODY_TIMEOUT_S", 0.05)
    async with serving(certificate, mesh(), head_timeout=1.5) as rig, asyncio.timeout(60):
        for sent, answer in (
            (b"POST /bootstrap HTTP/1.1\r\nHost: a", b""),
            (b"POST /bootstrap HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n{", b"HTTP/1.1 408 "),
        ):
            reader, writer = await asyncio.open_connection(
                "127.0.0.1", rig.port, ssl=rig.client_context(), server_hostname="localhost"
            )
            writer.write(sent)
            assert (await reader.read(13)) == answer
            writer.close()
            await writer.wait_closed()


async def test_connections_count_toward_the_limit_before_their_tls_handshake(
    certificate: Certificate,
) -> None:
    async with (
        serving(certificate, mesh(), per_address=2) as rig,
        asyncio.timeout(8),
    ):  # a handshake may take 10 s
        silent = [await asyncio.open_connection("127.0.0.1", rig.port) for _ in range(4)]
        ends = [asyncio.create_task(reader.read()) for reader, _ in silent]
        while sum(end.done() for end in ends) < 2:
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.1)
        assert [end.done() for end in ends] == [False, False, True, True]
        for _, writer in silent:
            writer.close()
        await asyncio.wait(ends)


async def test_connection_limit_of_one_address_does_not_affect_others(certificate: Certificate) -> None:
    async with serving(certificate, mesh(), per_address=2) as rig, asyncio.timeout(60):

        async def connect(local: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
            return await asyncio.open_connection(
                "127.0.0.1",
                rig.port,
                ssl=rig.client_context(),
                server_hostname="localhost",
                local_addr=(local, 0),
            )

        async def is_served(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
            with contextlib.suppress(OSError):
                writer.write(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
                return (await reader.read(9)) == b"HTTP/1.1 "
            return False

        held = [await connect("127.0.0.1") for _ in range(2)]
        assert not await is_served(*await connect("127.0.0.1"))
        assert await is_served(*await connect("127.0.0.2"))
        assert [await is_served(*each) for each in held] == [True, True]
        held[0][1].close()
        await held[0][1].wait_closed()
        while not await is_served(*await connect("127.0.0.1")):
            await asyncio.sleep(0.01)  # the server hears of the end a little later


class Decrypted(asyncio.Transport):
    """A TLS connection as a protocol sees it: also when it is being closed, what was decrypted arrives."""

    def __init__(self, protocol: asyncio.Protocol) -> None:
        super().__init__({"peername": ("10.0.0.1", 40_000)})
        self.protocol: asyncio.BaseProtocol = protocol
        self.closes = 0

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self.protocol = protocol

    def is_closing(self) -> bool:
        return bool(self.closes)

    def write(self, data: object) -> None:
        return

    def close(self) -> None:
        self.closes += 1
        if self.closes == 1:
            asyncio.get_running_loop().call_soon(lambda: self.protocol.connection_lost(None))

    def deliver(self, data: bytes) -> None:
        assert isinstance(self.protocol, asyncio.Protocol)
        self.protocol.data_received(data)


@pytest.mark.parametrize("offset", MEETINGS)
@pytest.mark.parametrize("data", [PREFACE[:3], PREFACE, b""])
def test_protocol_detection_racing_with_its_timeout_leaks_no_connection(data: bytes, offset: float) -> None:
    async def work() -> None:
        server = DpServer(
            AdsServer(mesh(), admit_all()), web.Application(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        )
        front = ProtocolDetector(server)
        transport = Decrypted(front)
        front.connection_made(transport)
        happen = partial(transport.deliver, data) if data else transport.close
        asyncio.get_running_loop().call_later(server.first_bytes_timeout + offset, happen)
        await asyncio.sleep(60)
        assert transport.closes and not server._connections and not server._per_address._open
        assert len(asyncio.all_tasks()) == 1
        if offset > 0:
            assert transport.protocol is front, "a closed connection was handed on"

    run(work())


async def test_a_plaintext_request_to_the_tls_port_gets_no_http_response(certificate: Certificate) -> None:
    async with serving(certificate, mesh()) as rig:
        reader, writer = await asyncio.open_connection("127.0.0.1", rig.port)
        writer.write(b"GET / HTTP/1.1\r\n\r\n")
        async with asyncio.timeout(60):
            assert b"HTTP/1.1" not in await reader.read()
        writer.close()


async def test_a_large_configuration_arrives_whole(certificate: Certificate) -> None:
    async with serving(certificate, mesh(5000)) as rig, rig.channel() as channel:
        connection = Connection(FakeEnvoy("default.dp-1"), channel, {})
        await connection.until(lambda envoy: len(envoy.resources.get(ENDPOINT, ())) == 5000, 20)
        await connection.close()


async def test_stopping_ends_streams_and_frees_the_port(certificate: Certificate) -> None:
    async with serving(certificate, mesh()) as rig, rig.channel() as channel:
        connection = Connection(FakeEnvoy("default.dp-1"), channel, {})
        await connection.until(lambda envoy: "c0" in envoy.resources.get(ENDPOINT, {}))
        (stream,) = rig.ads.streams()
        while (
            stream.status.acked < stream.status.sent
        ):  # a write that meets the end hides the status from grpc's client
            await asyncio.sleep(0.005)
        await rig.server.stop(5)
        assert (await connection.ended())[0] == "UNAVAILABLE"
        socket.create_server(("127.0.0.1", rig.port)).close()


class Journal:
    """Counts streams and keeps what was sent."""

    def __init__(self) -> None:
        self.opened = 0
        self.sent: list[Send] = []

    def stream_opened(self, stream: object) -> None:
        self.opened += 1

    def stream_effect(self, stream: object, effect: object) -> None:
        if isinstance(effect, Send):
            self.sent.append(effect)

    def stream_closed(self, stream: object) -> None:
        return


@pytest.mark.slow
@pytest.mark.envoy
@pytest.mark.process
async def test_envoy_fails_over_to_another_control_plane_and_receives_only_changed_resources(
    certificate: Certificate, tmp_path: Path
) -> None:
    async with AsyncExitStack() as stack:
        backend, other = [await stack.enter_async_context(upstream(tag)) for tag in "AB"]
        port, source, journals = free_port(), StaticSource(), (Journal(), Journal())
        source.put(cluster("b"), endpoints("b", backend), listener("in", port, "r"), route("r", "b"))
        rigs = [
            await stack.enter_async_context(serving(certificate, source, [journal])) for journal in journals
        ]
        config = await bootstrap(rigs[0], tmp_path, [f"https://localhost:{rig.port}" for rig in rigs])
        envoy = await stack.enter_async_context(running(tmp_path, config))

        async def answers(text: str) -> None:
            async def check() -> bool:
                return (await envoy.get(port))[1] == text

            await eventually(check, f"the listener answers {text}", within_s=REACTION_S)

        await answers("A")
        first = 0 if journals[0].opened else 1
        await rigs[first].server.stop(0)

        async def moved() -> bool:
            return journals[1 - first].opened > 0

        await eventually(moved, "Envoy turns to the other control plane", within_s=REACTION_S)
        source.put(endpoints("b", other))
        await answers("B")
        assert [sent.names for sent in journals[1 - first].sent] == [("b",)]


async def bootstrap(rig: Rig, workdir: Path, addresses: Sequence[str]) -> dict[str, object]:
    """What this dp-server tells a proxy, with an admin port instead of the socket."""
    dataplane = {
        "type": "Dataplane",
        "mesh": "default",
        "name": "dp-1",
        "networking": {
            "address": "127.0.0.1",
            "admin": {"port": free_port()},
            "inbound": [{"port": 8080, "tags": {"kuma.io/service": "web"}}],
        },
    }
    request = {
        "host": "localhost",
        "workdir": str(workdir),
        "features": [DELTA],
        "cpAddresses": list(addresses),
        "dataplaneResource": yaml.safe_dump(dataplane),
    }
    async with (
        aiohttp.ClientSession() as session,
        session.post(
            f"https://localhost:{rig.port}/bootstrap", json=request, ssl=rig.client_context()
        ) as response,
    ):
        text = await response.text()
        assert response.status == 200, text
        found: dict[str, object] = yaml.safe_load(text)
        return found


SCENARIOS = (
    test_grpc_and_http_share_the_port,
    test_several_http_requests_use_one_connection,
    test_an_http2_preface_sent_byte_by_byte_gets_a_settings_frame,
    test_a_large_configuration_arrives_whole,
)


async def play(certificate: Certificate) -> None:
    for scenario in SCENARIOS:
        await scenario(certificate)


@pytest.mark.slow
@pytest.mark.process
def test_grpc_and_http_share_the_tls_port_under_uvloop_too(certificate: Certificate) -> None:
    """TLS transports are the loop's own, and in production it is uvloop.

    In a process of its own: gRPC binds itself to the first kind of loop that it meets.
    """
    code = "import sys, runpy, uvloop; t = runpy.run_path(sys.argv.pop(1)); " + (
        "uvloop.run(t['play'](t['Certificate'](*sys.argv[1:])))"
    )
    done = subprocess.run(
        [sys.executable, "-c", code, __file__, *certificate], capture_output=True, text=True, timeout=60
    )
    assert done.returncode == 0, done.stderr
