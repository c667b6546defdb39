"""`serviceProbe` with real Envoys: a service that does not answer gets no traffic until it answers again."""

import asyncio
import contextlib
import os
import re
import signal
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial

import pytest
import yaml

from chaos.waiting import eventually
from dp.envoy.admin import Admin
from dp.http.client import Address, Failed
from mesh.analysis.counters import diagnose_counters, parse_statistics
from raftmesh.demo.client import Api, ApiError
from raftmesh.demo.cluster import Replica
from raftmesh.demo.local import LocalMesh
from raftmesh.demo.processes import Process, python
from raftmesh.demo.proxies import Service
from raftmesh.demo.traffic import Traffic
from tests.support.cp.process.run import store_of
from tests.support.process.fixtures import add_probe, default_mesh, ready

pytestmark = [pytest.mark.slow, pytest.mark.process, pytest.mark.envoy]

INTERVAL_S = 2.0
SETTLED_S = 0.5


def with_a_long_drain(mesh: LocalMesh, service: Service) -> Service:
    """The service with a proxy that has enough time to be taken out of the traffic."""
    files = {
        "--dataplane-file": mesh.directory / f"{service.name}.yaml",
        "--ca-cert-file": mesh.ca_path,
        "--dataplane-token-file": service.token_path,
        "--work-dir": mesh.directory / f"{service.name}-proxy",
    }
    command = python("raftmesh.cli", "dp", "run", "--concurrency", "1", "--drain-time", "16s")
    for flag, path in files.items():
        command += [flag, str(path)]
    for replica in mesh.replicas:
        command += ["--cp-address", replica.cp]
    return replace(service, proxy=Process(service.proxy.name, command, service.proxy.log_path))


async def start(mesh: LocalMesh, api: Api) -> None:
    """Start a mesh whose services are all probed. Nothing is retried, so that each failure is counted."""
    mesh.services[1] = with_a_long_drain(mesh, mesh.services[1])
    for replica in mesh.replicas:
        config = yaml.safe_load(replica.config_path.read_text())
        config["dpServer"]["hds"] = {"interval": f"{INTERVAL_S}s"}
        replica.config_path.write_text(yaml.safe_dump(config))
        await replica.process.start()
    await ready(api, mesh.replicas)
    await default_mesh(api, mesh)
    await mesh.declare_services(api)
    await api.delete(mesh.replicas[0].api, "/meshes/default/meshretries/mesh-retry-all-default")
    for service in mesh.services:
        path = mesh.directory / f"{service.name}.yaml"
        document = yaml.safe_load(path.read_text())
        document["networking"]["inbound"][0]["serviceProbe"] = {"interval": "500ms", "tcp": {}}
        path.write_text(yaml.safe_dump(document))
        await mesh.start_service(service, api)


async def state(api: Api, mesh: LocalMesh, service: Service) -> tuple[str, str]:
    """The state of the inbound, and when the Dataplane was written; ("", "") if there is none."""
    path = f"/meshes/default/dataplanes/{service.name}"
    try:
        found = await api.get(mesh.running_replicas()[0].api, path)
    except ApiError:
        return "", ""
    return found["networking"]["inbound"][0].get("state", "Ready"), found["modificationTime"]


async def wait_for(api: Api, mesh: LocalMesh, service: Service, wanted: str) -> None:
    """Wait until the inbound has the state."""

    async def has_it() -> bool:
        return (await state(api, mesh, service))[0] == wanted

    await eventually(has_it, f"{service.name} is {wanted}")


def answered_by(traffic: Traffic, *versions: str) -> Callable[[], Awaitable[bool]]:
    """Whether exactly these versions have answered lately."""

    async def check() -> bool:
        return set(traffic.tally.versions_since(time.monotonic() - SETTLED_S)) == set(versions)

    return check


@pytest.mark.long
async def test_only_services_that_answer_get_traffic(mesh: LocalMesh, api: Api) -> None:
    await start(mesh, api)
    first, second, _ = mesh.services
    for service in mesh.services:
        await wait_for(api, mesh, service, "Ready")
    async with Traffic(mesh.url, workers=2) as traffic:
        await eventually(answered_by(traffic, "v1", "v2"), "both backends answer")
        await first.process.kill()
        await wait_for(api, mesh, first, "NotReady")
        await eventually(answered_by(traffic, "v2"), "only the other one is asked")
        failed = traffic.tally.failed
        await asyncio.sleep(INTERVAL_S)
        assert traffic.tally.failed == failed, list(traffic.tally.failures)

        await first.process.start()
        await wait_for(api, mesh, first, "Ready")
        await eventually(answered_by(traffic, "v1", "v2"), "both answer again")

        # Another replica takes over: the states stay, without a write.
        before = [await state(api, mesh, service) for service in mesh.services]
        await mesh.replicas[0].process.kill()
        await asyncio.sleep(4 * INTERVAL_S)
        assert [await state(api, mesh, service) for service in mesh.services] == before

        # A proxy that drains is taken out while it still answers.
        admin = Admin(Address(str(mesh.directory / f"{second.name}-proxy" / "kuma-envoy-admin.sock")))
        await admin.request("POST", "/healthcheck/fail")
        await wait_for(api, mesh, second, "NotReady")
        await eventually(answered_by(traffic, "v1"), "the other one has all traffic")
        await admin.request("POST", "/healthcheck/ok")
        await wait_for(api, mesh, second, "Ready")
        await eventually(answered_by(traffic, "v1", "v2"), "both answer after the drain")
        await second.proxy.stop()
        assert traffic.tally.failed == failed, list(traffic.tally.failures)


def without_relay(service: Service) -> Service:
    """The service with an Envoy that connects to the replicas itself. With a cache, its runner would."""
    service.proxy.command.append("--no-cache")
    return service


async def active(admin: Admin, replica: Replica) -> tuple[int, ...]:
    """Envoy's connections to a replica for health and traffic, its open streams, and its completed reports."""
    _, clusters = await admin.request("GET", "/clusters")
    host = re.escape(replica.cp.removeprefix("https://"))
    return tuple(
        map(
            int,
            re.findall(
                rf"^system_reports::{host}::(?:cx_active|rq_active|rq_success)::(\d+)$",
                clusters,
                re.MULTILINE,
            ),
        )
    )


@pytest.mark.long
@pytest.mark.parametrize("fault", ["without power", "killed", "without a quorum"])
async def test_health_and_traffic_share_a_connection_and_leave_a_failed_replica(
    cluster: LocalMesh, api: Api, fault: str
) -> None:
    service = without_relay(cluster.services[0])
    add_probe(cluster, service)
    # Written by a user: a Dataplane that its proxy registered is deleted if its replica is cut off.
    path = f"/meshes/default/dataplanes/{service.name}"
    document = yaml.safe_load((cluster.directory / f"{service.name}.yaml").read_text())
    await api.put(cluster.replicas[0].api, path, document)
    await cluster.start_service(service, api)
    await wait_for(api, cluster, service, "Ready")
    admin = Admin(Address(str(cluster.directory / f"{service.name}-proxy" / "kuma-envoy-admin.sock")))
    counts: list[tuple[int, ...]] = []

    async def both_are_at(replicas: list[Replica]) -> bool:
        counts[:] = [await active(admin, each) for each in replicas]
        # The streams of health and of tap stay open, and count as successes, too.
        return sum(each[1] for each in counts) == 2 and any(each[1] == 2 and each[2] > 2 for each in counts)

    await eventually(partial(both_are_at, cluster.replicas), "health and traffic are reported")
    assert sorted(each[:2] for each in counts) == [(0, 0), (0, 0), (1, 2)]
    failed = cluster.replicas[counts.index(max(counts))]
    others = [each for each in cluster.replicas if each is not failed]

    async def is_recorded() -> bool:
        found = await api.get(others[0].api, path)
        return bool(found["networking"]["inbound"][0].get("state") == "NotReady")

    try:
        if fault == "without a quorum":  # its worker still answers
            os.kill(store_of(failed.process.pid), signal.SIGSTOP)
        else:
            os.killpg(failed.process.pid, signal.SIGKILL if fault == "killed" else signal.SIGSTOP)
            await eventually(partial(both_are_at, others), "both have moved")
        await service.process.kill()
        await eventually(is_recorded, "another replica has recorded the failure")
    finally:
        await failed.process.kill()
    counters = parse_statistics((await admin.request("GET", "/stats"))[1])
    assert not [
        each
        for each in diagnose_counters(("", "", "", ""), counters, {})
        if "system_" in each.message and each.severity != "info"
    ]


@pytest.mark.long
async def test_reports_reach_the_last_replica_without_a_quorum(cluster: LocalMesh, api: Api) -> None:
    service = without_relay(cluster.services[0])
    await cluster.start_service(service, api)
    admin = Admin(Address(str(cluster.directory / f"{service.name}-proxy" / "kuma-envoy-admin.sock")))

    async def is_initialized() -> bool:
        with contextlib.suppress(Failed):
            return await admin.is_initialized()
        return False

    await eventually(is_initialized, "Envoy has its configuration")
    for replica in cluster.replicas[1:]:
        await replica.process.kill()

    async def is_retried() -> bool:
        return (
            "cluster.system_reports.upstream_rq_retry_success: "
            in (await admin.request("GET", "/stats?usedonly"))[1]
        )

    await eventually(is_retried, "a report has gone on to the replica that is left")
