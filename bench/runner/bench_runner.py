"""`raftmesh dp run` beside kuma-dp (KUMA_DP, the path of one of Kuma 2.14), in turns, with the same Envoy.

Both join the same control plane, of raftmesh. Measured are the seconds from the start of the program until Envoy passes
a request to the application, and the memory and CPU time of the runner alone, without Envoy, while nothing happens.
"""

from __future__ import annotations

import http.client
import json
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from bench.harness import Report, cpu_s
from bench.zones.control_planes import HOST, ControlPlane, a_zone
from dp.envoy.process import find_envoy
from dp.ports import free_ports

ROUNDS = 9
IDLE_S = 60.0
SETTLED_S = 5.0  # until a runner that has just started does nothing more
START_S = 60.0
POLL_S = 0.005
OURS, CACHING, KUMAS = "raftmesh dp run", "raftmesh dp run --cache-dir", "kuma-dp"


def run(report: Report) -> None:
    programs = {OURS: [str(Path(sys.executable).with_name("raftmesh")), "dp", "run"]}
    programs[CACHING] = programs[OURS]
    if kuma_dp := os.environ.get("KUMA_DP"):
        programs[KUMAS] = [kuma_dp, "run"]
    else:
        report.note("KUMA_DP is not set: only raftmesh is measured")
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-runner-")))
        cp = stack.enter_context(a_zone(home, "default", None))
        port = stack.enter_context(_application())
        for program, command in programs.items():  # so that all files are in memory
            with _proxy(cp, home, program, command, port):
                pass
        _starts(report, cp, home, programs, port)
        _idle(report, cp, home, programs, port)


def _starts(report: Report, cp: ControlPlane, home: Path, programs: dict[str, list[str]], port: int) -> None:
    taken: dict[str, list[float]] = {program: [] for program in programs}
    for _ in range(2 if report.quick else ROUNDS):
        for program, command in programs.items():
            with _proxy(cp, home, program, command, port) as (_, seconds):
                taken[program].append(seconds)
    medians = {program: statistics.median(each) for program, each in taken.items()}
    for program, median in medians.items():
        base = medians.get(KUMAS) if program != KUMAS else None
        report.figure(f"{program}, start until Envoy serves", median, "s", base, KUMAS)


def _idle(report: Report, cp: ControlPlane, home: Path, programs: dict[str, list[str]], port: int) -> None:
    with ExitStack() as stack:
        pids = {
            program: stack.enter_context(_proxy(cp, home, program, command, port))[0]
            for program, command in programs.items()
        }
        time.sleep(SETTLED_S)
        start, before = time.perf_counter(), {program: cpu_s(pid) for program, pid in pids.items()}
        time.sleep(IDLE_S / 10 if report.quick else IDLE_S)
        spent = time.perf_counter() - start
        for program, pid in pids.items():
            report.figure(f"{program}, CPU", (cpu_s(pid) - before[program]) / spent * 100, "% of a core")
            for name, field in (
                ("resident memory", "Rss:"),
                ("proportional memory", "Pss:"),
                ("private memory", "Private_Dirty:"),
            ):
                report.figure(f"{program}, {name}", _memory_mb(pid, field), "MB")


@contextmanager
def _proxy(
    cp: ControlPlane, home: Path, program: str, command: list[str], application: int
) -> Iterator[tuple[int, float]]:
    """Run a proxy; yields its process ID, and the seconds until Envoy served a request."""
    (inbound,) = free_ports(1)
    name = f"{program.split()[0]}-{inbound}"
    directory = home / name
    directory.mkdir(mode=0o700)
    tags = {"kuma.io/service": name, "kuma.io/protocol": "http"}
    networking = {
        "address": HOST,
        "inbound": [{"port": inbound, "servicePort": application, "serviceAddress": HOST, "tags": tags}],
    }
    dataplane = {"type": "Dataplane", "mesh": "default", "name": name, "networking": networking}
    (directory / "dataplane.yaml").write_text(json.dumps(dataplane))
    arguments = [
        *("--cp-address", f"https://{HOST}:{cp.ports['DP_SERVER']}", "--skip-verify", "--concurrency", "1"),
        *("--dataplane-file", str(directory / "dataplane.yaml"), "--work-dir", str(directory)),
        *("--binary-path", find_envoy(""), "--dns-enabled=false", "--drain-time", "1s"),
    ]
    if program == CACHING:
        arguments += ["--cache-dir", str(directory / "cache")]
    environment = os.environ | {"KUMA_READINESS_PORT": str(free_ports(1)[0])}
    # Like an installed package, whose modules are compiled once.
    environment |= {"PYTHONPYCACHEPREFIX": str(home / "compiled"), "PYTHONDONTWRITEBYTECODE": ""}
    with open(directory / "log", "wb") as log:
        start = time.perf_counter()
        process = subprocess.Popen([*command, *arguments], env=environment, stdout=log, stderr=log)
    try:
        while not _serves(inbound):
            assert process.poll() is None, (directory / "log").read_text()[-2000:]
            assert time.perf_counter() - start < START_S, f"{program} serves nothing: {directory / 'log'}"
            time.sleep(POLL_S)
        yield process.pid, time.perf_counter() - start
    finally:
        process.terminate()
        process.wait()


def _serves(port: int) -> bool:
    connection = http.client.HTTPConnection(HOST, port, timeout=5)
    try:
        connection.request("GET", "/")
        return connection.getresponse().status == 200
    except (OSError, http.client.HTTPException):
        return False
    finally:
        connection.close()


@contextmanager
def _application() -> Iterator[int]:
    """A service that answers every request; yields its port."""

    class Answers(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()

        def log_message(self, format: str, *args: object) -> None:
            pass

    with ThreadingHTTPServer((HOST, 0), Answers) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


def _memory_mb(pid: int, field: str) -> float:
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(field)) / 1024
