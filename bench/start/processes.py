"""Starts a command or a replica of one checkout, and measures it."""

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import NamedTuple

from bench.harness import cpu_s
from chaos.commands import cli_module
from chaos.minimal_settings import LOOPBACK
from dp.ports import free_ports
from raftmesh.demo.launcher import replica_command

READY_S = 300.0
POLL_S = 0.005
# The modules of third-party libraries that a replica has imported when it is ready.
_LIST_LIBRARIES = """
import sys, {cli}.processes.run, cp.process.single_process
print(*(name for name, module in sys.modules.items() if "-packages/" in (getattr(module, "__file__", "") or "")))
"""
_IMPORT_AND_WAIT = """
import sys
for name in sys.argv[1:]:
    __import__(name)
print(flush=True)
input()
"""


class Started(NamedTuple):
    """From the start of a process until it is ready: seconds, and seconds of CPU time."""

    seconds: float
    cpu_s: float


@dataclass(frozen=True, slots=True)
class Checkout:
    """source: the code to run. home: the home directory of its processes."""

    source: Path
    home: Path

    @property
    def program(self) -> tuple[str, ...]:
        """The command `raftmesh` of this build."""
        return sys.executable, "-m", cli_module(self.source)

    def environment(self) -> dict[str, str]:
        """Without the variables of the caller: PYTHONDONTWRITEBYTECODE would make each start compile everything."""
        return {"HOME": str(self.home), "PATH": os.environ["PATH"], "PYTHONPATH": str(self.source)}

    def command_cpu_s(self, command: Sequence[str], statuses: Sequence[int] = (0,)) -> float:
        """CPU time of a command, in seconds. Raises AssertionError if it exits with another status."""
        with subprocess.Popen(
            command, env=self.environment(), cwd=self.home, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
        ) as process:
            assert process.stderr is not None
            errors = process.stderr.read().decode()
            _, status, used = os.wait4(process.pid, 0)
        assert os.waitstatus_to_exitcode(status) in statuses, f"{' '.join(command)}: {errors[-600:]}"
        return used.ru_utime + used.ru_stime

    def libraries(self) -> list[str]:
        """The modules of third-party libraries that a replica imports."""
        command = [sys.executable, "-c", _LIST_LIBRARIES.format(cli=cli_module(self.source))]
        return subprocess.check_output(command, env=self.environment(), cwd=self.home, text=True).split()

    def imported(self, modules: Sequence[str]) -> tuple[Started, float]:
        """The start of a process that only imports these modules, and its resident memory in MB."""
        began = time.perf_counter()
        with subprocess.Popen(
            [sys.executable, "-c", _IMPORT_AND_WAIT, *modules],
            env=self.environment(),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as process:
            assert process.stdout is not None
            process.stdout.readline()
            found = Started(time.perf_counter() - began, cpu_s(process.pid)), resident_mb(process.pid)
            process.communicate(b"\n")
        return found

    @contextlib.contextmanager
    def replica(self, data_dir: Path) -> Iterator[Replica]:
        """A cluster of one replica, with default settings but for its ports; yields when it is ready."""
        (port,) = free_ports(1)
        settings = LOOPBACK | {
            "RAFTMESH_API_SERVER_HTTP_PORT": str(port),
            "RAFTMESH_API_SERVER_HTTPS_ENABLED": "true",
            "RAFTMESH_API_SERVER_HTTPS_INTERFACE": "127.0.0.1",
            "RAFTMESH_API_SERVER_HTTPS_PORT": "0",
            "RAFTMESH_RAFT_DATA_DIR": str(data_dir),
        }
        began = time.perf_counter()
        with (self.home / "log").open("ab") as log:
            process = subprocess.Popen(
                replica_command(program=self.program),
                env=self.environment() | settings,
                cwd=self.home,
                stderr=log,
            )
        try:
            wait_for(port, "/ready", process)
            yield Replica(process, port, Started(time.perf_counter() - began, cpu_s(process.pid)))
        finally:
            process.kill()
            process.wait()


class Replica(NamedTuple):
    """A replica that is ready. port: of its API."""

    process: subprocess.Popen[bytes]
    port: int
    started: Started


def wait_for(port: int, path: str, process: subprocess.Popen[bytes]) -> None:
    """Wait until a GET is answered with 200. Raises AssertionError."""
    deadline = time.monotonic() + READY_S
    while True:
        with contextlib.suppress(OSError), contextlib.closing(HTTPConnection("127.0.0.1", port)) as api:
            api.request("GET", path)
            if api.getresponse().status == 200:
                return
        assert process.poll() is None, f"the replica has ended with status {process.returncode}"
        assert time.monotonic() < deadline, f"timeout: GET {path}"
        time.sleep(POLL_S)


def resident_mb(pid: int) -> float:
    """The resident memory of a process (proc(5), statm)."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 1e6
