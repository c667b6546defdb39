"""The offline commands read the files of every release, and a start that fails leaves these files as they are."""

import json
import os
import subprocess

import msgspec
import pytest

from mesh.records import RECORDS
from mesh.records.record import RECORD_KIND
from raftmesh.demo.launcher import THIS_BUILD, replica_command
from raftstore import build
from raftstore.replica.offline_recovery import read_state
from raftstore.service.backup import read_backup
from tests.support.stored_clusters import VERSIONS, extract, view_of

pytestmark = pytest.mark.slow


def raftmesh(*arguments, **environ):
    command = [*THIS_BUILD, *map(str, arguments)]
    return subprocess.run(
        command, env={**os.environ, **environ}, capture_output=True, text=True, timeout=120, check=False
    )


def content_of(path):
    return {entry: entry.read_bytes() if entry.is_file() else None for entry in path.rglob("*")}


@pytest.mark.parametrize("version", VERSIONS)
async def test_every_record_of_every_release_is_readable(tmp_path, version):
    extract(version, tmp_path)
    states = [(read_state(data), data.parent) for data in tmp_path.glob("*/data")]
    states += [(read_backup(file).state, file.parent) for file in tmp_path.glob("*/backup")]
    assert len(states) == 8
    for state, home in states:
        view = await view_of(state, home)
        unknown = []
        for stored in view.list(RECORD_KIND):
            record = next((record for record in RECORDS if record.matches(stored.key)), None)
            if record is None:
                unknown.append(stored.name)
            elif record.value_type is not str:
                # Unlike `Record.get`, this has no substitute for an unreadable value.
                msgspec.json.decode(stored.spec.config, type=record.value_type)
        assert unknown == (["zone-link-without-token.kuma"] if (version, home.name) == (1, "global") else [])


@pytest.mark.parametrize(
    "version", [pytest.param(each, marks=[pytest.mark.long] * (each > 1)) for each in VERSIONS]
)
def test_the_offline_commands_read_every_format(tmp_path, version):
    extract(version, tmp_path)
    data = tmp_path / "east-1" / "data"
    before = content_of(data)
    assert raftmesh("log", "verify", data).returncode == 0
    dump = raftmesh("log", "dump", data)
    assert dump.returncode == 0 and "identity-transition" in dump.stdout
    assert content_of(data) == before

    (backup,) = tmp_path.glob("east-*/backup")
    keys = str(backup.with_name("keys"))
    restore = ("restore", backup, f"--data-dir={tmp_path}/new", "--user-token-key=keep")
    assert raftmesh(*restore, RAFTMESH_ENCRYPTION_KEY_FILE=keys).returncode == 0
    assert set(read_state(tmp_path / "new").scan()) == set(read_backup(backup).state.scan())


def damage(file):
    data = bytearray(file.read_bytes())
    data[len(data) // 3] ^= 1
    file.write_bytes(data)


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ("key", "is encrypted"),
        ("snapshot", "is corrupt"),
        ("log", "corrupt"),
        ("node", "belongs to"),
        ("release", "run a newer release"),
    ],
)
def test_a_start_that_fails_changes_no_byte(tmp_path, fault, message):
    extract(1, tmp_path)
    data = tmp_path / "single" / "data"
    environ = {
        "RAFTMESH_RAFT_DATA_DIR": str(data),
        "RAFTMESH_RAFT_NODE_ID": "other" if fault == "node" else "single",
        "RAFTMESH_ENCRYPTION_KEY_FILE": "" if fault == "key" else str(data.with_name("keys")),
    }
    if fault == "snapshot":
        damage(max(data.glob("snapshots/*.snap")))
    elif fault == "log":
        damage(max(data.glob("wal/*.wal")))
    elif fault == "release":
        meta = data / "meta.json"
        meta.write_text(json.dumps(json.loads(meta.read_text()) | {"format": build.VERSION + 1}))
    before = content_of(data)
    ended = raftmesh(*replica_command(program=()), **environ)
    assert ended.returncode == os.EX_CONFIG and message in ended.stderr, ended.stderr
    assert content_of(data) == before
