"""The variables OTEL_* of a host, with each runner and control plane that is there (see test_runners.py)."""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import grpc.aio
import pytest
from aiohttp import web

from chaos.harness.api_client import FAILURES
from chaos.harness.clusters import Cluster
from chaos.harness.kuma import RAFTMESH
from chaos.harness.mesh import MeshHarness
from chaos.waiting import eventually
from dp.otel.exporter import METHODS
from dp.ports import free_ports
from raftmesh.demo.cluster import HOST
from tests.support.certificates import make_certificate
from tests.support.kuma_markers import needs_kuma, with_kuma
from tests.support.runners.collectors import collectors
from tests.support.runners.proxies import MEMORY_MB_MAX, OUTBOUND_PORT, runner, start_mesh

pytestmark = [pytest.mark.isolated, pytest.mark.process, pytest.mark.envoy]

KEY = "key of the host"


class Collector(grpc.GenericRpcHandler):
    """arrived: the bodies of all requests by (path, key, compression)."""

    def __init__(self) -> None:
        self.arrived: defaultdict[tuple[str, str, str], bytes] = defaultdict(bytes)

    def service(self, details: Any) -> Any:
        async def export(request: bytes, context: Any) -> bytes:
            self.arrived[details.method, dict(details.invocation_metadata).get("api-key", ""), ""] += request
            return b""

        return grpc.unary_unary_rpc_method_handler(export)

    async def post(self, request: web.BaseRequest) -> web.Response:
        body, get = await request.read(), request.headers.get
        self.arrived[request.path, get("api-key", ""), get("content-encoding", "")] += body
        return web.Response(content_type="application/x-protobuf")

    @contextlib.asynccontextmanager
    async def running(self, directory: Path) -> AsyncIterator[list[str]]:
        """Yields the variables of a host: gRPC with mutual TLS, but logs over HTTP."""
        (directory / "client").mkdir()
        made, client = make_certificate(directory), make_certificate(directory / "client", is_client=True)
        key, pem, clients = (
            Path(each).read_bytes() for each in (made.key_path, made.cert_path, client.cert_path)
        )
        server = grpc.aio.server(handlers=[self])
        port = server.add_secure_port(f"{HOST}:0", grpc.ssl_server_credentials([(key, pem)], clients, True))
        await server.start()
        http = web.ServerRunner(web.Server(self.post))
        await http.setup()
        await web.TCPSite(http, HOST, 0).start()
        variables = {
            "ENDPOINT": f"https://{HOST}:{port}",
            "HEADERS": f"Api-Key={KEY.replace(' ', '%20')}",
            "CERTIFICATE": made.cert_path,
            "CLIENT_CERTIFICATE": client.cert_path,
            "CLIENT_KEY": client.key_path,
            "LOGS_ENDPOINT": f"http://{HOST}:{http.addresses[0][1]}/own/path",
            "LOGS_PROTOCOL": "http/protobuf",
            "LOGS_COMPRESSION": "gzip",
        }
        try:
            yield [f"OTEL_EXPORTER_OTLP_{name}={value}" for name, value in variables.items()]
        finally:
            await server.stop(0)
            await http.cleanup()


async def send_everything_to_a_backend(plane: Cluster) -> None:
    """Nothing listens at its own address."""
    kind, labels = "MeshOpenTelemetryBackend", {"role": "collector"}
    named = {"mesh": "default", "name": "all"}
    spec = {"endpoint": {"address": HOST, "port": 1}, "env": {"allowSignalOverrides": True}}
    document = named | {"type": kind, "labels": labels, "spec": spec}
    await plane.put(document)

    def default(**more: str) -> dict[str, Any]:
        settings = {"backendRef": {"kind": kind, "labels": labels}, **more}
        return {"default": {"backends": [{"type": "OpenTelemetry", "openTelemetry": settings}]}}

    specs = {
        "MeshTrace": default(),
        "MeshMetric": default(refreshInterval="1s"),
        "MeshAccessLog": {"rules": [default()]},
    }
    for policy, spec in specs.items():
        await plane.put(named | {"type": policy, "spec": spec})


@pytest.mark.parametrize(
    ("cp", "dp"),
    [
        (RAFTMESH, RAFTMESH),
        pytest.param(RAFTMESH, "KUMA_DP", marks=needs_kuma("2", name="KUMA_DP")),
        pytest.param(RAFTMESH, "KUMA_DP_3", marks=needs_kuma("3", name="KUMA_DP")),
        with_kuma("2", RAFTMESH),
        with_kuma("3", RAFTMESH),
    ],
)
async def test_telemetry_goes_to_the_collector_set_in_the_host_environment(
    cp: str, dp: str, harness: MeshHarness, tmp_path: Path
) -> None:
    plane = await start_mesh(harness, cp)
    collector = Collector()
    async with (
        aiohttp.ClientSession() as http,
        collectors() as backends,
        collector.running(tmp_path) as environ,
    ):
        await send_everything_to_a_backend(plane)
        proxy = await runner(
            dp, "web", 40, plane, tmp_path, backends.port, is_3="3" in (cp, dp[-1]), calls="web",
            environ=[*environ, "OTEL_RESOURCE_ATTRIBUTES=rack=rack-seven"],
        )  # fmt: skip
        expected = [
            (("/own/path", KEY, "gzip"), b"/orders"),
            ((METHODS["traces"], KEY, ""), b"/orders"),
            ((METHODS["metrics"], KEY, ""), b"envoy_server_live"),
            ((METHODS["metrics"], KEY, ""), b"rack-seven"),
        ]
        if dp != RAFTMESH:  # with certificates in these variables, it fails to push its metrics
            del expected[2:]
        try:
            for where, text in expected:

                async def has_arrived(where: tuple[str, str, str] = where, text: bytes = text) -> bool:
                    with contextlib.suppress(*FAILURES):
                        (await http.get(f"http://{proxy.address}:{OUTBOUND_PORT}/orders")).release()
                    return text in collector.arrived.get(where, b"")

                await eventually(has_arrived, f"{text!r} arrives at {where}", 60)
            assert dp != "raftmesh" or proxy.memory_mb() <= MEMORY_MB_MAX
            for path in (proxy.process.log_path, tmp_path / "web/work/bootstrap.yaml"):
                assert KEY not in path.read_text().replace("%20", " ")
        finally:
            print(list(collector.arrived), f"{proxy.memory_mb():.1f} MB", proxy.process.log_tail())
            await proxy.process.kill()


@pytest.mark.long
@pytest.mark.parametrize(
    "environ", [[], ["OTEL_EXPORTER_OTLP_HEADERS=a=b"]], ids=["by-envoy", "by-the-runner"]
)
async def test_a_collector_that_cannot_be_reached_is_reported_before_anything_is_sent(
    environ: list[str], harness: MeshHarness, tmp_path: Path
) -> None:
    plane = await start_mesh(harness)
    kind, labels, (port,) = "MeshOpenTelemetryBackend", {"role": "collector"}, free_ports(1)
    named = {"mesh": "default", "name": "all"}
    await plane.put(
        named | {"type": kind, "labels": labels, "spec": {"endpoint": {"address": HOST, "port": port}}}
    )
    backend = {"type": "OpenTelemetry", "openTelemetry": {"backendRef": {"kind": kind, "labels": labels}}}
    await plane.put(named | {"type": "MeshTrace", "spec": {"default": {"backends": [backend]}}})
    proxy = await runner(RAFTMESH, "web", 43, plane, tmp_path, 1, is_3=False, calls="web", environ=environ)

    async def reported() -> str:
        problems = (await plane.call("GET", "/problems"))["items"]
        return " ".join(str(problem) for problem in problems if problem["code"] == "telemetry-lost")

    async def is_over() -> bool:
        return not await reported()

    try:
        await eventually(reported, "doctor reports the collector", 40)
        assert "MeshTrace" in await reported() and f"{HOST}:{port}" in await reported()
        async with await asyncio.start_server(lambda reader, writer: writer.close(), HOST, port):
            await eventually(is_over, "the problem ends when the collector listens", 40)
    finally:
        print(proxy.process.log_tail())
        await proxy.process.kill()
