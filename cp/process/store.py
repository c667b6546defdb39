"""Runs the store process of a replica, and converts the control plane's settings for it."""

import asyncio
import contextlib
from collections.abc import Iterator

from cp.runtime.settings.member import seeds_of
from cp.runtime.settings.ports import StoreUnusable
from cp.runtime.settings.schema import Config
from raftstore.errors import Corrupt, DataDirInUse, WrongDataDir
from raftstore.net.certificates import BadCertificate
from raftstore.net.sockets import AddressInUse
from raftstore.service.store_process import run_store
from raftstore.settings import BadConfig, StoreConfig

# Temporary errors, after which a restart may succeed: an address or directory that an exiting process still uses,
# certificates that are being replaced.
_TEMPORARY = (AddressInUse, DataDirInUse, BadCertificate)
# Ratio of the longest and the shortest random election timeout, large enough to avoid split votes.
_ELECTION_SPREAD = 2.0


def store_config(config: Config, socket_path: str = "") -> StoreConfig:
    """Return the settings of the store. Raises StoreUnusable with the invalid setting."""
    raft = config.raft
    peers = dict(peer.split("=", 1) for peer in raft.peers)
    if raft.advertise:
        peers[raft.node_id] = raft.advertise
    try:
        return StoreConfig(
            node_id=raft.node_id,
            data_dir=raft.data_dir,
            listen=raft.listen,
            peers=peers,
            seeds=seeds_of(config),
            tls_dir=raft.tls_dir,
            join=raft.join or bool(raft.stateful_set.name),  # there, the first voter is in a snapshot
            socket_path=socket_path,
            election_timeout_min_s=raft.election_timeout,
            election_timeout_max_s=raft.election_timeout * _ELECTION_SPREAD,
            cluster_id=raft.cluster_id,
        )
    except (BadConfig, ValueError) as error:
        raise StoreUnusable(f"raft: {error}") from error


async def run_replica_store(config: Config, socket_path: str, stop: asyncio.Event) -> None:
    """Run the store process of a replica until `stop`. Raises StoreUnusable if it cannot run with its settings."""
    with unusable_store():
        await run_store(store_config(config, socket_path), stop)


@contextlib.contextmanager
def unusable_store() -> Iterator[None]:
    """Convert a StoreError that the operator has to fix into StoreUnusable."""
    try:
        yield
    except (BadConfig, Corrupt, WrongDataDir, *_TEMPORARY) as error:
        raise StoreUnusable(f"store: cannot run: {error}", may_pass=isinstance(error, _TEMPORARY)) from error
