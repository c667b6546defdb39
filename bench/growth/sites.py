"""A replica of one checkout with the README's mesh, and the files that commands read."""

import contextlib
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import yaml

from bench.harness import cpu_s
from bench.start.bench_start import contexts
from bench.start.processes import READY_S, Checkout, Replica
from raftmesh_base.json_types import Json

# A replica is idle if it has used less than this share of a core, which is several times what its timers take.
_IDLE_SHARE = 0.04
_LOCAL_COMMANDS = ("lint", "log", "restore")


@dataclass(frozen=True, slots=True)
class Site:
    """A running replica, and the checkout whose commands call it."""

    build: Checkout
    replica: Replica

    @property
    def pid(self) -> int:
        return self.replica.process.pid

    def write(self, name: str, documents: Sequence[Json]) -> None:
        """Write a file of documents below the directory in which commands run."""
        path = self.build.home / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(yaml.dump_all(documents, Dumper=yaml.CSafeDumper))

    def arguments(self, command: str) -> list[str]:
        """Return the arguments with which a command calls this replica."""
        words = command.split()
        return words if words[0] in _LOCAL_COMMANDS else [*words, "--config-file", "config"]

    def run(self, command: str, statuses: Sequence[int] = (0,)) -> float:
        """Run a command, and return its CPU time in seconds. Raises AssertionError."""
        return self.build.command_cpu_s([*self.build.program, *self.arguments(command)], statuses)

    def idle_cpu_s(self, quiet_s: float = 1.5) -> float:
        """Wait until the replica has been idle for a time, and return its CPU time until then, in seconds."""
        deadline = time.monotonic() + READY_S
        while True:
            before = cpu_s(self.pid)
            time.sleep(quiet_s)
            if cpu_s(self.pid) - before < _IDLE_SHARE * quiet_s:
                return before
            assert time.monotonic() < deadline, "timeout: the replica does not become idle"


@contextlib.contextmanager
def started(source: Path, home: Path) -> Iterator[Site]:
    """Run a replica on the data in `home`. If there is none, set up the README's mesh."""
    is_new = not home.exists()
    home.mkdir(exist_ok=True)
    build = Checkout(source, home)
    with build.replica(home / "data") as replica:
        (home / "config").write_text(contexts(replica.port))
        site = Site(build, replica)
        if is_new:
            site.run("mesh init --allow-all --wait 1m")
        yield site
