"""The history of users' changes outlasts the writes of proxies, restarts, a replacement, a recovery and a restore."""

import asyncio
import contextlib
import itertools
import json
import shutil
from functools import partial
from urllib.parse import urlsplit

import pytest
import yaml

from bench.peers.fleet import Fleet
from chaos.waiting import eventually
from cp.runtime.reconciliation.reconciler import QUIET_S
from dp.ports import free_ports
from raftmesh.demo.client import Api
from raftmesh.demo.cluster import HOST, Replica
from raftmesh.demo.local import LocalMesh
from tests.support.peers import documents
from tests.support.process.cluster_api import path, timeout_policy
from tests.support.process.fixtures import (
    _without_tokens,
    api,
    cluster,
    mesh,
    pytest_runtest_makereport,
    ready,
)
from tests.support.process.operations import Machines, at, data_dir, machines, role_is, succeed
from xds.types import ENDPOINT

__all__ = ["_without_tokens", "api", "cluster", "machines", "mesh", "pytest_runtest_makereport"]
pytestmark = [pytest.mark.long, pytest.mark.process]

PROXIES, PROXIES_PER_ROUND = 900, 300
PROXY_WRITES = 100_000
AUTHOR, REASON = "ana", "the payment service hangs"
# A status that is written again within QUIET_S is delayed more each time. A proxy takes part in every third round.
ROUND_S = 0.6 * QUIET_S


@pytest.fixture(autouse=True)
def _busy_proxies(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulated proxies need no token, and their statuses are written as often as the setting allows."""
    monkeypatch.setenv("RAFTMESH_DP_SERVER_AUTHN_DP_PROXY_TYPE", "none")
    monkeypatch.setenv("RAFTMESH_XDS_SERVER_DATAPLANE_STATUS_FLUSH_INTERVAL", "100ms")


@pytest.fixture
def replica_settings(mesh: LocalMesh) -> None:
    """A new replica joins over TLS, and three busy ones share the cores of one machine."""
    for replica, port in zip(mesh.replicas, free_ports(3), strict=True):
        settings = yaml.safe_load(replica.config_path.read_text())
        settings["apiServer"]["https"] = {"interface": HOST, "port": port}
        settings["raft"]["electionTimeout"] = "1500ms"
        replica.config_path.write_text(yaml.safe_dump(settings))


async def users_make_changes(api: Api, replica: Replica, machines: Machines) -> int:
    """Let Ana create a timeout, and the administrator a mesh for the proxies. Return the index of Ana's change."""
    user = ("--name", AUTHOR, "--group", "mesh-system:admin", "--valid-for", "1h")
    token = (await succeed("generate", "user-token", *user, *at(replica))).strip()
    folder = machines.directory("ana")
    (folder / "timeout.json").write_text(json.dumps(timeout_policy("first")))
    change = ("apply", "-f", str(folder / "timeout.json"), "--reason", REASON)
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("RAFTMESH_CP_TOKEN", token)
        await succeed(*change, *at(replica))
    await api.put(replica.api, path("second"), timeout_policy("second"))
    proxies = [documents.dataplane(number, PROXIES) for number in range(PROXIES)]
    await api.post(replica.api, "/transactions", [*documents.plain_settings(), *proxies])
    return (await api.get(replica.api, "/history?name=first"))["items"][0]["index"]


async def proxies_write(api: Api, replicas: list[Replica]) -> None:
    """Let proxies at all replicas acknowledge responses, until their statuses have been written PROXY_WRITES times."""
    written = counted_until = 0
    with contextlib.ExitStack() as stack:
        fleets = [stack.enter_context(contextlib.closing(Fleet(urlsplit(each.cp).port))) for each in replicas]
        fleet_of = dict(zip(range(PROXIES), itertools.cycle(fleets)))
        for number, fleet in fleet_of.items():
            await fleet.connect(number)
        await eventually(
            lambda: all(fleet.have(ENDPOINT, 1) for fleet in fleets), "all proxies have endpoints"
        )
        name = f"kri_msvc_{documents.MESH}_default__s0_{documents.PORT}"
        rounds = itertools.cycle(itertools.batched(fleet_of.items(), PROXIES_PER_ROUND, strict=True))
        while written < PROXY_WRITES:
            for number, fleet in next(rounds):
                # Delta xDS answers each subscription, and the status counts the responses.
                fleet.subscribe(number, ENDPOINT, [name])
            await asyncio.sleep(ROUND_S)
            page = await eventually(partial(statuses_since, api, replicas[0], counted_until), poll_s=0.1)
            written += page["total"]
            counted_until = page["items"][0]["index"]


async def statuses_since(api: Api, replica: Replica, index: int):
    """Return a page of the writes of statuses after an index, once they make up a round."""
    page = await api.get(replica.api, f"/history?type=DataplaneInsight&size=1&since={index}")
    return page if page["total"] >= PROXIES_PER_ROUND else None


async def expect_first_change(index: int, *replicas: Replica) -> None:
    for replica in replicas:
        events = await succeed("history", "meshtimeout", "first", "-o", "json", *at(replica))
        assert [(event["index"], event["actor"], event["reason"]) for event in json.loads(events)] == [
            (index, AUTHOR, REASON)
        ], replica.name
        commits = await succeed("history", "--since", "30d", "--mesh", "default", *at(replica))
        assert commits.count(f"by {AUTHOR}: {REASON}\n") == 1, replica.name


async def restore_elsewhere(api: Api, backup: str, machines: Machines) -> list[Replica]:
    tls = str(machines.directory("tls"))
    await succeed("cert", "ca", "--dir", tls)
    addresses = {f"new-{number}": f"{HOST}:{port}" for number, port in enumerate(free_ports(3), 1)}
    replicas = []
    for name, address in addresses.items():
        await succeed("cert", "node", name, "--dir", tls)
        peers = [f"{peer}={other}" for peer, other in addresses.items() if peer != name]
        data = str(machines.directory(name) / "data")
        raft = {"nodeId": name, "dataDir": data, "tlsDir": tls, "listen": address, "peers": peers}
        replicas.append(machines.make(name, raft | {"electionTimeout": "1500ms"}))
        await succeed("restore", backup, "--config", str(replicas[-1].config_path))
    for replica in replicas:
        await replica.process.start()
    await ready(api, replicas)
    return replicas


@pytest.mark.usefixtures("replica_settings")
async def test_the_first_change_is_named_after_each_accident_and_can_be_undone(
    cluster: LocalMesh, api: Api, machines: Machines
) -> None:
    first, second, third = cluster.replicas
    index = await users_make_changes(api, first, machines)
    await expect_first_change(index, first)

    await proxies_write(api, cluster.replicas)
    assert (await api.get(first.api, "/history?size=1"))["oldestIndex"] > index
    await expect_first_change(index, first, second, third)

    for replica in cluster.replicas:
        await replica.process.kill()
    for replica in cluster.replicas:
        await replica.process.start()
    await ready(api, cluster.replicas)
    await expect_first_change(index, first, second, third)

    await third.process.kill()
    token = (await succeed("cluster", "token", "--replace", third.name, *at(first))).strip()
    survivor = await machines.join("cp-4", token)
    await eventually(lambda: role_is(first, survivor.name, "follower"), "the new replica votes", 120)
    await ready(api, [first, second, survivor])
    await expect_first_change(index, first, second, survivor)

    # The survivor is the replica that did not exist when the change was made.
    for replica in (first, second, survivor):
        await replica.process.kill()
    for lost in cluster.replicas:
        shutil.rmtree(data_dir(lost))
    await succeed("cluster", "recover", "--unsafe-new-cluster", "--data-dir", str(data_dir(survivor)))
    await survivor.process.start()
    await ready(api, [survivor])
    await expect_first_change(index, survivor)

    backup = str(machines.directory("backups") / "mesh.backup")
    await succeed("backup", "-o", backup, *at(survivor))
    await survivor.process.kill()
    restored = await restore_elsewhere(api, backup, machines)
    await expect_first_change(index, *restored)

    await succeed("undo", str(index), "--yes", *at(restored[1]))
    listed = await api.get(restored[2].api, "/meshes/default/meshtimeouts?consistency=linearizable")
    assert {"first", "second"} & {item["name"] for item in listed["items"]} == {"second"}
