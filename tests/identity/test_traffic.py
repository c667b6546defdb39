"""Real Envoys through migrations and rotations: no request fails, none is plain, and strangers are refused."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import ssl
import tempfile
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from cp.pki.certificates.issuer import backend_of_issuer
from cp.pki.certificates.x509 import Authority, Pair
from tests.identity.documents import MTLS, as_flags, intermediate, permission, root, trust
from tests.identity.harness import SHORT_CONNECTIONS, apply, carry_out, command, presented, without_failures
from tests.policies.conftest import show_logs
from tests.policies.harness import HOST, Proxy, Services
from tests.policies.test_mtls_modes import WithKumaDp

pytestmark = [pytest.mark.process, pytest.mark.envoy]

OLD_ID = "spiffe://default/web"
NEW_ID = "spiffe://default.default.mesh.local/service/web"
WEST_ID = "spiffe://default.west.mesh.local/service/web"
OTHER_ID = "spiffe://other/web"


class Migrating(Services):
    """The usual mesh. Its permission allows all four IDs, so only certificates keep strangers out."""

    generates = True
    drain_time_s = 5.0

    async def prepare(self) -> None:
        await apply(self, permission(OLD_ID, NEW_ID, WEST_ID, OTHER_ID), SHORT_CONNECTIONS)

    def authority(self, issuer: str = "default") -> Pair:
        backend = backend_of_issuer(self.worker.live.view, issuer, lambda _: b"")
        assert backend is not None
        return backend.pair

    async def accepts(self, authority: Pair, uri: str) -> bool:
        """Whether a backend serves a client with such a certificate."""
        leaf, file = (
            Authority(authority).issue(time.time(), 600, uris=[uri]).pair,
            self.directory / "client.pem",
        )
        file.write_bytes(leaf.certificate + leaf.key)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.load_cert_chain(file)
        try:
            async with self.session.get(f"https://{HOST}:{self.inbounds['v1']}", ssl=context) as response:
                return response.status == 200
        except (aiohttp.ClientError, ssl.SSLError):
            return False

    async def run(self, *arguments: str) -> None:
        """A command, during which no plain request gets through."""
        running = asyncio.create_task(carry_out(self.api, *arguments))
        while not running.done():
            assert (await self.request(self.inbounds["v1"])).status == 0
            await asyncio.wait([running], timeout=0.1)
        await running
        await self.settled()


class MigratingKumaDp(Migrating, WithKumaDp):
    """The same with the runner of Kuma."""


_KUMA = pytest.mark.skipif("KUMA_DP" not in os.environ, reason="KUMA_DP is not set")


@pytest.fixture(params=[Migrating, pytest.param(MigratingKumaDp, marks=_KUMA)])
async def mesh(request: Any, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Migrating]:
    monkeypatch.setattr("cp.proxies.lifecycle.reporting.URGENT_INTERVAL_S", 0.1)
    with tempfile.TemporaryDirectory(prefix="identity-") as name:
        services = request.param(Path(name))
        try:
            await services.start(MTLS)
            async with without_failures(services, services.ports.v1, lines=services.ports.lines):
                yield services
        finally:
            show_logs(services)
            await services.close()


async def test_to_an_identity_and_back(mesh: Migrating) -> None:
    of_mesh, web = mesh.authority(), mesh.proxies["web"]
    await mesh.run("migrate-identity", "--until=issue")
    first = mesh.authority("default/identity-1")
    assert NEW_ID in (await presented(web)).values()
    assert await mesh.accepts(of_mesh, OLD_ID) and await mesh.accepts(first, NEW_ID)
    assert not await mesh.accepts(of_mesh, NEW_ID), "an authority only speaks for its own trust domain"
    await mesh.run("migrate-identity")
    assert not await mesh.accepts(of_mesh, OLD_ID)

    west = root("west")
    assert not await mesh.accepts(west, WEST_ID), "another zone"
    assert not await mesh.accepts(root("other"), OTHER_ID), "another mesh"
    await apply(mesh, trust("default.west.mesh.local", west.certificate))

    await mesh.run("rotate-ca", *as_flags(provided := intermediate(), mesh.directory))
    assert await mesh.accepts(provided, NEW_ID) and not await mesh.accepts(first, NEW_ID)
    assert await mesh.accepts(west, WEST_ID) and not await mesh.accepts(west, NEW_ID)

    await mesh.run("migrate-identity", "--back")
    assert await mesh.accepts(of_mesh, OLD_ID) and not await mesh.accepts(provided, NEW_ID)


@contextlib.contextmanager
def stopped(proxy: Proxy) -> Iterator[None]:
    """The processes of a proxy do not run during the block."""
    assert proxy.process is not None
    children = Path(f"/proc/{proxy.process.pid}/task").glob("*/children")
    pids = [proxy.process.pid, *(int(pid) for each in children for pid in each.read_text().split())]
    try:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


async def test_rotations_of_the_mesh_s_authority(mesh: Migrating, capsys: pytest.CaptureFixture[str]) -> None:
    builtin, web = mesh.authority(), mesh.proxies["web"]
    assert not await mesh.accepts(root("other"), OTHER_ID), "another mesh"
    assert not await mesh.accepts(root("default"), OLD_ID), "a mesh of the same name elsewhere"
    serials, drained = await presented(web), await web.stat("listener_manager.listener_modified")

    provided = root("default")  # the subject of the builtin one
    with stopped(mesh.proxies["backend-v2"]):
        assert (
            await command(mesh.api, "rotate-ca", "--yes", "--timeout=1s", *as_flags(provided, mesh.directory))
            == 1
        )
    output = capsys.readouterr()
    assert "backend-v2" in output.err and "step 2" not in output.out
    await mesh.run("rotate-ca", "--until=trust")
    assert await presented(web) == serials
    assert await mesh.accepts(builtin, OLD_ID) and await mesh.accepts(provided, OLD_ID)
    await mesh.run("rotate-ca")
    assert not await mesh.accepts(builtin, OLD_ID)

    await mesh.run("rotate-ca", "--type=builtin", "--until=issue")
    abandoned = mesh.authority()
    await mesh.run("rotate-ca", "--abort")
    assert mesh.authority() == provided and not await mesh.accepts(abandoned, OLD_ID)
    assert await web.stat("listener_manager.listener_modified") == drained, "no connection is drained"
    assert await command(mesh.api, "status") == 0
