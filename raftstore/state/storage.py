"""The interface to a replica's persistent data, on a real or simulated disk."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Protocol

from raftstore.consensus.core_start import SnapshotMeta
from raftstore.log.disk import Disk
from raftstore.log.wal import Wal
from raftstore.state.machine import StateMachine


class Directory(Protocol):
    """The small files beside log and snapshots (raftstore/log/data_directory.py)."""

    @property
    def recovering(self) -> bool:
        """Whether the log is being rebuilt from the peers: the replica does not vote until it is readmitted."""
        ...

    @property
    def outdated(self) -> bool:
        """Whether the disk was found to be reverted, and the replica has not been readmitted since."""
        ...

    def mark_as_outdated(self) -> None:
        """Record durably that the disk was reverted to an earlier state."""
        ...

    def checkpoints(self) -> dict[str, tuple[int, int, int]]:
        """Return each peer's last known term, commit index and entry checksum (raftstore/membership/positions.py)."""
        ...

    def save_checkpoints(self, checkpoints: Mapping[str, tuple[int, int, int]]) -> None:
        """Replace the saved log positions of the peers, and block until they are durable."""
        ...

    def recovered(self) -> None:
        """Durably clear `recovering` and `outdated`, once the leader has readmitted this replica."""
        ...

    def addresses(self) -> dict[str, str]:
        """Return the cached "host:port" of each replica, by ID."""
        ...

    def remember_addresses(self, known: Mapping[str, str]) -> None: ...


@dataclass(slots=True)
class Storage:
    """A replica's opened directory, snapshots and WAL, and a state machine that starts from the snapshot, if any."""

    cluster_id: str
    directory: Directory
    snapshots: Disk
    wal: Wal
    machine: StateMachine
    snapshot: SnapshotMeta | None
