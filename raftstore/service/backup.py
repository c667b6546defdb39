"""Backs up a whole store to one file, and restores a new cluster from such a file.

A backup has the format of a snapshot (raftstore/state/snapshot.py). It contains the state at one log index, including
the request IDs that deduplicate writes. `restore` creates a data directory from it for each replica of a *new* cluster.

Records keep their versions. The new log continues RESTORE_EPOCH_GAP above the backup's index, so that no index is used
twice, even if the old cluster wrote more entries after the backup. The cluster ID and the voters are new, so that a
replica of the old cluster that is still running cannot join.
"""

from collections.abc import AsyncIterator, Iterable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from raftstore import limits
from raftstore.driver.asyncio_driver import paced
from raftstore.errors import DiskFailed, Unavailable, WrongDataDir
from raftstore.log.data_directory import DataDir
from raftstore.replica.offline_recovery import start_from
from raftstore.replica.snapshots.compaction import SHARE
from raftstore.state.cluster_version import VERSION_KEY
from raftstore.state.membership_record import OWN_KIND
from raftstore.state.records import State
from raftstore.state.snapshot import Header, Snapshot, SnapshotReader, encode, header_of
from raftstore.types import Key, Record, Scope

if TYPE_CHECKING:
    from raftstore.replica.asyncio_replica import Replica


_READ_BYTES = 1 << 20


async def stream(
    replica: Replica, *, is_stale: bool = False, additions: Iterable[Record] = ()
) -> AsyncIterator[bytes]:
    """Yield the chunks of a backup of a running replica, with all writes that were acknowledged before the call.

    The backup reads an immutable state, so later writes neither wait for it nor appear in it.

    Args:
        is_stale: Copy what this replica has applied, without a quorum. Acknowledged writes may then be missing.
        additions: Further records for the backup.

    Raises:
        Unavailable: The replica cannot reach a leader with a quorum, or has no data for a stale copy.
    """
    if not is_stale:
        await replica.read_index()
    node, state = replica.core.node, _without_members(replica.core.machine.state)
    if is_stale and not state.records:
        raise Unavailable(f"{node.id} has no data yet; use another replica")
    for record in additions:
        state = replace(state, records=state.records.put(record))
    index = node.applied_index
    term = node.term_at(index) or state.term
    voters = node.voters_at(index)
    async for _ in paced(state.compute_digest(), SHARE):
        pass
    header = header_of(state, term=term, voters=voters, cluster_id=replica.cluster_id, index=index)
    async for chunk in paced(encode(header, state), SHARE):
        if chunk:
            yield chunk


def read_backup(path: Path | str) -> Snapshot:
    """Read a backup file, verify its checksums, and return its contents. This blocks on disk I/O.

    Raises:
        Corrupt: The file is damaged or incomplete.
        WrongDataDir: The backup has a newer cluster version than this build supports.
        DiskFailed: The file cannot be read.
    """
    reader = SnapshotReader(str(path))
    try:
        with Path(path).open("rb") as file:
            while data := file.read(_READ_BYTES):
                reader.feed(data)
    except OSError as error:
        raise DiskFailed(f"reading backup {path}: {error.strerror or error}") from error
    return reader.finish()


def restore(
    path: Path | str,
    data_dir: Path | str,
    *,
    cluster_id: str,
    node_id: str,
    voters: Iterable[str],
    without: Iterable[Key] = (),
    replacements: Iterable[Record] = (),
) -> Header:
    """Create one replica's data directory for a new cluster that starts from a backup. This blocks on disk I/O.

    Call it for every voter, with the same arguments except for `node_id` and `data_dir`.

    Args:
        path: The backup file.
        cluster_id: The ID of the new cluster. It must differ from that in the backup, except for a single replica
            without TLS.
        voters: The node IDs of all voters of the new cluster.
        without: The keys of the records that are not restored.
        replacements: Records that are added, or take the place of those in the backup.

    Returns:
        The header of the new cluster's first snapshot.

    Raises:
        WrongDataDir: The directory already has a log or a snapshot, the cluster ID is that of the backup, `node_id` is
            not a voter, or this build does not support the backup.
        Corrupt: The backup is damaged or incomplete.
        DiskFailed: The backup cannot be read, or the directory cannot be written.
    """
    voters = tuple(sorted(voters))
    if node_id not in voters:
        raise WrongDataDir(f"node {node_id!r} is not among the voters {', '.join(voters)}")
    snapshot = read_backup(path)
    # A single replica without TLS may keep its cluster ID, because no other replica can connect to it.
    alone = voters == (node_id,) and cluster_id == node_id
    if cluster_id == snapshot.header.cluster_id and not alone:
        raise WrongDataDir(
            f"{path} was made by cluster {cluster_id!r}: choose another cluster id for the restored one "
            "(with a new CA), or replicas of the old cluster could connect to it"
        )
    state = _without_members(snapshot.state)
    for key in without:
        state = replace(state, records=state.records.delete(key))
    for record in replacements:
        state = replace(state, records=state.records.put(record))
    index = snapshot.header.index + limits.RESTORE_EPOCH_GAP
    header = header_of(state, term=snapshot.header.term, voters=voters, cluster_id=cluster_id, index=index)
    try:
        with DataDir.open(data_dir, cluster_id=cluster_id, node_id=node_id) as directory:
            if any(directory.snapshot_path.iterdir()) or any(directory.wal_path.iterdir()):
                raise WrongDataDir(f"{data_dir} is not empty: restore into a new directory")
            directory.set_aside()  # Mark the directory as incomplete, in case the restore is interrupted.
            start_from(directory, header, state, term=header.term)
            directory.recovered()
    except OSError as error:
        raise DiskFailed(f"{data_dir}: {error.strerror or error}") from error
    return header


def _without_members(state: State) -> State:
    """Return a state without the store's own records, such as the cluster's members, but with its cluster version.

    This also drops the join tokens that earlier releases kept among those records.
    """
    records = state.records
    for record in list(state.scan(Scope(OWN_KIND))):
        if record.key != VERSION_KEY:
            records = records.delete(record.key)
    return replace(state, records=records)
