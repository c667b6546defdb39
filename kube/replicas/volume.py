"""The data directory of a replica in a pod, before its store opens it. All functions block."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from pathlib import Path

from kube.replicas.formation import Holds
from raftstore.errors import Corrupt
from raftstore.limits import RESTORE_EPOCH_GAP
from raftstore.log.data_directory import DataDir, discard, read_meta
from raftstore.replica.offline_recovery import start_from, verify
from raftstore.state.records import State
from raftstore.state.snapshot import header_of

log = logging.getLogger(__name__)

# Above the first entry of an empty log, so that a replica that joins gets the snapshot.
_FIRST_INDEX = 2


def examine(path: Path) -> tuple[Holds, str]:
    """Return what a directory holds, and for MEMBER the id of its cluster. Raises DiskFailed, WrongDataDir."""
    try:
        meta = read_meta(path)
        if meta is None and any(any((path / name).glob("*")) for name in ("wal", "snapshots")):
            raise Corrupt(f"{path} has a log, but no meta.json")
        if meta is None or meta.recovering or not (path / "wal").is_dir():
            return Holds.EMPTY, ""
        found = verify(path)
    except Corrupt as error:
        log.error("the data of this replica is corrupt: %s", error)
        return Holds.DAMAGED, ""
    # Every log begins with a snapshot (`found_cluster`). Without one, a rebuild was interrupted.
    return (Holds.MEMBER, found.cluster_id) if found.snapshots else (Holds.EMPTY, "")


def found_cluster(path: Path, cluster_id: str, name: str, earlier_clusters: int) -> None:
    """Write the log of a new cluster whose only voter is this replica. Its indexes are in an epoch of their own.

    The voter is in a snapshot, and in no setting: so no replica can ever take an empty log for a cluster of one.
    """
    discard(path)
    index = earlier_clusters * RESTORE_EPOCH_GAP + _FIRST_INDEX
    header = header_of(State(), term=1, voters=[name], cluster_id=cluster_id, index=index)
    with DataDir.open(path, cluster_id=cluster_id, node_id=name) as directory:
        directory.set_aside()  # an incomplete directory counts as empty
        start_from(directory, header, State(), term=header.term)
        directory.recovered()


def prepare_to_join(path: Path, cluster_id: str, name: str, addresses: Mapping[str, str]) -> None:
    """Mark a directory so that its replica neither votes nor acknowledges until the leader has readmitted it."""
    discard(path)
    with DataDir.open(path, cluster_id=cluster_id, node_id=name) as directory:
        directory.set_aside()
        directory.remember_addresses(addresses)
