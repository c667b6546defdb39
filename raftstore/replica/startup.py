"""Opens the data directory of a replica: locks it, and loads log and snapshot."""

import asyncio
import logging
import os
from contextlib import ExitStack, closing
from dataclasses import dataclass

from raftstore.consensus.core_start import SnapshotMeta
from raftstore.driver.interface import Address
from raftstore.errors import DiskFailed, WrongDataDir
from raftstore.log import RealDisk
from raftstore.log.data_directory import DataDir
from raftstore.log.restoring import check_restored
from raftstore.log.wal import Wal
from raftstore.membership.addresses import is_anywhere
from raftstore.membership.positions import RevertedOnlyVoter
from raftstore.net.duplicates import DuplicateReplica
from raftstore.net.tls import Tls, load_tls
from raftstore.replica import garbage_collection
from raftstore.replica.status import INTERRUPTED
from raftstore.settings import StoreConfig, parse_address
from raftstore.state.machine import StateMachine
from raftstore.state.snapshot import load_latest, prune
from raftstore.state.storage import Storage

log = logging.getLogger(__name__)


@dataclass(slots=True)
class Opened:
    """Everything that a replica needs to start. Closing the log also closes its disk.

    Attributes:
        own_addresses: The addresses at which peers look for this replica: the stored one, and the configured one.
    """

    tls: Tls | None
    listen: Address
    directory: DataDir
    storage: Storage
    own_addresses: list[Address]

    def record_failure(self, error: BaseException) -> None:
        """If the replica failed as a duplicate or a reverted sole voter, mark its directory so that it cannot restart.

        Otherwise a supervisor could restart it while the peers that would detect the problem are down.
        """
        # A replica that awaits readmission has neither voted nor acknowledged entries.
        if isinstance(error, DuplicateReplica | RevertedOnlyVoter) and not self.directory.recovering:
            try:
                self.directory.mark_as_duplicate(str(error))
            except OSError as reason:
                log.error("cannot mark %s as a duplicate: %s", self.directory.path, reason)

    async def close(self) -> None:
        """Release the directory; the log must be closed already, or not be in use."""
        self.storage.snapshots.close()
        self.directory.close()


async def open_replica(config: StoreConfig) -> Opened:
    """Open the files of a replica. Raises BadCertificate, DataDirInUse, WrongDataDir, Corrupt, DiskFull, DiskFailed."""
    tls = load_tls(config.tls_dir, config.node_id) if config.tls_dir else None
    cluster_id = config.cluster_id or (tls.identity.cluster_id if tls else config.node_id)
    listen = parse_address("listen", config.listen)
    return await asyncio.to_thread(_open_disk, config, cluster_id, tls, listen)


def _open_disk(config: StoreConfig, cluster_id: str, tls: Tls | None, listen: Address) -> Opened:
    with ExitStack() as undo:
        try:
            directory = DataDir.open(config.data_dir, cluster_id=cluster_id, node_id=config.node_id)
            undo.callback(directory.close)
            directory.check_not_duplicate()
            _check_complete(config, directory)
            snapshots, logs = (
                undo.enter_context(closing(RealDisk(path)))
                for path in (directory.snapshot_path, directory.wal_path)
            )
            with garbage_collection.retaining():
                snapshot = load_latest(snapshots, cluster_id=cluster_id)
                wal = Wal.open(logs, cluster_id=cluster_id, node_id=config.node_id)
            prune(snapshots)  # what a killed process has left
        except OSError as error:
            raise DiskFailed(f"{config.data_dir}: {error.strerror or error}") from error
        undo.pop_all()
    if wal.torn:
        log.warning("%s", wal.torn)
    meta = None
    if snapshot is not None:
        header = snapshot.header
        meta = SnapshotMeta(header.index, header.term, header.voters)
    machine = StateMachine(snapshot.state) if snapshot else StateMachine()
    log.info(
        "%s opened %s: snapshot at index %d, log up to index %d",
        config.node_id,
        os.path.abspath(config.data_dir),
        meta.index if meta else 0,
        wal.last_index,
    )
    storage = Storage(cluster_id, directory, snapshots, wal, machine, meta)
    return Opened(tls, listen, directory, storage, _own_addresses(config, directory))


def _check_complete(config: StoreConfig, directory: DataDir) -> None:
    """Raise WrongDataDir if the replica has a part of its data, and cannot get the rest from peers."""
    check_restored(directory.path)
    peers = {*config.peers, *directory.addresses()} - {config.node_id}
    # A replica that joins need not know a peer, because the leader connects to it.
    if directory.recovering and not (peers or config.seeds or config.join):
        raise WrongDataDir(
            f"{config.data_dir} is incomplete, and there is no replica to rebuild it from; {INTERRUPTED}"
        )


def _own_addresses(config: StoreConfig, directory: DataDir) -> list[Address]:
    node_id = config.node_id
    addresses = {known[node_id] for known in (directory.addresses(), config.peers) if node_id in known}
    return [parse_address(node_id, address) for address in sorted(addresses) if not is_anywhere(address)]
