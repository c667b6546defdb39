"""A stopped replica's data: what is checked, what is set aside, and what a lost quorum leaves."""

from pathlib import Path

import pytest

from raftstore.codec import encode_batch
from raftstore.consensus.entry_types import NO_OP, REGULAR, Change
from raftstore.errors import Corrupt, WrongDataDir
from raftstore.limits import RESTORE_EPOCH_GAP
from raftstore.log import RealDisk, Wal
from raftstore.log.data_directory import DataDir, read_meta
from raftstore.replica.offline_recovery import new_cluster, prepare_rebuild, verify
from raftstore.service.backup import restore
from raftstore.state.machine import StateMachine
from raftstore.state.membership_record import ALL_OTHERS, RECORD_KEY, Entry, Wanted, decode, encode
from raftstore.state.records import State
from raftstore.state.snapshot import header_of, load_latest, save
from raftstore.types import Key, Put, Txn
from tests.support.raftstore.state.snapshot import write_backup

IDS = {"cluster_id": "c1", "node_id": "n1"}
ADD = Change.of("add", "n4", frozenset({"n1", "n2", "n3"}))


def command(name: str, value: bytes = b"v") -> bytes:
    return REGULAR + encode_batch(5, [Txn((Put(Key("Thing", "default", name), value),), request_id=name)])


def roster_of(**lines: Entry) -> bytes:
    return REGULAR + encode_batch(5, [Txn((Put(RECORD_KEY, encode(lines)),), request_id="record")])


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """A directory with a log of six entries, of which the first three are known to be committed."""
    path = tmp_path / "data"
    with DataDir.open(path, **IDS) as directory:
        wal = Wal.open(RealDisk(directory.wal_path), cluster_id="c1", node_id="n1")
        wal.setCurrentTerm(4, "n2")
        wal.flush()
        record = roster_of(n1=Entry("h1:1", Wanted.VOTER), n4=Entry("h4:1", Wanted.VOTER))
        payloads = [NO_OP, command("a"), record, ADD.encode(), command("b"), command("tail")]
        for index, payload in enumerate(payloads, 1):
            wal.add(payload, index, 3)
        wal.setRaftCommitIndex(3)
        wal.flush()
        wal.close()
    return path


def segment(path: Path) -> Path:
    (found,) = (path / "wal").glob("*.wal")
    return found


def flip(path: Path, offset: int) -> None:
    content = bytearray(path.read_bytes())
    content[offset] ^= 1
    path.write_bytes(bytes(content))


def test_verify_describes_an_intact_data_directory(data: Path) -> None:
    found = verify(data)
    assert (found.node_id, found.cluster_id, found.recovering) == ("n1", "c1", False)
    assert (found.log.last_index, found.log.term, found.log.vote, found.snapshots) == (6, 4, "n2", ())


def test_verify_reports_the_last_entry_term_and_not_the_election_term(data: Path) -> None:
    """It voted in term 4, whose leader's entries it never got: one that has them holds more."""
    assert verify(data).log.term == 4 and verify(data).last == (3, 6)
    state = State(index=9, term=3)
    save(RealDisk(data / "snapshots"), header_of(state, term=3, voters=["n1"], cluster_id="c1"), state)
    assert verify(data).last == (3, 9), "of a snapshot that is ahead of the log"


@pytest.mark.slow
def test_verify_reports_any_flipped_log_byte_as_corruption_or_a_torn_tail(data: Path) -> None:
    size = segment(data).stat().st_size
    for offset in range(0, size, 7):
        flip(segment(data), offset)
        try:
            found = verify(data)
        except Corrupt, WrongDataDir:
            pass
        else:
            assert found.log.torn, f"the flip at {offset} of {size} passed as whole"
        flip(segment(data), offset)
    assert verify(data).log.last_index == 6


def test_a_damaged_snapshot_is_found(data: Path, tmp_path: Path) -> None:
    state = State(index=2, term=3)
    name = save(RealDisk(data / "snapshots"), header_of(state, term=3, voters=["n1"], cluster_id="c1"), state)
    assert [header.index for header in verify(data).snapshots] == [2]
    flip(data / "snapshots" / name, 40)
    with pytest.raises(Corrupt, match="corrupt at offset"):
        verify(data)


def test_a_gap_between_snapshot_and_log_is_found(tmp_path: Path) -> None:
    with DataDir.open(tmp_path, **IDS) as directory:
        wal = Wal.open(RealDisk(directory.wal_path), cluster_id="c1", node_id="n1", segment_bytes=1)
        for index in range(1, 6):
            wal.add(NO_OP, index, 1)
            wal.flush()
        wal.close()
    assert verify(tmp_path).log.segments > 2
    min((tmp_path / "wal").glob("*.wal")).unlink()
    with pytest.raises(Corrupt, match="are missing"):
        verify(tmp_path)


@pytest.mark.parametrize("name", ["nothing", "file"])
def test_verify_rejects_a_path_that_is_not_a_data_directory(tmp_path: Path, name: str) -> None:
    (tmp_path / "file").mkdir()
    with pytest.raises(WrongDataDir, match="not a data directory"):
        verify(tmp_path / name)


# --- rebuilding from the peers ----------------------------------------------------------------


def test_rebuild_leaves_intact_data_untouched(data: Path) -> None:
    before = segment(data).read_bytes()
    assert "intact" in prepare_rebuild(data, **IDS)
    assert segment(data).read_bytes() == before and not list(data.glob("set-aside*"))
    meta = read_meta(data)
    assert meta is not None and not meta.recovering


def test_rebuild_moves_corrupt_data_aside_and_marks_the_replica_recovering(data: Path) -> None:
    name = segment(data).name
    flip(segment(data), segment(data).stat().st_size // 2)
    told = prepare_rebuild(data, **IDS)
    assert "is corrupt at" in told and "set-aside-1" in told
    assert (data / "set-aside-1" / "wal" / name).exists()
    meta = read_meta(data)
    assert meta is not None and meta.recovering


def test_rebuild_marks_an_empty_disk_as_recovering(tmp_path: Path) -> None:
    """It may have voted and acknowledged before it was lost."""
    assert "there is no data" in prepare_rebuild(tmp_path / "new", **IDS)
    meta = read_meta(tmp_path / "new")
    assert meta is not None and meta.recovering


def test_rebuild_moves_a_corrupt_meta_file_and_the_log_aside_and_marks_the_replica_recovering(
    data: Path,
) -> None:
    name = segment(data).name
    (data / "meta.json").write_text("{")
    prepare_rebuild(data, **IDS)
    meta = read_meta(data)
    assert meta is not None and meta.recovering
    assert (data / "meta.json.corrupt").read_text() == "{"
    assert list(data.glob(f"set-aside-unowned-*/wal/{name}"))


def test_rebuild_moves_the_log_aside_if_the_meta_file_is_missing(data: Path) -> None:
    """Also what is left when setting aside an unreadable one is interrupted."""
    name = segment(data).name
    (data / "meta.json").unlink()
    prepare_rebuild(data, **IDS)
    meta = read_meta(data)
    assert meta is not None and meta.recovering
    assert list(data.glob(f"set-aside-unowned-*/wal/{name}"))


def test_rebuild_rejects_the_data_directory_of_another_replica_and_leaves_it_intact(data: Path) -> None:
    flip(segment(data), segment(data).stat().st_size // 2)
    with pytest.raises(WrongDataDir, match="belongs to node 'n1'"):
        prepare_rebuild(data, cluster_id="c1", node_id="n2")
    assert segment(data).exists()


# --- a lost quorum -----------------------------------------------------------------------------


def test_forcing_a_new_cluster_keeps_all_entries_and_makes_the_survivor_sole_voter(data: Path) -> None:
    name = segment(data).name
    assert new_cluster(data).log.last_index == 6
    found = verify(data)
    (header,) = found.snapshots
    index = 6 + RESTORE_EPOCH_GAP
    assert (header.index, header.term, header.voters, found.log.term) == (index, 3, ("n1",), 4)
    assert not found.recovering
    assert (data / "set-aside-1" / "wal" / name).exists()
    snapshot = load_latest(RealDisk(data / "snapshots"))
    assert snapshot is not None
    names = {record.key.name for record in snapshot.state.scan()} - {RECORD_KEY.name}
    assert names == {"a", "b", "tail"}, "also what it did not know to be committed"
    record = snapshot.state.get(RECORD_KEY)
    assert record is not None
    assert decode(record.value) == {
        ALL_OTHERS: Entry("", Wanted.REMOVED),
        "n1": Entry(":5683", Wanted.VOTER),
    }


def test_offline_recovery_ignores_stale_log_entries_superseded_by_an_installed_snapshot(data: Path) -> None:
    """Killed after the snapshot from the leader had its name, and before the log was void: entries 5 and 6
    here are of a leader that had lost."""
    disk, machine = RealDisk(data / "snapshots"), StateMachine()
    machine.apply(4, 5, command("theirs")[1:])
    save(disk, header_of(machine.state, term=5, voters=["n1", "n2"], cluster_id="c1"), machine.state)
    assert verify(data).last == (5, 4)
    disk.close()
    new_cluster(data)
    snapshot = load_latest(RealDisk(data / "snapshots"))
    assert snapshot is not None and snapshot.header.term == 5
    assert {record.key.name for record in snapshot.state.scan()} - {RECORD_KEY.name} == {"theirs"}


def test_a_recovering_replica_cannot_start_a_new_cluster(data: Path) -> None:
    with DataDir.open(data, **IDS) as directory:
        directory.set_aside()
    with pytest.raises(WrongDataDir, match="is incomplete"):
        new_cluster(data)


# --- restoring -----------------------------------------------------------------------------------


def test_a_restored_replica_knows_the_backups_term_and_forgets_its_members(tmp_path: Path) -> None:
    """Entries of an older term than the backup's could lose an election to it."""
    machine = StateMachine()
    machine.apply(8, 7, command("a")[1:])
    machine.apply(9, 7, roster_of(n2=Entry("h2:1", Wanted.VOTER))[1:])
    header = header_of(machine.state, term=7, voters=["n1", "n2"], cluster_id="old")
    write_backup(tmp_path / "file", header, machine.state)
    restore(tmp_path / "file", tmp_path / "new", cluster_id="c1", node_id="n1", voters=["n1"])
    found = verify(tmp_path / "new")
    assert found.log.term == 7 and found.snapshots[0].voters == ("n1",)
    snapshot = load_latest(RealDisk(tmp_path / "new" / "snapshots"))
    assert snapshot is not None and [record.key.name for record in snapshot.state.scan()] == ["a"]
