"""Discovery for Prometheus over HTTP: long polls, versions and bad requests."""

from __future__ import annotations

import asyncio
from typing import Any

from chaos.builders import dataplane, policy
from tests.support.cp.worker import Answer, Api

METRICS = policy(
    "MeshMetric", "m", default={"backends": [{"type": "Prometheus", "prometheus": {"port": 5670}}]}
)


async def ask(api: Api, wait: str, version: str = "", **body: Any) -> Answer:
    port = api.worker.ports["monitoringAssignmentServer.port"]
    request = {"version_info": version, "node": {"id": "prometheus"}, "type_url": "any", **body}
    url = f"http://127.0.0.1:{port}/v3/discovery:monitoringassignments?fetch-timeout={wait}"
    async with api.session.post(url, json=request) as response:
        return Answer(response.status, response.headers, await response.text())


async def test_mads_long_poll_returns_304_until_the_scrape_targets_change(api: Api) -> None:
    await api.mesh()
    first = await ask(api, "0s")
    assert (first.status, first.json["resources"]) == (200, [])
    version = first.json["version_info"]
    assert (await ask(api, "0s", version)).status == 304
    assert (await ask(api, "50ms", version)).status == 304
    waiting = asyncio.create_task(ask(api, "30s", version))
    await api.put("/meshes/default/meshmetrics/m", METRICS)
    answer = await api.put("/meshes/default/dataplanes/web", dataplane("web"))
    assert answer.status == 201, answer.text
    (only,) = (await waiting).json["resources"]
    assert [target["address"] for target in only["targets"]] == ["192.168.0.1:5670"]


async def test_malformed_mads_requests_return_400_with_the_reason(api: Api) -> None:
    answer = await ask(api, "soon")
    assert (answer.status, answer.json["title"]) == (400, "Could not parse fetch-timeout")
    answer = await ask(api, "1s", unknown=1)
    assert (answer.status, answer.json["title"]) == (400, "Could not parse request body")
    assert "unknown" in answer.json["detail"]
