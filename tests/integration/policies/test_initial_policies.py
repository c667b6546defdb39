"""The policies of a new mesh, and those of its users, judged by requests through real Envoys."""

import asyncio

import pytest
import pytest_asyncio
from aiohttp import web

from chaos.waiting import eventually
from mesh.features import version_record
from mesh.transactions import put_of
from raftstore.types import Txn
from tests.support.policies.harness import Services

pytestmark = [
    pytest.mark.process,
    pytest.mark.envoy,
    pytest.mark.slow,
    pytest.mark.asyncio(loop_scope="module"),
]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def started(directory):
    services = Services(directory)
    try:
        await services.start({"skipCreatingInitialPolicies": []})
        yield services
    finally:
        await services.close()


def for_all(**http):
    return {"to": [{"targetRef": {"kind": "Mesh"}, "default": {"http": http}}]}


async def never(seen):
    await asyncio.Event().wait()


async def by_path(seen):
    return web.Response(status=int(seen.path[1:]))


async def executions(mesh, status):
    mesh.apps["v1"].seen.clear()
    await mesh.request(mesh.ports.v1, f"/{status}", "POST")
    return len(mesh.apps["v1"].seen)


async def test_a_mesh_wide_timeout_counts_although_its_name_sorts_after_the_initial_one(mesh):
    async def slowly(seen):
        await asyncio.sleep(1)
        return web.Response()

    async def times_out():
        return (await mesh.request(mesh.ports.v1)).status == 504

    async def succeeds():
        return (await mesh.request(mesh.ports.v1)).status == 200

    mesh.apps["v1"].answer = slowly
    async with mesh.policy("MeshTimeout", for_all(requestTimeout="200ms"), name="request-timeout"):
        await eventually(times_out, "the timeout applies")

        await mesh.store.submit(Txn((put_of(version_record(6)),)))
        await eventually(succeeds, "the timeout waits for the end of an upgrade")
        finished = await mesh.call("POST", "/cluster/finish-upgrade")
        assert finished["effectivePolicies"] == ["MeshTimeout default/request-timeout"]
        await eventually(times_out, "the timeout applies to the running proxy")


async def test_a_retry_repeats_only_after_its_listed_status(mesh):
    async def is_retried():
        return await executions(mesh, 429) == 2

    mesh.apps["v1"].answer = by_path
    async with mesh.policy("MeshRetry", for_all(retryOn=["429"], numRetries=1), name="retries"):
        await eventually(is_retried, "the retry applies")
        assert [await executions(mesh, status) for status in (502, 503, 504)] == [1, 1, 1]


async def test_most_requests_avoid_an_instance_that_hangs(mesh):
    mesh.apps["v2"].answer = never
    requests = []
    for _ in range(100):
        requests.append(asyncio.create_task(mesh.request(mesh.ports.backend)))
        await eventually(
            lambda: (
                requests[-1].done() or len(mesh.apps["v2"].seen) == sum(not each.done() for each in requests)
            ),
            "the request is served, or hangs",
        )
    for request in requests:
        request.cancel()
    # One of sixteen is expected, and round robin would send half of them.
    assert len(mesh.apps["v2"].seen) < 25
