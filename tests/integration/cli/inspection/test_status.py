"""What `raftmesh status` prints about each mesh."""

from unittest import mock

import msgspec

from chaos.builders import dataplane, mesh
from raftmesh.cli.inspection.status import mesh_summaries
from raftmesh_api.topology import MeshTopology
from tests.support.cp.worker import Api


async def test_the_proxies_are_read_once_however_many_meshes_there_are(api: Api) -> None:
    sizes = {"a": 0, "b": 1, "c": 2}
    documents = [dataplane(f"web-{n}", mesh=name) for name, size in sizes.items() for n in range(size)]
    assert (await api.call("POST", "/transactions", [*map(mesh, sizes), *documents])).status == 200
    topology = msgspec.convert((await api.get("/topology")).json, MeshTopology)
    proxies = mock.MagicMock()
    proxies.__iter__.return_value = topology.proxies
    summaries = mesh_summaries(msgspec.structs.replace(topology, proxies=proxies))
    assert {summary["name"]: summary["proxies"]["total"] for summary in summaries} == sizes
    assert proxies.__iter__.call_count == 1
