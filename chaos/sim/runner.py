"""Runs many seeds on all cores, each with its own simulated cluster, and reports the results in order."""

from __future__ import annotations

import logging
import multiprocessing
import os
import signal
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, field
from itertools import count, islice
from pathlib import Path
from typing import TypeVar

from chaos.sim.schedules.random_schedule import Schedule
from chaos.sim.schedules.recording import Recording
from chaos.sim.schedules.shrink import shrink
from chaos.sim.world.coverage import Coverage
from chaos.sim.world.replica import REAL, Build

T = TypeVar("T")

# The directory for scripts of failing seeds.
FOUND = Path("run/found")
# Shrinking takes about a minute per seed, so only the first failing seeds are shrunk.
SHRINK_MAX = 5


@dataclass
class Tally:
    """The results of several schedules. cpu_s: the CPU time of all processes."""

    schedules: int = 0
    acknowledged: int = 0
    reads: int = 0
    violations: int = 0
    cpu_s: float = 0.0
    reached: Coverage = field(default_factory=Coverage)


@dataclass(frozen=True)
class Result:
    """The result of one seed. failure: the violation, or ""."""

    seed: int
    acknowledged: int
    reads: int
    failure: str
    cpu_s: float
    reached: Coverage


def summary(tally: Tally) -> str:
    """The last line of the output."""
    return (
        f"simulation: {tally.schedules} schedules, {tally.acknowledged} acknowledged writes, "
        f"{tally.violations} violations"
    )


def run_one(seed: int) -> Result:
    began = time.process_time()
    schedule = Schedule(seed)
    failure = schedule.violation()
    history = schedule.cluster.history
    violation = "" if failure is None else f"{type(failure).__name__}: {failure}"
    spent = time.process_time() - began
    return Result(seed, len(history.acknowledged), history.reads, violation, spent, schedule.cluster.reached)


def run_seeds(
    first: int,
    seeds: int | None,
    *,
    minutes: float | None = None,
    jobs: int = 0,
    found: Path | None = None,
) -> Tally:
    """Run `seeds` seeds from `first` on, or run for `minutes`. Ctrl-C ends it early. Prints each violation.

    found: the directory for scripts of failing seeds; None: do not shrink them.
    """
    signal.signal(signal.SIGTERM, _interrupt)
    tally, failed = Tally(), []
    end = None if minutes is None else time.monotonic() + 60 * minutes
    if end is not None:
        print(f"running seeds from {first} on for {minutes:g} minutes", flush=True)
    try:
        for result in islice(in_order(run_one, first, jobs or _cores()), seeds):
            _add(tally, result)
            if result.failure:
                failed.append(result.seed)
            if end is not None and time.monotonic() >= end:
                break
    except KeyboardInterrupt:
        print("interrupted", flush=True)
    else:
        _shrink(failed, found)
    if tally.schedules:
        print(
            f"seeds {first} to {first + tally.schedules - 1}, {tally.reads} linearizable reads, "
            f"{tally.schedules / max(tally.cpu_s, 1e-9):.2f} schedules per second of CPU"
        )
    return tally


def in_order(run: Callable[[int], T], first: int, jobs: int) -> Iterator[T]:
    """Yield run(first), run(first + 1) and so on, without end.

    Raises BrokenProcessPool if one of the processes has exited.
    """
    if jobs == 1:
        yield from map(run, count(first))
    pool = ProcessPoolExecutor(jobs, multiprocessing.get_context("forkserver"), initializer=_quiet)
    try:
        ahead = deque(pool.submit(run, seed) for seed in range(first, first + 4 * jobs))
        for seed in count(first + 4 * jobs):
            result = ahead.popleft().result()
            ahead.append(pool.submit(run, seed))
            yield result
    finally:
        pool.shutdown(cancel_futures=True)


def _quiet() -> None:
    """Let only the parent handle Ctrl-C, and disable logging, because faults cause many errors."""
    logging.disable(logging.CRITICAL)
    signal.signal(signal.SIGINT, signal.SIG_IGN)


def _interrupt(*_: object) -> None:
    """Handle SIGTERM like Ctrl-C, so that the worker processes end, too."""
    raise KeyboardInterrupt


def _cores() -> int:
    return len(os.sched_getaffinity(0))


def _add(tally: Tally, result: Result) -> None:
    tally.schedules += 1
    tally.acknowledged += result.acknowledged
    tally.reads += result.reads
    tally.cpu_s += result.cpu_s
    tally.reached.update(result.reached)
    if result.failure:
        tally.violations += 1
        print(f"seed {result.seed}: {result.failure}", flush=True)
        print(f"  replay: python -m chaos.sim --seed {result.seed} --trace", flush=True)


def _shrink(seeds: list[int], found: Path | None) -> None:
    for seed in seeds[:SHRINK_MAX] if found is not None else ():
        assert found is not None
        schedule = Schedule(seed)
        schedule.violation()
        keep_shrunk(schedule.recording, REAL, f"seed {seed}", found / f"seed-{seed}.txt")


def keep_shrunk(recording: Recording, build: Build, title: str, path: Path) -> None:
    """Shrink a failing recording to a script, then save and print it."""
    shrunk = shrink(recording, build)
    if shrunk is None:
        print(f"{title}: its recording does not fail when it is replayed", flush=True)
        return
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(shrunk.text(title))
    print(
        f"{title}: shrunk to {len(shrunk.recording.lines)} lines in {shrunk.replays} replays, saved as {path}:"
    )
    print(path.read_text(), end="", flush=True)
