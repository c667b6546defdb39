"""Ends the connections of zones that cannot be served here any more.

- This replica is cut off from its cluster: the zone would get no changes, but another replica has them.
- The zone has not reported its health for longer than the settings allow.
- It has not answered a response for minutes, so it gets no changes of that kind. Perhaps a new connection helps.
"""

from __future__ import annotations

import asyncio

from cp.runtime.settings.schema import Config
from cp.zones.global_side import GlobalSide
from raftstore.errors import StoreError
from raftstore.port import Store

LOOK_S = 5.0
# Longer than an election.
WITHOUT_QUORUM_S = 10.0
UNANSWERED_S = 300.0
REPORTS_HEALTH = "zone-ping-health"


async def supervise(config: Config, store: Store, side: GlobalSide) -> None:
    """Check all connections regularly, until cancelled."""
    clock = asyncio.get_running_loop().time
    silence_s = config.multizone.global_.kds.zone_health_check.timeout
    quorum_at = clock()
    while True:
        if await _has_quorum(store):
            quorum_at = clock()
        is_cut_off = clock() - quorum_at > WITHOUT_QUORUM_S
        for connection in list(side.connections.values()):
            if is_cut_off:
                connection.end("UNAVAILABLE", "this replica has lost its cluster; connect to another one")
            if connection.sending is not None and connection.sending.lag(clock())[1] > UNANSWERED_S:
                reason = (
                    f"the zone has not answered a response for {UNANSWERED_S:g} s; see the log of the zone"
                )
                connection.end("DEADLINE_EXCEEDED", reason)
            for call in list(connection.calls):
                if (
                    silence_s
                    and REPORTS_HEALTH in call.features
                    and clock() - connection.alive_at > silence_s
                ):
                    connection.end("CANCELLED", f"the zone has not reported its health for {silence_s:g} s")
                    break
        await asyncio.sleep(LOOK_S)


async def _has_quorum(store: Store) -> bool:
    try:
        return (await store.status()).has_quorum
    except StoreError:
        return False
