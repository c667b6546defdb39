"""`raftmesh cluster rotate-keys`. tests/e2e/howto/test_rotate_keys.py runs the whole rollout."""

from __future__ import annotations

from tests.support.cli.running import Cli
from tests.support.cp.worker import Api


async def test_it_says_beforehand_that_connections_can_stay_open(api: Api, cli: Cli) -> None:
    ran = await cli("cluster", "rotate-keys", api=api)
    assert "It replaces:" in ran.out, ran.err
    assert "security/key-rotation#open-connections" in ran.out
