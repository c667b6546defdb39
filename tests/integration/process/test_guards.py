"""Guards and canaries with real replicas, Envoys and traffic."""

import asyncio
import contextlib
import json
import re
from collections import deque
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import yaml
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from chaos.builders import policy
from chaos.harness.api_client import FAILURES
from chaos.waiting import eventually
from dp.ports import free_ports
from raftmesh.demo.client import Api
from raftmesh.demo.cluster import HOST, Cluster
from raftmesh.demo.processes import python
from raftmesh.demo.proxies import make_proxy
from raftmesh_base.json_types import Json
from tests.support.process.fixtures import init_mesh, ready

pytestmark = [pytest.mark.process, pytest.mark.envoy, pytest.mark.slow]

STEP_S = 90.0
INSTANCES = {"v1": "backend", "v2": "backend", "db": "db", "web": "web"}
FAILED = "failed"


@dataclass
class World:
    """`web` keeps calling `backend` and `db`.

    Attributes:
        anybody: The entry of a permission that matches all services.
        failing: The applications that respond with status 500.
    """

    cluster: Cluster
    api: Api
    anybody: Json = field(default_factory=dict)
    failing: set[str] = field(default_factory=set)
    responses: dict[str, deque[str]] = field(default_factory=dict)

    async def serve(self, name: str, _: web.BaseRequest) -> web.Response:
        await asyncio.sleep(0.01)
        return web.Response(status=500 if name in self.failing else 200, text=name)

    async def keep_calling(self, service: str, port: int) -> None:
        last = self.responses[service] = deque(maxlen=40)
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True)) as http:
            while True:
                try:
                    async with http.get(f"http://{HOST}:{port}") as response:
                        last.append(await response.text() if response.status == 200 else FAILED)
                except FAILURES:
                    last.append(FAILED)
                await asyncio.sleep(0.02)

    async def responders_become(self, *wanted: str, service: str = "backend") -> None:
        """Wait until the last 40 calls have exactly these outcomes, and the control plane has counted nothing else."""
        last = self.responses[service]
        last.clear()

        async def holds() -> bool:
            return len(last) == last.maxlen and set(last) == set(wanted)

        async def is_counted() -> bool:
            running = next(each for each in self.cluster.replicas if each.process.running)
            traffic = await self.api.get(running.api, "/traffic?window=4s")
            edges = [each for each in traffic["edges"] if each["destination"]["name"].startswith(service)]
            rate, errors = (sum(each[name] for each in edges) for name in ("rate", "errorRate"))
            if traffic["silent"] or rate <= 2:
                return False
            if wanted == (FAILED,):
                return bool(errors > 0.99 * rate)
            # Outlier detection keeps the share of one failing instance low.
            return bool(errors) == (FAILED in wanted)

        await eventually(holds, f"responses of {wanted}", STEP_S)
        await eventually(is_counted, f"counts of {wanted}", STEP_S)

    async def kill_leader(self) -> None:
        leader = await self.api.leader([each.api for each in self.cluster.replicas])
        await next(each for each in self.cluster.replicas if each.name == leader).process.kill()

    async def cli(self, *arguments: str, given: list[Json] | None = None, status: int = 0) -> str:
        addresses = [word for each in self.cluster.replicas for word in ("--cp-address", each.api)]
        pipe = asyncio.subprocess.PIPE
        command = python("raftmesh.cli", *arguments, *addresses)
        process = await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe)
        out, _ = await process.communicate(yaml.safe_dump_all(given or []).encode())
        print(out.decode())
        assert process.returncode == status
        return out.decode()

    async def guarded(self, document: Json, *flags: str, status: int = 0, duration: str = "5s") -> Json:
        arguments = ("apply", "-f", "-", "--guard", duration, "--yes", "-o", "json", *flags)
        return dict(json.loads(await self.cli(*arguments, given=[document], status=status))["guard"])

    async def canary(self, *, status: int) -> str:
        return await self.cli(
            "canary", "backend", "--to", "version=v2", "--steps", "50,100", "--interval", "4s", status=status
        )


@contextlib.asynccontextmanager
async def running(directory: Path, replicas: int) -> AsyncIterator[World]:
    """Start the README's mesh."""
    free = iter(free_ports(6 * replicas + 3))
    cluster = Cluster(directory, ["n1", "n2", "n3"][:replicas], free, {"traffic": {"reportInterval": "1s"}})
    inbound, ports = next(free), {"backend": next(free), "db": next(free)}

    def outbound(service: str) -> Json:
        ref = {"backendRef": {"kind": "MeshService", "name": service, "port": inbound}}
        return {"port": ports[service]} | ref

    async with contextlib.AsyncExitStack() as stack:
        world = World(cluster, await stack.enter_async_context(Api()))
        for replica in cluster.replicas:
            stack.push_async_callback(replica.process.kill)
            await replica.process.start()
        await ready(world.api, cluster.replicas)
        prefix = await init_mesh(world.api, cluster.replicas[0])
        world.anybody = {"spiffeID": {"type": "Prefix", "value": prefix}}
        for number, (name, service) in enumerate(INSTANCES.items(), 1):
            served = await stack.enter_async_context(RawTestServer(partial(world.serve, name)))
            tags = {"kuma.io/service": service, "kuma.io/protocol": "http", "version": name}
            own = {"port": inbound, "serviceAddress": HOST, "servicePort": served.port, "tags": tags}
            networking = {"address": f"127.0.1.{number}", "inbound": [own]}
            networking |= {"outbound": [outbound(each) for each in ports]} if name == "web" else {}
            document = {"type": "Dataplane", "mesh": "default", "name": name, "labels": {"app": service}}
            proxy = make_proxy(directory, cluster, document | {"networking": networking}, 0)
            stack.push_async_callback(proxy.process.kill)
            await proxy.start(await proxy.bound_token(world.api, cluster.replicas[0].api))
        for service, port in ports.items():
            stack.callback(asyncio.create_task(world.keep_calling(service, port)).cancel)
        await asyncio.sleep(0)
        await world.responders_become("db", service="db")
        await world.responders_become("v1", "v2")
        yield world


def timeout(name: str, value: str) -> Json:
    to = [
        {
            "targetRef": {"kind": "MeshService", "name": "backend"},
            "default": {"http": {"requestTimeout": value}},
        }
    ]
    return policy("MeshTimeout", name, targetRef={"kind": "Dataplane", "labels": {"app": "web"}}, to=to)


def at_backend(kind: str, default: Json) -> Json:
    return policy(
        kind,
        "new",
        targetRef={"kind": "Dataplane", "labels": {"app": "backend"}},
        rules=[{"default": default}],
    )


@pytest.mark.long
async def test_a_bad_change_is_undone_without_its_client_and_its_leader_and_a_bad_canary_goes_back(
    tmp_path: Path,
) -> None:
    async with running(tmp_path, 3) as world:
        guard = await world.guarded(timeout("t", "1ms"), "--no-wait", duration="1m")
        await world.kill_leader()
        assert "calls from web to backend" in await world.cli("guard", "wait", guard["id"], status=3)
        await world.responders_become("v1", "v2")
        history = await world.cli("history", "--count", "2")
        assert f"undo of {guard['index']}: guard {guard['id']}: calls from web to backend" in history

        world.failing.add("v2")
        assert "undone: calls" in await world.canary(status=3)
        await world.responders_become("v1")
        await world.cli("undo", "--actor", "mesh-system:guard", "--yes", status=1)  # only rescues are left


@pytest.mark.long
async def test_a_script_that_loses_all_permissions_is_refused_or_rescued(tmp_path: Path) -> None:
    folder = tmp_path / "mesh"
    folder.mkdir()
    async with running(tmp_path, 1) as world:
        allowed = policy("MeshTrafficPermission", "synced", rules=[{"default": {"allow": [world.anybody]}}])
        (folder / "permissions.yaml").write_text(yaml.safe_dump(allowed))
        (folder / "timeout.yaml").write_text(yaml.safe_dump(timeout("t", "9s")))
        await world.cli("sync", str(folder))
        synced = (await world.cli("get", "meshtrafficpermission", "synced", "-o", "etag")).strip()
        await world.cli("delete", "meshtrafficpermission", "allow-all")
        (folder / "permissions.yaml").unlink()
        for command in (
            ("sync", str(folder)),
            ("delete", "meshtrafficpermission", "synced"),
            ("undo", synced),
        ):
            await world.cli(*command, status=6)
            await world.responders_become("v1", "v2")
            await world.cli(*command, "--yes", "--guard", "20s", "--undo-security", status=3)
            await world.responders_become("v1", "v2")
        assert 'create MeshTrafficPermission "allow-all"' in await world.cli("undo")


@pytest.mark.long
async def test_a_good_change_is_kept_without_its_leader_and_beside_an_unrelated_outage(
    tmp_path: Path,
) -> None:
    async with running(tmp_path, 3) as world:
        guard = await world.guarded(timeout("t", "9s"), "--no-wait", duration="10s")
        world.failing.add("db")
        await world.kill_leader()
        await world.cli("guard", "wait", guard["id"])


@pytest.mark.long
async def test_canaries(tmp_path: Path) -> None:
    async with running(tmp_path, 1) as world:
        world.failing.add("v2")
        await world.responders_become("v1", FAILED)
        assert "left 0% of the traffic" in await world.canary(status=3)
        await world.responders_become("v1")
        world.failing.clear()
        assert "left 100% of the traffic" in await world.canary(status=0)
        await world.responders_become("v2")
        assert "kept" in await world.cli("canary", "backend", "--status")


@pytest.mark.long
async def test_harm_of_each_kind_is_undone(tmp_path: Path) -> None:
    removal = {"listener": {"operation": "Remove", "match": {"origin": "outbound"}}}
    async with running(tmp_path, 1) as world:
        changes = {
            "latency": at_backend(
                "MeshFaultInjection", {"http": [{"delay": {"value": "200ms", "percentage": 100}}]}
            ),
            "errors": at_backend("MeshTrafficPermission", {"deny": [world.anybody]}),
            "vanished": policy("MeshProxyPatch", "new", default={"appendModifications": [removal]}),
        }
        for verdict, change in changes.items():
            guard = await world.guarded(change, "--undo-security", status=3, duration="15s")
            assert guard["evidence"][0]["verdict"] == verdict
            await world.responders_become("v1", "v2")


@pytest.mark.long
async def test_a_stranger_undoes_nothing_and_a_denial_is_not_undone_unasked(tmp_path: Path) -> None:
    async def scan(networking: Json) -> None:
        async with aiohttp.ClientSession() as session:
            while True:
                with contextlib.suppress(aiohttp.ClientError):
                    await session.get(f"http://{networking['address']}:{networking['inbound'][0]['port']}/")
                await asyncio.sleep(0.1)  # the pace of the requests

    async with running(tmp_path, 1) as world:
        proxies = json.loads(await world.cli("get", "dataplanes", "-o", "json"))["items"]
        backend = next(proxy for proxy in proxies if proxy["labels"]["app"] == "backend")
        guard = await world.guarded(at_backend("MeshTimeout", {"idleTimeout": "99s"}), "--no-wait")
        scanner = asyncio.create_task(scan(backend["networking"]))
        try:
            assert "kept" in await world.cli("guard", "wait", guard["id"])
        finally:
            scanner.cancel()
        guard = await world.guarded(
            at_backend("MeshTrafficPermission", {"deny": [world.anybody]}), "--no-undo-security", status=5
        )
        assert f"raftmesh undo {guard['index']}" in guard["message"]
        assert "only reports" in guard["message"] and "--undo-security" not in guard["message"]
        await world.responders_become(FAILED)


@pytest.mark.long
async def test_only_the_change_that_is_to_blame_is_undone(tmp_path: Path) -> None:
    async with running(tmp_path, 1) as world:
        older = await world.guarded(timeout("z", "9s"), "--no-wait", duration="12s")
        await world.guarded(timeout("a", "1ms"), status=3)
        await world.cli("guard", "wait", older["id"])

        guard = await world.guarded(timeout("z", "8s"), "--no-wait", duration="1m")
        await world.cli("apply", "-f", "-", given=[timeout("z", "1ms")])
        assert "superseded" in await world.cli("guard", "wait", guard["id"], status=4)
        await world.responders_become(FAILED)
        await world.guarded(timeout("z", "2ms"), status=4)  # the calls failed before it, too
        await world.guarded(timeout("z", "7s"))


@pytest.mark.long
async def test_no_calls_are_no_success_and_a_revoked_user_undoes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, 1) as world:
        unused = timeout("t", "9s")
        unused["spec"]["to"][0]["targetRef"]["name"] = "web"
        unused["spec"]["targetRef"] = {"kind": "Dataplane", "name": "db"}
        assert (await world.guarded(unused, status=4))["state"] == "inconclusive"

        token = await world.cli(
            "generate", "user-token", "--name", "ann", "--role", "mesh-owner", "--valid-for", "1h"
        )
        with monkeypatch.context() as patch:
            patch.setenv("RAFTMESH_CP_TOKEN", token.strip())
            guard = await world.guarded(timeout("t", "9s"), "--no-wait", duration="1m")
        await world.cli("revoke", "user-token", "--name", "ann")
        world.failing |= {"v1", "v2"}
        assert "the token is revoked" in await world.cli("guard", "wait", guard["id"], status=5)


async def backend_has(world: World, *severities: str) -> list[Json]:
    """Wait until the problems of `backend` have these severities, and return them."""
    problems: list[Json] = []

    async def holds() -> bool:
        problems[:] = (await world.api.get(world.cluster.replicas[0].api, "/problems?service=backend"))[
            "items"
        ]
        return tuple(problem["severity"] for problem in problems) == severities

    await eventually(holds, f"problems of the severities {severities}", STEP_S)
    return problems


@pytest.mark.long
async def test_a_silenced_problem_fails_neither_doctor_nor_the_metrics(tmp_path: Path) -> None:
    async with running(tmp_path, 1) as world:
        world.failing.update(("v1", "v2"))
        await world.responders_become(FAILED)
        (problem,) = await backend_has(world, "error")
        assert problem["id"] in await world.cli("doctor", "service", "backend", status=1)
        await world.cli("silence", "add", problem["id"], "--reason", "a bad disk")
        assert "1 silenced" in await world.cli("doctor", "service", "backend")
        world.failing.add("db")
        port = yaml.safe_load(world.cluster.replicas[0].config_path.read_text())["diagnostics"]["serverPort"]

        async def only_db_alerts() -> bool:
            async with aiohttp.request("GET", f"http://{HOST}:{port}/metrics") as response:
                series = re.findall(
                    r'mesh_problems{.*service="(\w+)",severity="(\w+)"', await response.text()
                )
            return set(series) == {("backend", "silenced"), ("db", "error")}

        await eventually(only_db_alerts, "only db raises an alert", STEP_S)
        _, row = (await world.cli("silence", "list")).splitlines()
        await world.cli("silence", "expire", row.split()[0])
        await backend_has(world, "error")


@pytest.mark.long
async def test_problems_and_guards_honour_a_profile(tmp_path: Path) -> None:
    async def declare(**spec: Any) -> None:
        await world.cli(
            "apply",
            "-f",
            "-",
            given=[{"type": "MeshServiceProfile", "mesh": "default", "name": "backend", "spec": spec}],
        )

    faults = [
        {"delay": {"value": "1200ms", "percentage": 12}},
        {"abort": {"httpStatus": 500, "percentage": 15}},
    ]
    async with running(tmp_path, 1) as world:
        await declare(errorPercentage=30, latencyP95="2s")
        await world.guarded(at_backend("MeshFaultInjection", {"http": faults}), duration="20s")
        await backend_has(world)
        await world.cli("delete", "meshfaultinjection", "new")
        world.failing.update(("v1", "v2"))
        await backend_has(world, "error")
        await declare(expectedStatuses=[500])
        await backend_has(world)
