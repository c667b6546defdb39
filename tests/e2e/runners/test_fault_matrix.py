"""One case of the fault matrix. `make fault-matrix` runs all."""

import pytest

from tests.fault_matrix.__main__ import main

UNSUPPORTED = 2


def test_runners_start_with_a_read_only_disk() -> None:
    status = main(["--case=disk-is-read-only,on-demand,bound-token,MeshIdentity,MeshJWT,cache"])
    if status == UNSUPPORTED:
        pytest.skip("this machine cannot run the fault matrix")
    assert status == 0
