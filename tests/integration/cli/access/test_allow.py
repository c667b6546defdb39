"""`raftmesh mesh allow`. tests/e2e/howto/test_federation.py shows its effect on requests."""

from __future__ import annotations

from chaos.builders import dataplane
from tests.support.cli.running import Cli
from tests.support.cp.worker import Api


async def test_an_empty_destination_service_is_rejected(api: Api, cli: Cli) -> None:
    ran = await cli("mesh", "allow", "web@west", "--to", "", api=api)
    assert ran.status != 0
    assert "--to: must name a service" in ran.err


async def test_a_permission_for_one_of_a_hosts_two_services_needs_confirmation(api: Api, cli: Cli) -> None:
    assert (await cli("mesh", "init", "--allow-all", api=api)).status == 0
    host = dataplane("host", 5432, service="db")
    host["networking"]["inbound"].append({"port": 6379, "tags": {"kuma.io/service": "cache"}})
    await api.put("/meshes/default/dataplanes/host", host)
    for caller, other in (("db", "cache"), ("cache", "db")):
        refused = await cli("mesh", "allow", caller, api=api)
        assert refused.status != 0
        assert f"also allows the calls of {other}" in refused.err
    assert "-to-all" not in (await cli("get", "meshtrafficpermissions", api=api)).out
    assert (await cli("mesh", "allow", "db", "--yes", api=api)).status == 0
