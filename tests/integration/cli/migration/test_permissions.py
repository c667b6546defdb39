"""migrate kuma opens no access that the source denies."""

from tests.support.cli.running import Cli
from tests.support.cp.worker import ApiFactory
from tests.support.identity.documents import identity, of_mesh


async def test_a_permission_that_kuma_ignores_is_not_copied_unasked(make_api: ApiFactory, cli: Cli) -> None:
    source = await make_api(KUMA_MULTIZONE_ZONE_NAME="east")
    target = await make_api(KUMA_MULTIZONE_ZONE_NAME="west")
    everybody = {"from": [{"targetRef": {"kind": "Mesh"}, "default": {"action": "Allow"}}]}
    documents = [
        {"type": "Mesh", "name": "default"},
        identity(),
        of_mesh("MeshTrafficPermission", "all", **everybody),
    ]
    assert (await source.call("POST", "/transactions", documents)).status == 200

    ran = await cli("migrate", "kuma", "--address", source.base, "--yes", api=target)
    assert ran.status == 1 and "breaking change: MeshTrafficPermission default/all" in ran.out
    assert (await target.get("/meshes/default/meshtrafficpermissions/all")).status == 404
