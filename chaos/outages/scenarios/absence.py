"""Control planes that die, and come back with all that they had."""

from __future__ import annotations

import asyncio

from chaos.outages.promises import UnreachableIsNotDead
from chaos.outages.rig import Rig
from chaos.outages.trial import scenario


@scenario(UnreachableIsNotDead)
async def all_control_planes_die(rig: Rig) -> None:
    """Global and two zones lose power for 40 s, and return one after the other, under calls between the zones."""
    global_, east, west = await rig.two_zones(east_size=3)
    web, near, far, _ = await asyncio.gather(
        rig.proxy(east, "web-1", calls=["backend", "stock"]),
        rig.proxy(east, "backend-1"),
        rig.proxy(west, "stock-1"),
        rig.proxy(west, "ingress-1"),
    )
    await rig.traffic(web, "backend", near)
    await rig.traffic(web, "stock", far)
    await asyncio.gather(*(each.die() for cluster in (global_, east, west) for each in cluster.replicas))
    await rig.watch(40)
    for cluster in (west, global_, east):
        await cluster.start()
        await rig.watch(15)
