"""The default store: a single-replica cluster that runs inside the control plane's own process.

It is a complete replica with the same on-disk log and the same guarantees, but without peers, sockets or certificates.
It can become the first member of a larger cluster: start a store process on its data directory, with TLS and the same
`cluster_id`, and add the other replicas.
"""

from collections.abc import AsyncIterator, Sequence

from raftstore.replica.asyncio_replica import Replica
from raftstore.service.backup import stream
from raftstore.settings import BadConfig, StoreConfig
from raftstore.types import Record

LEADER_WITHIN_S = 10.0


class EmbeddedStore(Replica):
    """A replica without peers in this process, which is a `raftstore.port.Store`. Create it with `open`."""

    @classmethod
    async def open(cls, config: StoreConfig) -> EmbeddedStore:
        """Start the replica, and return the store once it accepts writes.

        Raises:
            BadConfig: The configuration lists other replicas.
            Unavailable: The replica has not become the leader within LEADER_WITHIN_S seconds.
            StoreError: `Replica.start` failed, for example because the data directory is locked or corrupt.
        """
        if config.others():
            raise BadConfig(
                "peers: must be empty for an embedded store, which is a cluster of one; run a store process instead"
            )
        replica = await cls.start(config)
        try:
            await replica.read_index(timeout_s=LEADER_WITHIN_S)
        except BaseException:
            await replica.close()
            raise
        return replica

    def backup(self, *, is_stale: bool = False, additions: Sequence[Record] = ()) -> AsyncIterator[bytes]:
        """Yield the chunks of a backup of the whole store (raftstore/service/backup.py)."""
        return stream(self, is_stale=is_stale, additions=additions)
