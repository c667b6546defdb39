"""Queries per second and response times of three DNS servers with the same names and the same name server behind them.

    dnsperf --+--> the runner's server ----+
              +--> Envoy's DNS filter -----+--> a name server
              +--> dnsmasq ----------------+

They are measured in turns. Needs the Debian packages dnsperf and dnsmasq-base.

dnsmasq has no cache here, so it forwards as many queries as the others. The rate is measured with 100 queries at a
time, and the response times at 500 queries per second.
"""

import contextlib
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from bench.dns.servers import DNSMASQ, HOST, commands, dnsmasq, free_port, running
from bench.harness import Report, cpu_s, percentile

NAMES: Final = 1_000
# Queries per second while times are measured: far below what any of them can do.
RATE: Final = 500
SECONDS: Final = 1
_TIME = re.compile(r"^> NOERROR \S+ A ([0-9.]+)$", re.MULTILINE)


class Turn(NamedTuple):
    """rate: queries per second, with 100 at a time. cpu_us: CPU time for one query. p50_ms, p99_ms: until the
    answer, at RATE queries per second."""

    rate: float
    cpu_us: float
    p50_ms: float
    p99_ms: float


def run(report: Report) -> None:
    if missing := [name for name in ("dnsperf", "dnsmasq") if not shutil.which(name)]:
        sys.exit(
            f"{' and '.join(missing)}: not installed; install the Debian packages dnsperf and dnsmasq-base"
        )
    turns = 1 if report.quick else 5
    report.note(f"{NAMES} names; {turns} turns of {SECONDS} s each; the results are medians")
    of_mesh = {f"service-{n}.svc.mesh.local": f"240.0.{n >> 8}.{n & 255}" for n in range(NAMES)}
    others = [f"host-{n}.example.org" for n in range(NAMES)]
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        directory = Path(folder)
        upstream = free_port()
        behind = dnsmasq(upstream, "--address=/example.org/10.0.0.1")
        stack.enter_context(running(behind, upstream, directory / "name-server.log"))
        servers = {}
        for name, (port, command) in commands(directory, of_mesh, upstream).items():
            process = stack.enter_context(running(command, port, directory / f"{name}.log"))
            servers[name] = (port, process)
        for title, names in (("name of the mesh", list(of_mesh)), ("other name", others)):
            queries = directory / "queries"
            queries.write_text("".join(f"{name} A\n" for name in names))
            found: dict[str, list[Turn]] = {name: [] for name in servers}
            for _ in range(turns):
                for name, (port, process) in servers.items():
                    found[name].append(measured(port, process, queries))
            _report(report, title, found)


def _report(report: Report, title: str, found: dict[str, list[Turn]]) -> None:
    def median(server: str, value: Callable[[Turn], float]) -> float:
        return statistics.median(map(value, found[server]))

    for server in found:
        for name, unit, value in (
            ("queries", "1/s", lambda turn: turn.rate),
            ("CPU for a query", "us", lambda turn: turn.cpu_us),
            ("p50", "ms", lambda turn: turn.p50_ms),
            ("p99", "ms", lambda turn: turn.p99_ms),
        ):
            base = median(DNSMASQ, value) if server != DNSMASQ else None
            report.figure(f"{title}, {server}: {name}", median(server, value), unit, base, f"{DNSMASQ}'s")


def measured(port: int, process: int, queries: Path) -> Turn:
    """One turn of a server."""
    before = cpu_s(process)
    text = _dnsperf(port, queries, "-l", str(SECONDS))
    used_s = cpu_s(process) - before
    completed = int(_number(r"Queries completed: +(\d+)", text))
    if not _TIME.search(slow := _dnsperf(port, queries, "-l", str(SECONDS), "-Q", str(RATE), "-v")):
        raise RuntimeError(f"port {port}: no query was answered: {slow[-500:]}")
    times_ms = [float(found) * 1000 for found in _TIME.findall(slow)]
    rate = _number(r"Queries per second: +([0-9.]+)", text)
    return Turn(rate, used_s / completed * 1e6, percentile(times_ms, 0.5), percentile(times_ms, 0.99))


def _dnsperf(port: int, queries: Path, *options: str) -> str:
    command = ["dnsperf", "-s", HOST, "-p", str(port), "-d", str(queries), *options]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def _number(pattern: str, text: str) -> float:
    found = re.search(pattern, text)
    assert found is not None, text
    return float(found[1])
