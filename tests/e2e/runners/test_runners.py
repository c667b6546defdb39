"""kuma-dp and `raftmesh dp run` side by side, under raftmesh and under Kuma: the table in docs/kuma/compatibility.md.

KUMA_DP, KUMA_DP_3: paths of a kuma-dp of 2.14 and of 3.0. KUMA_CP, KUMA_CP_3: of a kuma-cp.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import yaml

from chaos.harness.api_client import FAILURES
from chaos.harness.clusters import Cluster
from chaos.harness.kuma import RAFTMESH
from chaos.harness.mesh import MeshHarness
from chaos.waiting import eventually
from cp.auth.tokens import unverified_claims
from raftmesh.demo.cluster import HOST
from tests.support.dp.dns.queries import ask, query
from tests.support.kuma_markers import with_kuma
from tests.support.runners.collectors import METRICS_PORT, Collectors, collectors
from tests.support.runners.proxies import INBOUND_PORT, OUTBOUND_PORT, Runner, exit_status, runner, start_mesh

pytestmark = [pytest.mark.isolated, pytest.mark.process, pytest.mark.envoy]

STEP_S = 60.0
# The addresses of MeshServices are in 241.0.0.0/8.
VIRTUAL = 241
_ANY_KUMA_DP = pytest.mark.skipif(
    {"KUMA_DP", "KUMA_DP_3"}.isdisjoint(os.environ), reason="needs the real Kuma: set KUMA_DP or KUMA_DP_3"
)
# Control plane -> the runners that it supports.
SUPPORTED = {
    "raftmesh": ("raftmesh", "KUMA_DP", "KUMA_DP_3"),
    "2": ("raftmesh", "KUMA_DP"),
    "3": ("raftmesh", "KUMA_DP_3"),
}


@dataclass(frozen=True, slots=True)
class Trial:
    """Proxies of one runner. client: calls that of another runner. named: on a host whose traffic is redirected.
    refused: has the token of another proxy."""

    variable: str
    client: Runner
    named: Runner
    refused: Runner


@dataclass(frozen=True, slots=True)
class World:
    name: str
    plane: Cluster
    trials: list[Trial]
    backends: Collectors
    http: aiohttp.ClientSession

    async def get(self, url: str) -> tuple[int, str]:
        """Status and body; (0, "") without an answer."""
        try:
            async with self.http.get(url) as response:
                return response.status, await response.text()
        except FAILURES:
            return 0, ""

    async def call(self, trial: Trial, path: str) -> tuple[int, str]:
        return await self.get(f"http://{trial.client.address}:{OUTBOUND_PORT}{path}")

    async def ready(self, which: Runner) -> tuple[int, str]:
        return await self.get(f"http://{HOST}:{which.ready_port}/ready")


def name_of(variable: str) -> str:
    return variable.lower().replace("_", "-")


async def is_ready(world: World, trial: Trial) -> None:
    for each in (trial.client, trial.named):

        async def is_live(each: Runner = each) -> bool:
            assert each.process.running, each.process.log_tail()
            return (await world.ready(each))[0] == 200

        await eventually(is_live, f"{each.name} is ready", STEP_S)


async def has_traffic(world: World, trial: Trial) -> None:
    """Through two proxies, with mutual TLS."""

    async def is_answered() -> bool:
        return await world.call(trial, f"/from-{trial.client.name}") == (200, "from the application")

    await eventually(is_answered, f"{trial.client.name} reaches the service it calls", STEP_S)
    assert (await world.get(f"http://{trial.client.address}:{INBOUND_PORT}/"))[0] == 0, "without TLS"


async def has_names(world: World, trial: Trial) -> None:
    asked = query(f"{trial.client.name}.svc.mesh.local")

    async def is_known() -> bool:
        try:
            answer = await asyncio.wait_for(ask(trial.named.dns_port, asked, HOST), 2)
        except OSError:
            return False
        return answer[-4] == VIRTUAL  # the last answer is one address

    await eventually(is_known, f"{trial.named.name} knows the names of the mesh", STEP_S)


async def has_metrics(world: World, trial: Trial) -> None:
    async def is_published() -> bool:
        _, text = await world.get(f"http://{trial.client.address}:{METRICS_PORT}/metrics")
        # Until kuma-dp has polled its configuration, it knows neither the application nor the filter.
        if "app_orders_total" not in text:
            return False
        assert "envoy_raftmesh_" not in text, "the statistics for the control plane are left out"
        return "envoy_cluster_upstream_rq" in text

    await eventually(
        is_published, f"{trial.client.name} publishes metrics of Envoy and the application", STEP_S
    )


async def has_telemetry(world: World, trial: Trial) -> None:
    async def has_arrived() -> bool:
        path = f"/from-{trial.client.name}"
        return world.backends.logged(path) and world.backends.traced(path)

    await eventually(has_arrived, f"an access log and a span of {trial.client.name} arrive", STEP_S)


async def has_probes(world: World, trial: Trial) -> None:
    """The second inbound has no application."""

    async def is_known() -> bool:
        path = f"/meshes/default/dataplanes/{trial.client.name}"
        first, second = (await world.plane.call("GET", path))["networking"]["inbound"]
        return (first.get("state", "Ready"), second.get("state")) == ("Ready", "NotReady")

    await eventually(is_known, f"the service probe of {trial.client.name} has an effect", STEP_S)


async def refuses_tokens(world: World, trial: Trial) -> None:
    """With a message and an exit status, unless both the runner and the control plane are Kuma's."""
    if world.name != "raftmesh" and trial.variable != "raftmesh":
        assert (await world.ready(trial.refused))[0] != 200
        return
    status = await exit_status(trial.refused.process, STEP_S)
    assert status == (77 if trial.variable == "raftmesh" else 1), trial.refused.process.log_tail()
    assert "token" in trial.refused.process.log_tail()


async def drain(world: World) -> None:
    """Requests that are under way are answered, while health checks send new clients elsewhere."""
    calls = [asyncio.ensure_future(world.call(trial, "/slow")) for trial in world.trials]

    async def have_arrived() -> bool:
        return world.backends.waiting == len(calls)

    async def are_stopping() -> bool:
        return all([await world.ready(trial.client) == (503, "TERMINATING") for trial in world.trials])

    await eventually(have_arrived, "all requests arrive", STEP_S)
    for trial in world.trials:
        trial.client.end()
    await eventually(are_stopping, "no proxy is ready any more", STEP_S)
    assert not any(call.done() for call in calls)
    world.backends.release.set()
    assert await asyncio.gather(*calls) == [(200, "from the application")] * len(calls)
    for trial in world.trials:
        assert await exit_status(trial.client.process, STEP_S) == 0, trial.client.process.log_tail()


async def reports_traffic(world: World, trial: Trial) -> None:
    async def is_on_the_map() -> bool:
        await world.call(trial, "/")
        edges = (await world.plane.call("GET", "/traffic"))["edges"]
        return any(each["source"]["name"] == trial.client.name and each["p95Ms"] for each in edges)

    if world.name == "raftmesh":
        await eventually(is_on_the_map, f"the calls of {trial.client.name} are reported", STEP_S)


async def uses_a_replaced_token(world: World, trial: Trial) -> None:
    """Under raftmesh, the old one is revoked, so that Envoy opens other streams. Kuma renews none."""
    process = trial.client.process
    if world.name != "raftmesh":
        assert process.log_path.read_text().count("will not be renewed") == (trial.variable == "raftmesh")
        return
    path, name = process.log_path.with_name("token"), trial.client.name

    async def streams() -> list[dict[str, Any]]:
        found = await world.plane.call("GET", f"/meshes/default/dataplanes/{name}/_overview")
        return [each for each in found["dataplaneInsight"]["subscriptions"] if not each.get("disconnectTime")]

    old, before = unverified_claims(path.read_text()), {each["id"] for each in await streams()}
    document = yaml.safe_load(path.with_name("dataplane.yaml").read_text())
    path.write_text(await world.plane.call("POST", "/tokens/dataplane", {"dataplane": document}) + "\n")
    await world.plane.call(
        "POST", "/tokens/revocations", {"type": "dataplane", "mesh": "default", "id": old["jti"]}
    )

    async def is_back() -> bool:
        return any(each["id"] not in before for each in await streams())

    await eventually(is_back, f"{name} has a new stream", STEP_S)


ROWS: list[Callable[[World, Trial], Awaitable[None]]] = [
    is_ready, has_traffic, has_names, has_metrics, has_telemetry, has_probes, refuses_tokens, reports_traffic,
    uses_a_replaced_token,
]  # fmt: skip


@pytest.mark.parametrize("name", [pytest.param(RAFTMESH, marks=_ANY_KUMA_DP), with_kuma("2"), with_kuma("3")])
async def test_sidecar_features_work_with_each_combination_of_kuma_and_raftmesh_components(
    name: str, harness: MeshHarness, tmp_path: Path
) -> None:
    variables = [each for each in SUPPORTED[name] if each == "raftmesh" or each in os.environ]
    plane = await start_mesh(harness, name)
    started: list[Runner] = []
    async with (
        aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=30)) as http,
        collectors() as backends,
    ):
        await plane.put(*backends.policies())

        async def start(variable: str, kind: str = "", calls: str = "", token_of: str = "") -> Runner:
            is_3 = "3" in (name[-1], variable[-1])
            found = await runner(
                variable, name_of(variable) + kind, len(started) + 1, plane, tmp_path, backends.port,
                is_3=is_3, calls=calls, token_of=token_of,
            )  # fmt: skip
            started.append(found)
            return found

        try:
            trials = []
            for number, variable in enumerate(variables):
                calls = name_of(variables[number - 1])
                trials.append(
                    Trial(
                        variable,
                        await start(variable, calls=calls),
                        await start(variable, "-named"),
                        await start(variable, "-refused", calls, token_of="somebody-else"),
                    )
                )
            world = World(name, plane, trials, backends, http)
            for row in ROWS:
                await asyncio.gather(*(row(world, trial) for trial in trials))
            await drain(world)
        finally:
            for each in started:
                await each.process.kill()
