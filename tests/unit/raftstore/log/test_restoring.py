"""A restore that fails keeps a replica from starting, unless it has written nothing."""

import pytest

from raftstore.errors import WrongDataDir
from raftstore.log.restoring import check_restored, restoring


def test_a_restore_that_has_begun_to_write_blocks_the_start_until_it_is_repeated(tmp_path):
    with pytest.raises(OSError, match="full"), restoring(tmp_path):
        (tmp_path / "LOCK").touch()
        raise OSError("full")
    with pytest.raises(WrongDataDir, match="interrupted"):
        check_restored(tmp_path)
    with restoring(tmp_path):
        pass
    check_restored(tmp_path)


def test_a_refused_backup_leaves_no_directory(tmp_path):
    with pytest.raises(ValueError, match="corrupt"), restoring(tmp_path / "data"):
        raise ValueError("corrupt")
    assert not (tmp_path / "data").exists()
