"""The real command meets a full disk or a closed pipe, or is killed."""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest

from chaos.waiting import eventually
from raftmesh.demo.launcher import THIS_BUILD, replica_command
from tests.support.cp.worker import Api

pytestmark = [pytest.mark.slow, pytest.mark.process]


async def ended(*arguments: str, stdout: int = subprocess.DEVNULL, **environ: str) -> tuple[int | None, str]:
    process = await asyncio.create_subprocess_exec(
        *THIS_BUILD, *arguments, stdout=stdout, stderr=subprocess.PIPE, env=os.environ | environ
    )
    _, errors = await process.communicate()
    return process.returncode, errors.decode()


@pytest.mark.parametrize("command", ["export", "get meshes", "--version"])
async def test_output_that_cannot_be_written_is_one_line_and_a_failure(open_api: Api, command: str) -> None:
    await open_api.mesh("m")
    with open("/dev/full", "wb") as full:
        status, errors = await ended(
            *command.split(), stdout=full.fileno(), RAFTMESH_CP_ADDRESS=open_api.base
        )
    assert status == 1 and "Traceback" not in errors and "Exception" not in errors
    assert errors.splitlines()[-1] == "Error: the output is incomplete: No space left on device"


async def test_a_reader_that_stops_early_is_no_failure(open_api: Api) -> None:
    reading, writing = os.pipe()
    os.close(reading)
    with open(writing, "wb") as pipe:
        assert await ended("get", "meshes", stdout=pipe.fileno(), RAFTMESH_CP_ADDRESS=open_api.base) == (
            0,
            "",
        )


async def test_the_next_backup_removes_the_file_of_a_killed_one(tmp_path: Path) -> None:
    silent = []
    async with await asyncio.start_server(lambda *streams: silent.append(streams), "127.0.0.1", 0) as server:
        address = f"--cp-address=http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        killed = await asyncio.create_subprocess_exec(*THIS_BUILD, "backup", address, f"-o{tmp_path}/monday")
        await eventually(lambda: silent, "the backup has begun")
        killed.kill()
        await killed.wait()
        silent[0][1].close()
    assert list(tmp_path.glob(".monday.*"))
    await ended("backup", address, f"-o{tmp_path}/tuesday")
    assert not list(tmp_path.glob(".*.tmp"))


async def test_a_start_after_a_killed_restore_names_it_and_the_remedy(tmp_path: Path) -> None:
    backup, data_dir = tmp_path / "backup", tmp_path / "data"
    os.mkfifo(backup)
    killed = await asyncio.create_subprocess_exec(
        *THIS_BUILD, "restore", str(backup), f"--data-dir={data_dir}"
    )
    with await asyncio.to_thread(backup.open, "wb"):
        killed.kill()
        await killed.wait()
    ports = (
        "API_SERVER_HTTP",
        "API_SERVER_HTTPS",
        "DP_SERVER",
        "DIAGNOSTICS_SERVER",
        "MONITORING_ASSIGNMENT_SERVER",
    )
    environ = {f"RAFTMESH_{name}_PORT": "0" for name in ports}
    async with asyncio.timeout(60):
        status, errors = await ended(
            *replica_command(program=()), RAFTMESH_RAFT_DATA_DIR=str(data_dir), **environ
        )
    assert status == os.EX_CONFIG
    assert "a restore was interrupted; delete the data directory, and repeat `raftmesh restore`" in errors
