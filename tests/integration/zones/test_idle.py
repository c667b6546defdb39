"""Connections between control planes that have nothing to say live on.

KUMA_IDLE_S: for how long, in seconds. A gRPC server that refuses the pings of its peer needs about a minute to do so.
"""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from tests.support.zones.changes import timeout
from tests.support.zones.peers import PAIRS, linked
from tests.support.zones.stores import until_equal

pytestmark = [
    pytest.mark.slow,
    pytest.mark.process,
    pytest.mark.skipif("KUMA_IDLE_S" not in os.environ, reason="KUMA_IDLE_S, a duration, is not set"),
]


@pytest.mark.parametrize(("top", "zone"), PAIRS)
async def test_an_idle_connection_lives_on(tmp_path: Path, top: str, zone: str) -> None:
    async with linked(tmp_path, top, east=zone) as world:
        await until_equal(world)
        wire = world.wires["east"]
        accepted, carried = wire.accepted, wire.carried
        await asyncio.sleep(float(os.environ["KUMA_IDLE_S"]))
        assert (wire.accepted, wire.connections) == (accepted, 1)
        assert wire.carried > carried, "no pings: nobody would notice a dead connection"
        await world.top.put(timeout("after"))
        await world.zones["east"].until_has("MeshTimeout", "after")
        assert wire.accepted == accepted
