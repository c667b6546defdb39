"""Runs one attack against one build, in a process and a network namespace of its own."""

from __future__ import annotations

import asyncio
import importlib
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from chaos.hostile.rig import Rig, isolated
from cp.up.processes import python
from raftstore.guarantees import Violation

# By name, "module:function". The function takes a Rig, returns a line on what it tried, and raises a Violation.
ATTACKS: dict[str, str] = {
    "proxy": "chaos.hostile.proxy:attack",
    "denied-caller": "chaos.hostile.denied_caller:attack",
    "user": "chaos.hostile.user:attack",
    "stranger": "chaos.hostile.stranger:attack",
    "zone-contents": "chaos.hostile.zones.zone_copies:contents",
    "zone-names": "chaos.hostile.zones.zone_copies:names",
    "zone-credentials": "chaos.hostile.zones.zone_credentials:attack",
    "zone-flood": "chaos.hostile.zones.floods:zone",
    "stranger-at-global": "chaos.hostile.zones.floods:stranger",
    "global": "chaos.hostile.zones.hostile_global:attack",
}
TRIAL_S = 600.0  # for an effort of 1
_VIOLATED = 3  # exit status


@dataclass(frozen=True, slots=True)
class Outcome:
    """violated: the name of the guarantee, or "". report: the evidence, what was tried, or why the trial failed."""

    is_complete: bool
    violated: str
    report: str


def unsupported() -> str:
    """Why this machine cannot run attacks, or ""."""
    try:
        done = subprocess.run(isolated(["true"]), capture_output=True, text=True, check=False)
    except OSError as error:
        return f"unshare: {error.strerror}"
    return done.stderr.strip() if done.returncode else ""


def outcomes(trials: Sequence[tuple[str, str]], seed: int = 0, effort: int = 1) -> Iterator[Outcome]:
    """The outcome of each (attack, build), in order; "" is the correct build. They run side by side."""

    def outcome(trial: tuple[str, str]) -> Outcome:
        command = isolated(python("chaos.hostile.trial", *trial, str(seed), str(effort)))
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode == _VIOLATED:
            return Outcome(True, done.stdout.partition(":")[0], done.stdout.strip())
        return Outcome(done.returncode == 0, "", (done.stderr if done.returncode else done.stdout).strip())

    with ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        yield from pool.map(outcome, trials)


async def _attack(name: str, rig: Rig) -> str:
    module, _, function = ATTACKS[name].partition(":")
    async with asyncio.timeout(TRIAL_S * rig.effort):
        return str(await getattr(importlib.import_module(module), function)(rig))


def _main(attack: str, build: str, seed: str, effort: str) -> int:
    directory = Path(tempfile.mkdtemp(prefix="hostile-"))
    try:
        report, status = asyncio.run(_attack(attack, Rig(directory, build, int(seed), int(effort)))), 0
    except Violation as violation:
        report, status = f"{type(violation).__name__}: {violation}", _VIOLATED
    except Exception as error:
        error.add_note(f"the logs of the replicas are in {directory}")
        raise
    shutil.rmtree(directory)
    print(report)
    return status


if __name__ == "__main__":
    sys.exit(_main(*sys.argv[1:]))
