"""A service that is added to a host leaves its identity alone, as real Envoys and permissions show."""

import pytest

from chaos.harness.mesh import MeshHarness, Style
from chaos.waiting import eventually

pytestmark = [pytest.mark.isolated, pytest.mark.process, pytest.mark.envoy, pytest.mark.long]


@pytest.mark.parametrize("style", [Style.README, Style.KUMA_2])
async def test_a_host_with_a_further_service_is_still_allowed_to_call(
    harness: MeshHarness, style: Style
) -> None:
    settings = {"xdsServer": {"dataplaneDeregistrationDelay": "1s"}}
    cluster = await harness.cluster(size=1, settings=settings)
    await harness.mesh(cluster, style=style)
    await cluster.put(harness.permission("allow-all", {"web": "Allow"}))
    backend = await harness.proxy(cluster, "backend-1")
    web = await harness.proxy(cluster, "web-1", calls=["backend"])
    await (await harness.traffic(web, "backend", backend)).stop()

    async def has_left() -> bool:
        return "web-1" not in await cluster.names("/meshes/default/dataplanes")

    await web.process.stop()
    await eventually(has_left, "the proxy has deregistered")
    web.document["networking"]["inbound"].insert(
        0, {"port": 19100, "servicePort": 9100, "tags": {"kuma.io/service": "agent"}}
    )
    web.token = await harness.token_for(cluster, web.document)
    await web.start()
    assert not (await harness.traffic(web, "backend", backend)).failures()
