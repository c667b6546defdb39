"""The data directory of one replica: which replica it belongs to, and a lock against a second process.

    <data>/LOCK         flock, held while the process runs; contains its pid
    <data>/meta.json    format, cluster id, node id
    <data>/wal/         the log's segments
    <data>/snapshots/   complete snapshots, and chunks of one that is being received
    <data>/addresses.json   addresses of the replicas, a cache (raftstore/membership/addresses.py)
    <data>/checkpoints.json how far the logs of the peers have been (raftstore/membership/positions.py)
    <data>/DUPLICATE        exists if the replica was found running elsewhere (raftstore/net/duplicates.py)
    <data>/admin.token      not of the store: the local token of the control plane
    <data>/discarded/       the log that the replica had before it was last removed
    <data>/set-aside-N/     the content before a rebuild or a recovery (raftstore/replica/offline_recovery.py)

If the wrong node replays a log, that node votes twice; two processes that append to one
log destroy it. Both are checked before anything is read.
"""

import errno
import fcntl
import json
import logging
import os
import shutil
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from itertools import count
from pathlib import Path

import msgspec

from raftmesh_base.private_files import remove_unfinished, sync_dir, write_private
from raftstore.build import FIRST_VERSION, check_supported
from raftstore.errors import Corrupt, DataDirInUse, WrongDataDir
from raftstore.log.inspect import verify

_LOCK, _META, _WAL, _SNAPSHOTS, _ADDRESSES = "LOCK", "meta.json", "wal", "snapshots", "addresses.json"
_DUPLICATE = "DUPLICATE"
DISCARDED = "discarded"
_CHECKPOINTS = "checkpoints.json"

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Meta:
    """The contents of a data directory's meta.json: its owner, format and recovery state.

    Attributes:
        format: The cluster version of its log (raftstore/state/cluster_version.py).
        recovering: Whether the log is being rebuilt from the peers. The replica has lost its vote, so it must neither
            vote nor count for a quorum until it has caught up.
        outdated: Whether a peer has seen this replica with a later log. The same restriction then applies.
    """

    cluster_id: str
    node_id: str
    format: int = FIRST_VERSION
    recovering: bool = False
    outdated: bool = False


class DataDir:
    """An open, locked data directory. Made by `DataDir.open`; close() releases the lock."""

    def __init__(self, path: Path, meta: Meta, lock: int) -> None:
        self.path = path
        self.meta = meta
        self.wal_path = path / _WAL
        self.snapshot_path = path / _SNAPSHOTS
        self._lock = lock

    @classmethod
    def open(cls, path: Path | str, *, cluster_id: str, node_id: str) -> DataDir:
        """Lock the directory, after creating it if needed, and check that it belongs to this node.

        Raises DataDirInUse, WrongDataDir, Corrupt (unreadable meta.json), OSError.
        """
        path = Path(path)
        # Taking the lock writes to the directory, and one of an unsupported version must stay untouched.
        read_meta(path)
        _make(path, 0o700)
        lock = _take_lock(path)
        try:
            meta = read_meta(path)
            if meta is None:
                _refuse_foreign_content(path)
                meta = Meta(cluster_id, node_id)
                _write_meta(path, meta)
            check_owner(path, meta, cluster_id, node_id)
            for name in (_WAL, _SNAPSHOTS):
                (path / name).mkdir(mode=0o700, exist_ok=True)
            remove_unfinished(path / _CHECKPOINTS)
            sync_dir(path)
        except BaseException:
            os.close(lock)
            raise
        return cls(path, meta, lock)

    def set_aside(self) -> Path | None:
        """Move log and snapshots to another directory, so that they can be rebuilt from the peers.

        Returns that directory, or None when there was nothing. Sets meta.recovering until recovered().
        """
        self.meta = replace(self.meta, recovering=True, outdated=False)
        _write_meta(self.path, self.meta)  # first: an interrupted rebuild must not vote either
        (self.path / _DUPLICATE).unlink(missing_ok=True)
        if not any(self.wal_path.iterdir()) and not any(self.snapshot_path.iterdir()):
            return None
        numbered = (self.path / f"set-aside-{number}" for number in count(1))
        aside = next(path for path in numbered if not path.exists())
        aside.mkdir(mode=0o700)
        for source in (self.wal_path, self.snapshot_path):
            source.rename(aside / source.name)
            source.mkdir(mode=0o700)
        sync_dir(aside)
        sync_dir(self.path)
        return aside

    def recovered(self) -> None:
        """Record that the replica has caught up with its peers and may vote again."""
        self.meta = replace(self.meta, recovering=False, outdated=False)
        _write_meta(self.path, self.meta)

    def mark_as_outdated(self) -> None:
        """Record durably that the disk was reverted to an earlier state, until `recovered` is called.

        Raises OSError.
        """
        self.meta = replace(self.meta, outdated=True)
        _write_meta(self.path, self.meta)

    def mark_as_duplicate(self, reason: str) -> None:
        """Mark the directory as a copy of a replica, so that it cannot start until it is rebuilt. Raises OSError."""
        (self.path / _DUPLICATE).write_text(reason)
        sync_dir(self.path)

    def check_not_duplicate(self) -> None:
        """Raise WrongDataDir if the directory is marked as a duplicate."""
        mark = self.path / _DUPLICATE
        if mark.exists():
            raise WrongDataDir(
                f"an earlier start with {self.path} was refused: {mark.read_text(errors='replace')}. "
                "If the other host is permanently lost, see `raftmesh docs operations/backup#a-lost-quorum`"
            )

    def require(self, version: int) -> None:
        """Raise the directory's recorded cluster version, so that older builds reject it. Raises TooOld, OSError."""
        check_supported(version, str(self.path))
        if version > self.meta.format:
            meta = replace(self.meta, format=version)
            _write_meta(self.path, meta)
            self.meta = meta

    @property
    def recovering(self) -> bool:
        """Whether the log is being rebuilt from the peers."""
        return self.meta.recovering

    @property
    def outdated(self) -> bool:
        """Whether the disk was found to be reverted, and the replica has not been readmitted since."""
        return self.meta.outdated

    def checkpoints(self) -> dict[str, tuple[int, int, int]]:
        """Return each peer's last known term, commit index and entry checksum; none if the file is unreadable."""
        try:
            saved = (self.path / _CHECKPOINTS).read_bytes()
            return msgspec.json.decode(saved, type=dict[str, tuple[int, int, int]])
        except OSError, msgspec.DecodeError:
            return {}

    def save_checkpoints(self, checkpoints: Mapping[str, tuple[int, int, int]]) -> None:
        """Durably replace the saved log positions of the peers, which reveal reverted disks. Raises OSError."""
        write_private(self.path / _CHECKPOINTS, msgspec.json.encode(checkpoints))

    def addresses(self) -> dict[str, str]:
        """Return the cached HOST:PORT of each replica by ID; none if the cache is missing or unreadable."""
        return read_addresses(self.path)

    def remember_addresses(self, known: Mapping[str, str]) -> None:
        """Write the cache of replica addresses. A failure, for example on a full disk, is only logged."""
        file = self.path / _ADDRESSES
        try:
            write_private(file, json.dumps(known, indent=2).encode(), mode=0o644, durable=False)
        except OSError as error:
            log.warning("%s cannot be written: %s", file, error.strerror or error)

    def close(self) -> None:
        if self._lock >= 0:
            os.close(self._lock)  # releases the flock
            self._lock = -1

    def __enter__(self) -> DataDir:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def discard(path: Path) -> None:
    """Remove a stopped replica's Raft data. Raises OSError.

    If it has a log, the files are moved to the folder DISCARDED instead, and replace that folder's contents.
    """
    aside = path / DISCARDED
    is_kept = _has_log(path)
    if is_kept:
        shutil.rmtree(aside, ignore_errors=True)
        aside.mkdir(mode=0o700)
        log.warning("the earlier data of this replica is kept in %s", aside)
    # meta.json first: whatever an interruption leaves is then not taken for intact data.
    for name in (_META, _WAL, _SNAPSHOTS, _ADDRESSES, _CHECKPOINTS, _DUPLICATE):
        entry = path / name
        if entry.exists() and is_kept:
            entry.rename(aside / name)
        elif entry.is_dir():
            shutil.rmtree(entry)
        else:
            entry.unlink(missing_ok=True)
    if path.exists():
        sync_dir(path)


def read_addresses(path: Path | str) -> dict[str, str]:
    """Return the last known HOST:PORT of each replica; none if there is no usable cache. Takes no lock."""
    try:
        return msgspec.json.decode((Path(path) / _ADDRESSES).read_bytes(), type=dict[str, str])
    except OSError, msgspec.DecodeError:
        return {}


def read_meta(path: Path | str) -> Meta | None:
    """Return the identity of a data directory, or None for a new one. Takes no lock. Raises Corrupt, WrongDataDir."""
    file = Path(path) / _META
    try:
        data = json.loads(file.read_bytes())
        check_supported(data["format"], str(path))
        return Meta(
            cluster_id=str(data["cluster_id"]),
            node_id=str(data["node_id"]),
            format=data["format"],
            recovering=bool(data["recovering"]),
            outdated=bool(data.get("outdated")),
        )
    except FileNotFoundError:
        return None
    except (ValueError, KeyError, TypeError) as error:
        raise Corrupt(f"{file} cannot be read ({error!r}): restore it, or rebuild this replica") from error


def _has_log(path: Path) -> bool:
    """Return whether a directory has a snapshot or a log entry. A term and a vote do not depend on the version."""
    if any((path / _SNAPSHOTS).glob("*.snap")):
        return True
    try:
        # Every log begins with a placeholder entry of term 0.
        return (path / _WAL).is_dir() and verify(path / _WAL).last_term > 0
    except Corrupt:
        return True


def _make(path: Path, mode: int = 0o777) -> None:
    """Create a directory and its parents durably: synced files are lost if their directory's name is lost."""
    if path.is_dir():
        return
    _make(path.parent)
    path.mkdir(mode=mode, exist_ok=True)
    sync_dir(path.parent)


def check_owner(path: Path, meta: Meta, cluster_id: str, node_id: str) -> None:
    """Raise WrongDataDir if a directory belongs to another cluster or replica."""
    # The id of a cluster is that of its CA, or the node id without one; so data moves by backup and restore only.
    remedy = "to move the data into a new cluster, use `raftmesh backup` and `raftmesh restore`"
    for what, actual, wanted, alternative in (
        ("cluster", meta.cluster_id, cluster_id, remedy),
        ("node", meta.node_id, node_id, f"or set the node id to {meta.node_id!r}"),
    ):
        if actual != wanted:
            raise WrongDataDir(
                f"{path} belongs to {what} {actual!r}, but this replica is configured as {wanted!r}: "
                f"use another data directory; {alternative}"
            )


def _refuse_foreign_content(path: Path) -> None:
    held = [p.name for p in path.iterdir() if p.name in (_WAL, _SNAPSHOTS) and any(p.iterdir())]
    if held:
        raise Corrupt(f"{path} contains {' and '.join(sorted(held))} but no {_META}: restore that file")


def _take_lock(path: Path) -> int:
    fd = os.open(path / _LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        pid = os.pread(fd, 32, 0).decode("ascii", "replace").strip() or "unknown"
        os.close(fd)
        if error.errno not in (errno.EWOULDBLOCK, errno.EAGAIN):
            raise
        raise DataDirInUse(
            f"{path} is in use by process {pid}: stop that process, or give this replica its own directory"
        ) from None
    os.ftruncate(fd, 0)
    os.pwrite(fd, f"{os.getpid()}\n".encode(), 0)
    return fd


def _write_meta(path: Path, meta: Meta) -> None:
    content = json.dumps(asdict(meta), indent=2) + "\n"
    write_private(path / _META, content.encode(), mode=0o644)
