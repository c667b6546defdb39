"""A running zone with real Envoys joins a real Kuma global control plane, whose path is in KUMA_CP.

Requests flow from `web` to `backend` all the time, with mTLS; none may fail.
"""

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from chaos.harness.api_client import FAILURES
from chaos.harness.kuma import RAFTMESH
from chaos.harness.mesh import MeshHarness
from chaos.waiting import eventually
from dp.ports import free_ports
from raftmesh.demo.client import Api, ApiError
from raftmesh.demo.cluster import HOST
from raftmesh.demo.local import LocalMesh
from raftmesh.demo.processes import python
from raftmesh.demo.traffic import Traffic
from tests.support.kuma_markers import needs_kuma
from tests.support.kumactl.control_planes import kuma_command, running
from tests.support.zones.changes import dataplane
from tests.support.zones.legacy_mesh import MESH_DOCUMENT, PERMISSION
from tests.support.zones.stories import linked

pytestmark = [pytest.mark.process, pytest.mark.envoy]

ZONE = "default"  # the name of a zone that was not given one
GLOBAL = {"KUMA_MODE": "global", "KUMA_MULTIZONE_GLOBAL_KDS_TLS_ENABLED": "false"}
NEW_TIMEOUT: dict[str, Any] = {
    "type": "MeshTimeout",
    "mesh": "default",
    "name": "of-global",
    "spec": {
        "targetRef": {"kind": "Mesh"},
        "to": [{"targetRef": {"kind": "Mesh"}, "default": {"connectionTimeout": "3s"}}],
    },
}


@asynccontextmanager
async def kuma_global(home: Path, port: int) -> AsyncIterator[str]:
    """The API of a Kuma global control plane with an empty store. port: where zones connect."""
    command, settings = kuma_command(home)
    fixed = {"KUMA_MULTIZONE_GLOBAL_KDS_GRPC_PORT": str(port)}
    async with running(command, settings | GLOBAL | fixed, home) as address:
        yield address


async def join(zone: str, central: str) -> None:
    """Run `raftmesh zone join`."""
    command = python(
        "raftmesh.cli", "zone", "join", central, "--yes", "--prefer", "zone", "--cp-address", zone
    )
    process = await asyncio.create_subprocess_exec(
        *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    output, _ = await process.communicate()
    sys.stdout.write(output.decode())
    assert process.returncode == 0, output.decode()


@needs_kuma("2")
async def test_a_zone_joins_a_kuma_global_and_keeps_policies_and_traffic_when_global_loses_its_store(
    cluster: LocalMesh, api: Api, tmp_path: Path
) -> None:
    """Global restarts with an empty store: Kuma's own zones delete everything then."""
    replica = cluster.replicas[0].api
    mesh = {name: value for name, value in MESH_DOCUMENT.items() if name != "routing"}
    await api.put(replica, "/meshes/default", mesh)
    await api.put(replica, f"/meshes/default/meshtrafficpermissions/{PERMISSION['name']}", PERMISSION)
    await cluster.declare_services(api)
    for service in cluster.services:
        await cluster.start_service(service, api)

    async def has_policy() -> bool:
        return await has(api, replica, "/meshes/default/meshtimeouts", NEW_TIMEOUT["name"])

    async def linked() -> bool:
        return bool((await api.get(replica, f"/zone-links/{ZONE}"))["connected"])

    async def held() -> bool:
        return bool((await api.get(replica, f"/zone-links/{ZONE}"))["held"])

    (port,) = free_ports(1)
    async with AsyncExitStack() as stack:
        await flows(cluster)
        traffic = await stack.enter_async_context(Traffic(url_of(cluster)))
        async with kuma_global(tmp_path, port) as central:
            await join(replica, central)
            await api.put(central, "/meshes/default/meshtimeouts/of-global", NEW_TIMEOUT)
            await eventually(has_policy, "the zone has the policy of Global")
            names = [each["name"] for each in (await api.get(central, "/meshes/default/dataplanes"))["items"]]
            assert len(names) == len(cluster.services)
        async with kuma_global(tmp_path, port):
            await eventually(linked, "the zone is connected again", 90.0)
            await eventually(held, "it asks before it deletes")
            assert await has_policy()
            assert (await api.get(replica, "/meshes/default"))["mtls"]["enabledBackend"] == "ca"
            await asyncio.sleep(2.0)
        assert traffic.tally.failed == 0, traffic.tally.failures
        assert traffic.tally.ok > 100


@needs_kuma("2")
async def test_a_zone_that_rejoins_a_kuma_global_receives_the_updates_and_deletions_it_missed(
    cluster: LocalMesh, api: Api, tmp_path: Path
) -> None:
    replica, path = cluster.replicas[0].api, "/meshes/default/meshtimeouts"

    async def has_copies(**wanted: str) -> bool:
        return wanted == {
            each["labels"]["kuma.io/display-name"]: each["labels"]["team"]
            for each in (await api.get(replica, path))["items"]
            if "team" in each["labels"]
        }

    async def is_offline() -> bool:
        overview = await api.get(central, f"/zones+insights/{ZONE}")
        return all(each.get("disconnectTime") for each in overview["zoneInsight"].get("subscriptions", [{}]))

    async with kuma_global(tmp_path, *free_ports(1)) as central:
        await join(replica, central)
        for name in ("changed", "deleted"):
            await api.put(central, f"{path}/{name}", NEW_TIMEOUT | {"name": name, "labels": {"team": "a"}})
        await eventually(lambda: has_copies(changed="a", deleted="a"), "the zone has both")
        await api.delete(replica, "/global-link")
        spec = {"to": [{"targetRef": {"kind": "Mesh"}, "default": {"connectionTimeout": "4s"}}]}
        changed = NEW_TIMEOUT | {"name": "changed", "labels": {"team": "b"}, "spec": spec}
        await api.put(central, f"{path}/changed", changed)
        await api.delete(central, f"{path}/deleted")
        await eventually(is_offline, "Global knows that the zone has left", 60.0)
        await join(replica, central)
        await eventually(lambda: has_copies(changed="b"), "the zone follows Global")


@pytest.mark.isolated
@needs_kuma("2")
async def test_raftmesh_and_kuma_zones_share_services_under_a_kuma_global(harness: MeshHarness) -> None:
    """Under one Kuma global control plane, each zone knows the services of the other."""
    async with linked(harness, "2", east=RAFTMESH, west="2") as world:
        await world.top.put(MESH_DOCUMENT)
        await world.zones["west"].put(dataplane("web", "web"))
        await world.zones["east"].put(dataplane("backend"))
        for side in (world.top, *world.zones.values()):
            await side.until_has("MeshService", "web", "backend")


async def has(api: Api, side: str, path: str, name: str) -> bool:
    """Whether a control plane has a resource of this display name."""
    try:
        found = (await api.get(side, path))["items"]
    except (ApiError, *FAILURES):
        return False
    return name in {(each.get("labels") or {}).get("kuma.io/display-name") or each["name"] for each in found}


def url_of(cluster: LocalMesh) -> str:
    """Of the service itself: its proxy only accepts mTLS."""
    return f"http://{HOST}:{cluster.services[-1].port}/"


async def flows(cluster: LocalMesh) -> None:
    async with Traffic(url_of(cluster), workers=1) as probe:

        async def answered() -> bool:
            return len(probe.tally.recent) >= 10 and all(version for _, version in probe.tally.recent)

        await eventually(answered, "requests succeed")
