"""Prepares a data directory as `--recover-from-peers` does after it has found damage."""

from pathlib import Path

from raftstore.log.data_directory import DataDir, read_meta


def set_data_aside(data_dir: Path | str) -> None:
    """Move a stopped replica's log and snapshots aside, so that its next start rebuilds them from the peers."""
    meta = read_meta(data_dir)
    assert meta is not None
    with DataDir.open(data_dir, cluster_id=meta.cluster_id, node_id=meta.node_id) as directory:
        directory.set_aside()
