"""`raftmesh dp run` without any flag for a cache: real Envoys restart while their control plane is away."""

import shutil
import stat

import jwt
import pytest

from chaos.harness.mesh import MeshHarness
from chaos.waiting import eventually

pytestmark = [pytest.mark.isolated, pytest.mark.process, pytest.mark.envoy, pytest.mark.long]


async def test_proxies_restart_during_an_outage_also_without_a_usable_state_directory(
    harness: MeshHarness,
) -> None:
    cluster = await harness.cluster(size=1)
    await harness.mesh(cluster)
    backend = await harness.proxy(cluster, "backend-1", start=False)
    backend.environ["XDG_STATE_HOME"] = "/dev/null"
    await backend.start()
    web = await harness.proxy(cluster, "web-1", calls=["backend"])
    await (await harness.traffic(web, "backend", backend)).stop()
    for proxy in (web, backend):
        await proxy.process.stop()
    await cluster.replicas[0].kill()

    cache = web.directory / "state/raftmesh/dp/default.web-1.cache"
    assert {stat.S_IMODE(path.stat().st_mode) for path in (cache.parent, cache)} == {0o700}
    assert {stat.S_IMODE(path.stat().st_mode) for path in cache.iterdir()} == {0o600}
    assert b"PRIVATE KEY" not in (cache / "configuration").read_bytes()
    (work_dir,) = web.directory.glob("raftmesh-dp-*")
    shutil.rmtree(work_dir)  # as a reboot does
    for proxy in (backend, web):
        await proxy.start()
    assert not (await harness.traffic(web, "backend", backend)).failures()


async def test_a_rejected_proxy_loses_its_cache(harness: MeshHarness) -> None:
    cluster = await harness.cluster(size=1)
    await harness.mesh(cluster)
    backend = await harness.proxy(cluster, "backend-1")
    await backend.process.stop()
    cached = backend.directory / "state/raftmesh/dp/default.backend-1.cache/configuration"
    assert cached.exists()
    token_id = jwt.decode(backend.token, options={"verify_signature": False})["jti"]
    await cluster.raftmesh("revoke", "dataplane-token", f"--id={token_id}")
    await backend.start(wait=False)

    async def has_ended() -> bool:
        return not backend.process.running

    await eventually(has_ended, "the runner ends")
    assert not cached.exists()
