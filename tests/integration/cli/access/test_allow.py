"""`raftmesh mesh allow`. tests/e2e/howto/test_federation.py shows its effect on requests."""

from __future__ import annotations

from tests.support.cli.running import Cli
from tests.support.cp.worker import Api


async def test_an_empty_destination_service_is_rejected(api: Api, cli: Cli) -> None:
    ran = await cli("mesh", "allow", "web@west", "--to", "", api=api)
    assert ran.status != 0
    assert "--to: must name a service" in ran.err
