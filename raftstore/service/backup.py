"""Backup and restore of a whole store, as one file.

A backup has the format of a snapshot (raftstore/state/snapshot.py) and contains everything up to one index,
including the request ids. `restore` creates from it a data directory for each replica of a *new* cluster.
Records keep their versions. The log continues RESTORE_EPOCH_GAP above the backup's index, so that no index is
used twice, even if the old cluster wrote more entries after the backup. The cluster id and the voters are new,
so that a replica of the old cluster that still runs cannot join.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from raftstore import limits
from raftstore.build import check_not_obsolete
from raftstore.driver.asyncio_driver import paced
from raftstore.errors import DiskFailed, WrongDataDir
from raftstore.log.data_directory import DataDir
from raftstore.log.disk import disk_error
from raftstore.private_files import private_file
from raftstore.replica.offline_recovery import start_from
from raftstore.replica.snapshots.compaction import SHARE
from raftstore.state.cluster_version import VERSION_KEY
from raftstore.state.membership_record import OWN_KIND
from raftstore.state.records import State
from raftstore.state.snapshot import Header, Snapshot, SnapshotReader, encode, header_of
from raftstore.types import Key, Scope

if TYPE_CHECKING:
    from raftstore.replica.asyncio_replica import Replica

T = TypeVar("T")

_READ_BYTES = 1 << 20


async def stream(replica: Replica) -> AsyncIterator[bytes]:
    """Yield the bytes of a backup of a running replica, with all writes that were acknowledged before the call.

    The state is immutable, so later writes neither wait for the backup nor appear in it. Raises Unavailable.
    """
    await replica.read_index()
    node, state = replica.core.node, _without_members(replica.core.machine.state)
    index = node.applied_index
    term = node.term_at(index) or state.term
    voters = node.voters_at(index)
    async for _ in paced(state.compute_digest(), SHARE):
        pass
    header = header_of(state, term=term, voters=voters, cluster_id=replica.cluster_id, index=index)
    async for chunk in paced(encode(header, state), SHARE):
        yield chunk


def backup(path: Path | str, header: Header, state: State) -> int:
    """Write the backup file and return its size in bytes. Blocks. Raises DiskFull, DiskFailed.

    An existing file is replaced only when the new one is complete.
    """
    path = Path(path)
    try:
        with private_file(path) as file:
            size = sum(map(file.write, encode(header, state)))
    except OSError as error:
        raise disk_error(error, f"writing backup {path}") from error
    return size


def read_backup(path: Path | str) -> Snapshot:
    """Read and verify a backup. Blocks. Raises Corrupt, WrongDataDir, DiskFailed."""
    reader = SnapshotReader(str(path))
    try:
        with Path(path).open("rb") as file:
            while data := file.read(_READ_BYTES):
                reader.feed(data)
    except OSError as error:
        raise DiskFailed(f"reading backup {path}: {error.strerror or error}") from error
    snapshot = reader.finish()
    # Only backups are checked. In a data directory, the log after an older snapshot raises the version.
    check_not_obsolete(reader.cluster_version, str(path))
    return snapshot


def restore(
    path: Path | str,
    data_dir: Path | str,
    *,
    cluster_id: str,
    node_id: str,
    voters: Iterable[str],
    without: Iterable[Key] = (),
) -> Header:
    """Make `data_dir` the data directory of `node_id` in a new cluster that starts from a backup.

    Call it for every voter, with only `node_id` and `data_dir` different. Returns the header of the new
    cluster's first snapshot. Blocks.

    Args:
        without: The records that are left out.

    Raises WrongDataDir if the directory already contains a log or a snapshot, if `cluster_id` is that of the
    backup, or if `node_id` is not a voter; and the errors of read_backup.
    """
    voters = tuple(sorted(voters))
    if node_id not in voters:
        raise WrongDataDir(f"node {node_id!r} is not among the voters {', '.join(voters)}")
    snapshot = read_backup(path)
    alone = voters == (node_id,) and cluster_id == node_id  # without TLS, so no other replica can connect
    if cluster_id == snapshot.header.cluster_id and not alone:
        raise WrongDataDir(
            f"{path} was made by cluster {cluster_id!r}: choose another cluster id for the restored one "
            "(with a new CA), or replicas of the old cluster could connect to it"
        )
    state = _without_members(snapshot.state)
    for key in without:
        state = replace(state, records=state.records.delete(key))
    index = snapshot.header.index + limits.RESTORE_EPOCH_GAP
    header = header_of(state, term=snapshot.header.term, voters=voters, cluster_id=cluster_id, index=index)
    try:
        with DataDir.open(data_dir, cluster_id=cluster_id, node_id=node_id) as directory:
            if any(directory.snapshot_path.iterdir()) or any(directory.wal_path.iterdir()):
                raise WrongDataDir(f"{data_dir} is not empty: restore into a new directory")
            directory.set_aside()  # a replica must not start from an incomplete directory
            start_from(directory, header, state, term=header.term)
            directory.recovered()
    except OSError as error:
        raise DiskFailed(f"{data_dir}: {error.strerror or error}") from error
    return header


def _without_members(state: State) -> State:
    """`state` without the replicas of the old cluster, and the join tokens that earlier releases kept beside them."""
    records = state.records
    for record in list(state.scan(Scope(OWN_KIND))):
        if record.key != VERSION_KEY:
            records = records.delete(record.key)
    return replace(state, records=records)
