"""The storage of a replica's core, for any disk."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Protocol

from raftstore.consensus.core import SnapshotMeta
from raftstore.log.disk import Disk
from raftstore.log.group_commit import ReplicaWal
from raftstore.state.machine import StateMachine


class Directory(Protocol):
    """The small files beside log and snapshots (raftstore/log/data_directory.py)."""

    @property
    def recovering(self) -> bool:
        """Whether the log is being rebuilt from the peers: the replica is silent until it is readmitted."""
        ...

    @property
    def outdated(self) -> bool:
        """Whether the disk was found to be reverted, and the replica has not been readmitted since."""
        ...

    def mark_as_outdated(self) -> None:
        """Set `outdated`; durable on return."""
        ...

    def checkpoints(self) -> dict[str, tuple[int, int, int]]:
        """Return the saved checkpoint of each peer (raftstore/membership/positions.py)."""
        ...

    def save_checkpoints(self, checkpoints: Mapping[str, tuple[int, int, int]]) -> None:
        """Replace the checkpoints. It blocks until they are durable."""
        ...

    def recovered(self) -> None:
        """Record the readmission; durable on return."""
        ...

    def addresses(self) -> dict[str, str]:
        """Replica id -> "host:port", as last stored."""
        ...

    def remember_addresses(self, known: Mapping[str, str]) -> None: ...


@dataclass(slots=True)
class Storage:
    """The machine's state is the one of `snapshot`, or empty."""

    cluster_id: str
    directory: Directory
    snapshots: Disk
    wal: ReplicaWal
    machine: StateMachine
    snapshot: SnapshotMeta | None
