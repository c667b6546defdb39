"""Operations on the data directory of a stopped replica: verify it, rebuild it, or create a new cluster from it.

`verify` reads everything that a start reads, and also all snapshots, and whether log and snapshot are consistent.
`prepare_rebuild` implements `--recover-from-peers`. It does not change intact data, so the flag may remain set.
`new_cluster` is for the permanent loss of a majority of the voters.
"""

import os
from collections.abc import Iterable
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

from raftmesh_base.private_files import sync_dir
from raftstore.consensus.entry_types import REGULAR
from raftstore.errors import Corrupt, DiskFailed, WrongDataDir
from raftstore.limits import RESTORE_EPOCH_GAP
from raftstore.log import RealDisk, Report, Wal
from raftstore.log import verify as verify_wal
from raftstore.log.data_directory import DataDir, read_meta
from raftstore.log.entries import LogEntries
from raftstore.log.recovery import recover
from raftstore.settings import DEFAULT_LISTEN
from raftstore.state import membership_record
from raftstore.state.cluster_version import version_of
from raftstore.state.machine import StateMachine
from raftstore.state.membership_record import ALL_OTHERS, RECORD_KEY, Entry, Wanted
from raftstore.state.records import State
from raftstore.state.snapshot import Header, Snapshot, header_of, load, load_latest, save, snapshot_names
from raftstore.types import Record

_WAL, _SNAPSHOTS = "wal", "snapshots"


@dataclass(frozen=True, slots=True)
class Found:
    """A summary of a verified data directory: its owner, its log and its snapshots.

    Attributes:
        snapshots: The snapshots' headers, oldest first.
    """

    node_id: str
    cluster_id: str
    recovering: bool
    log: Report
    snapshots: tuple[Header, ...]

    @property
    def last(self) -> tuple[int, int]:
        """(term, index) of the last entry, in the log or in a snapshot.

        The replica with the largest one has all committed entries that any of these replicas has (Raft, 5.4.1). The
        current term of a replica is no criterion, because a candidate increases it.
        """
        headers = [(header.term, header.index) for header in self.snapshots]
        return max([(self.log.last_term, self.log.last_index), *headers])


def verify(path: Path | str) -> Found:
    """Verify all data of a directory without changing it. Blocks.

    Raises Corrupt, WrongDataDir (not a data directory), DiskFailed.
    """
    path = Path(path)
    try:
        meta = read_meta(path)
        if meta is None or not (path / _WAL).is_dir():
            raise WrongDataDir(f"{path} is not a data directory: meta.json or the log is missing")
        log = verify_wal(path / _WAL)
        headers = []
        for snapshot in _snapshots(path / _SNAPSHOTS):
            if snapshot.header.cluster_id != meta.cluster_id:
                raise WrongDataDir(f"{path} contains a snapshot of cluster {snapshot.header.cluster_id}")
            headers.append(snapshot.header)
    except OSError as error:
        raise DiskFailed(f"reading {path}: {error.strerror or error}") from error
    covered = headers[-1].index if headers else 0
    if log.first_index > covered + 1:
        raise Corrupt(
            f"{path}: the log starts at index {log.first_index} and the newest snapshot ends at {covered}: "
            "entries between them are missing. Restart this replica with --recover-from-peers."
        )
    return Found(meta.node_id, meta.cluster_id, meta.recovering, log, tuple(headers))


def read_state(path: Path) -> State:
    """Return the state after all entries of a stopped replica, committed or not. Raises the errors of `verify`."""
    verify(path)
    state, _ = _replayed(path)
    return state


def prepare_rebuild(path: Path | str, *, cluster_id: str, node_id: str) -> str:
    """Prepare a start with --recover-from-peers. Returns a description of what was found and done.

    Intact data is kept; corrupt data is moved to set-aside-N. Without data, the directory is marked, so that the
    replica neither votes nor acknowledges until its peers have readmitted it. Raises the errors of DataDir.open and
    verify, except Corrupt.
    """
    path, why = Path(path), "there is no data"
    try:
        if read_meta(path) is None:
            _set_unowned_aside(path)
        elif verify(path).log.records > 0:
            return "the data is intact, and is used"
    except Corrupt as error:
        why = str(error)
        _drop_unreadable_meta(path)
    try:
        with DataDir.open(path, cluster_id=cluster_id, node_id=node_id) as directory:
            aside = directory.set_aside()
    except OSError as error:
        raise DiskFailed(f"{path}: {error.strerror or error}") from error
    kept = f"; the old data is kept in {aside}" if aside else ""
    return f"rebuilding the data from the peers, because {why}{kept}"


def new_cluster(path: Path | str) -> Found:
    """Make the replica of a data directory the only voter. Blocks.

    All entries of its log are committed by this. The old files are kept in set-aside-N. The new log continues
    RESTORE_EPOCH_GAP above the last index. Returns what was found. Raises the errors of verify and DataDir.open.
    """
    path = Path(path)
    report = verify(path)
    if report.recovering:
        raise WrongDataDir(
            f"{path} is incomplete, because a rebuild or a recovery has not finished; "
            "its previous data is in a subdirectory set-aside-N. Use another replica's directory"
        )
    with DataDir.open(path, cluster_id=report.cluster_id, node_id=report.node_id) as directory:
        state, term = _replayed(path)
        state = _alone(state, report.node_id)
        header = header_of(
            state,
            term=state.term,
            voters=[report.node_id],
            cluster_id=report.cluster_id,
            index=state.index + RESTORE_EPOCH_GAP,
        )
        directory.set_aside()
        start_from(directory, header, state, term=term)
        directory.recovered()
        own_address = directory.addresses().get(report.node_id)
        directory.remember_addresses({report.node_id: own_address} if own_address else {})
    return report


def start_from(directory: DataDir, header: Header, state: State, *, term: int) -> None:
    """Initialize an empty data directory with a snapshot and an empty log. Raises DiskFull, DiskFailed.

    Args:
        term: The log's minimum term. It is raised to the snapshot's, so that no new entry has an older term.
    """
    directory.require(version_of(state))
    with closing(RealDisk(directory.snapshot_path)) as disk:
        save(disk, header, state)
    meta = directory.meta
    with closing(
        Wal.open(RealDisk(directory.wal_path), cluster_id=meta.cluster_id, node_id=meta.node_id)
    ) as wal:
        wal.setCurrentTerm(max(term, header.term), None)


# --- private ------------------------------------------------------------------------------------


def _snapshots(path: Path) -> Iterable[Snapshot]:
    if not path.is_dir():
        return
    with closing(RealDisk(path)) as disk:
        for name in snapshot_names(disk):
            yield load(disk, name)


def _drop_unreadable_meta(path: Path) -> None:
    """Rename a corrupt meta.json, because the directory cannot be opened with it."""
    try:
        read_meta(path)
    except Corrupt:
        _set_unowned_aside(path)  # first, so that a retry after an interruption finds the corrupt file again
        os.replace(path / "meta.json", path / "meta.json.corrupt")
        sync_dir(path)


def _set_unowned_aside(path: Path) -> None:
    """Move log and snapshots aside, because DataDir.open refuses them if meta.json does not name their owner."""
    for name in (_WAL, _SNAPSHOTS):
        if (path / name).is_dir() and any((path / name).iterdir()):
            _move_aside(path, name)


def _move_aside(path: Path, name: str) -> None:
    number = 1
    while (path / f"set-aside-unowned-{number}" / name).exists():
        number += 1
    aside = path / f"set-aside-unowned-{number}"
    aside.mkdir(mode=0o700, exist_ok=True)
    (path / name).rename(aside / name)
    sync_dir(aside)
    sync_dir(path)


def _replayed(path: Path) -> tuple[State, int]:
    """Replay a data directory's log, committed or not, on top of its snapshot.

    Return the state and the current term.
    """
    with closing(RealDisk(path / _WAL)) as logs, closing(RealDisk(path / _SNAPSHOTS)) as snapshots:
        snapshot, recovered = load_latest(snapshots), recover(logs)
        machine = StateMachine(snapshot.state) if snapshot else StateMachine()
        index, term = (snapshot.header.index, snapshot.header.term) if snapshot else (0, 0)
        for position in range(_position_after(recovered.log, index, term), len(recovered.log)):
            payload, index, term = recovered.log.entry(position)
            if payload[:1] == REGULAR:
                machine.apply(index, term, payload[1:])
    return machine.state.at(index, term), recovered.term


def _position_after(log: LogEntries, index: int, term: int) -> int:
    """The position of the first log entry after the snapshot. If the log contradicts the snapshot, its end: it is then
    a stale log that the snapshot should have replaced (see core_start.align), and its later entries are invalid."""
    at = index - log.first_index
    stale = 0 <= at < len(log) and log.term(at) != term
    return len(log) if stale else max(0, at + 1)


def _alone(state: State, node_id: str) -> State:
    """The state with this replica as the only member, so that it connects to no replica of the old cluster, even if
    one is configured."""
    stored = state.get(RECORD_KEY)
    # The replica states its address itself.
    record = {ALL_OTHERS: Entry("", Wanted.REMOVED), node_id: Entry(DEFAULT_LISTEN, Wanted.VOTER)}
    created_ms = stored.created_ms if stored else state.log_time_ms
    kept = Record(RECORD_KEY, membership_record.encode(record), state.index, created_ms, state.log_time_ms)
    return replace(state, records=state.records.put(kept))
