"""Runs one Raft replica in a store process, and serves it to workers on a Unix socket.

On SIGTERM or SIGINT, it transfers leadership, and completes pending writes.
"""

import asyncio
import contextlib
import logging
import signal
import sys
from collections.abc import Callable
from typing import Any

from raftstore.errors import StoreError
from raftstore.replica import garbage_collection
from raftstore.replica.asyncio_replica import Replica
from raftstore.service.server import Service
from raftstore.settings import StoreConfig

log = logging.getLogger(__name__)

TRANSFER_TIMEOUT_S = 2.0
SWITCH_INTERVAL_S = 0.0005


type MakeService = Callable[[Replica, str], Service]


async def run_store(
    config: StoreConfig,
    stop: asyncio.Event,
    replica_type: type[Replica] = Replica,
    make_service: MakeService = Service,
) -> None:
    """Run a replica until SIGTERM or SIGINT arrives or `stop` is set, and then shut it down gracefully.

    Args:
        make_service: Takes the replica and the socket path, and returns the server for workers. It is not called if the
            configuration has no socket path.

    Raises:
        StoreError: The replica or its socket could not start, or the replica failed while it was running.
    """
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    garbage_collection.configure(loop)
    replica = await replica_type.start(config)
    service = make_service(replica, config.socket_path) if config.socket_path else None
    try:
        if service is not None:
            await service.start()
        # After each fsync the log's thread needs the interpreter lock. With Python's default of 5 ms, a busy event
        # loop would delay each commit by more than the fsync takes.
        sys.setswitchinterval(SWITCH_INTERVAL_S)
        log.info("replica %s is running in cluster %s", config.node_id, replica.cluster_id)
        stopped: asyncio.Future[Any] = asyncio.ensure_future(stop.wait())
        ends: set[asyncio.Future[Any]] = {stopped, replica.failed}
        await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        stopped.cancel()
        if replica.failed.done():
            await replica.failed
        await transfer_leadership(replica)
    finally:
        if service is not None:
            await service.close()
        await replica.close()


async def transfer_leadership(replica: Replica) -> None:
    """If this replica leads, transfer leadership to the most up-to-date follower, which saves an election."""
    status = await replica.status()
    others = [m for m in status.members if m.role == "follower" and m.connected and m.match_index is not None]
    if status.role == "leader" and others:
        best = max(others, key=lambda member: member.match_index or 0)
        with contextlib.suppress(StoreError, TimeoutError):
            async with asyncio.timeout(TRANSFER_TIMEOUT_S):
                await replica.run(replica.core.admin.transfer(best.id))
