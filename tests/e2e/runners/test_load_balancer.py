"""Proxies that reach their control plane through HAProxy, which terminates TLS and speaks HTTP/2."""

import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest

from chaos.commands import missing
from chaos.harness.api_client import FAILURES
from chaos.harness.clusters import PROXY_PORT, Cluster
from chaos.harness.mesh import MeshHarness
from chaos.waiting import eventually
from dp.ports import free_ports
from raftmesh.demo.cluster import HOST
from raftmesh.demo.processes import Process
from tests.support.certificates import make_certificate
from tests.support.runners.collectors import collectors
from tests.support.runners.proxies import OUTBOUND_PORT, runner, start_mesh

pytestmark = [
    pytest.mark.isolated,
    pytest.mark.process,
    pytest.mark.envoy,
    pytest.mark.long,
    pytest.mark.skipif(bool(missing(["haproxy"])), reason="needs haproxy"),
]
HAPROXY = """
defaults
  mode http
  timeout connect 2s
  timeout client 1h
  timeout server 1h
  http-reuse always
frontend proxies
  bind {address} ssl crt {certificate} alpn h2,http/1.1
  use_backend h2 if {{ req.hdr(content-type) -m beg application/grpc }}
  default_backend {others}
backend h2
  server replica {replica} ssl verify required ca-file {ca} alpn h2
backend http1
  server replica {replica} ssl verify required ca-file {ca} alpn http/1.1
"""


@contextlib.asynccontextmanager
async def balancer(plane: Cluster, directory: Path, others: str) -> AsyncIterator[tuple[str, str]]:
    """Yield its URL and its CA file. `others` is the backend of the requests that are not gRPC."""
    made = make_certificate(directory)
    both = directory / "both.pem"
    both.write_text(Path(made.cert_path).read_text() + Path(made.key_path).read_text())
    address = f"{HOST}:{free_ports(1)[0]}"
    replica = f"{plane.replicas[0].address}:{PROXY_PORT}"
    config = HAPROXY.format(
        address=address, certificate=both, others=others, replica=replica, ca=plane.ca_path
    )
    (directory / "haproxy.cfg").write_text(config)
    process = Process("haproxy", ["haproxy", "-f", str(directory / "haproxy.cfg")], directory / "haproxy.log")
    await process.start()
    try:
        yield f"https://{address}", made.cert_path
    finally:
        await process.kill()


async def test_a_proxy_is_configured_through_an_http2_load_balancer(
    harness: MeshHarness, tmp_path: Path
) -> None:
    plane = await start_mesh(harness)
    async with (
        aiohttp.ClientSession() as http,
        collectors() as backends,
        balancer(plane, tmp_path, "http1") as via,
    ):
        proxy = await runner(
            "raftmesh", "web", 41, plane, tmp_path, backends.port, is_3=False, calls="web", via=via
        )

        async def is_served() -> bool:
            with contextlib.suppress(*FAILURES):
                async with http.get(f"http://{proxy.address}:{OUTBOUND_PORT}/orders") as response:
                    return response.status == 200
            return False

        try:
            await eventually(is_served, "a request passes the proxy with mTLS", 60)
        finally:
            print(proxy.process.log_tail())
            await proxy.process.kill()


async def test_a_runner_names_a_load_balancer_that_sends_everything_over_http2(
    harness: MeshHarness, tmp_path: Path
) -> None:
    plane = await start_mesh(harness)
    async with balancer(plane, tmp_path, "h2") as via:
        proxy = await runner("raftmesh", "web", 42, plane, tmp_path, 1, is_3=False, calls="web", via=via)
        try:
            await eventually(
                lambda: "let the load balancer pass TCP" in proxy.process.log_tail(), within_s=30
            )
        finally:
            print(proxy.process.log_tail())
            await proxy.process.kill()
