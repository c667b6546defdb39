"""The command; see the package's docstring. Exit status: 1 if a guarantee was violated."""

from __future__ import annotations

import argparse
import itertools
import logging
import math
import os
import sys
import time
from collections import Counter
from collections.abc import Sequence

from chaos.proxies.broken_builds import BROKEN
from chaos.proxies.schedule import Schedule, outcome
from chaos.sim.runner import in_order
from chaos.workloads.dimensions import Case


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m chaos.proxies", description="Simulate proxies and their replicas under random faults."
    )
    parser.add_argument("--seeds", type=int, default=20, metavar="N", help="number of schedules")
    parser.add_argument("--minutes", type=float, metavar="M", help="run for this long instead")
    parser.add_argument("--first-seed", type=int, default=0, metavar="K", help="the first seed")
    parser.add_argument(
        "--jobs", type=int, default=1, metavar="J", help="number of processes; 0: one per core"
    )
    parser.add_argument("--seed", type=int, metavar="N", help="run only this seed, and print its trace")
    parser.add_argument("--logs", action="store_true", help="with --seed: add the log of the workers")
    parser.add_argument("--build", choices=BROKEN, metavar="NAME", help="with --seed: use this broken build")
    parser.add_argument(
        "--case", type=Case.parse, help="with --seed: use this case, written as in chaos/proxies/cases.txt"
    )
    options = parser.parse_args(arguments)
    logging.lastResort = logging.NullHandler()  # workers also log while a finished schedule is torn down
    if options.seed is None:
        if options.logs or options.build or options.case:
            parser.error("--logs, --build and --case need --seed")
        jobs = options.jobs or len(os.sched_getaffinity(0))
        return _many(options.first_seed, options.seeds, options.minutes, jobs)
    build = BROKEN.get(options.build)
    case = options.case or (build.case if build else None)
    schedule = Schedule(options.seed, build.patches if build else {}, case=case, logs=options.logs)
    found = schedule.violation()
    print("\n".join(schedule.trace))
    if found is not None:
        print(f"seed {options.seed}: {type(found).__name__}: {found}")
    return int(found is not None)


def _many(first: int, seeds: int, minutes: float | None, jobs: int) -> int:
    deadline = math.inf if minutes is None else time.monotonic() + 60 * minutes
    numbers = range(first, first + seeds) if minutes is None else itertools.count(first)
    total: Counter[str] = Counter()
    schedules = violations = 0
    for seed, (found, counts) in zip(numbers, in_order(outcome, first, jobs), strict=False):
        total += counts
        schedules += 1
        if found:
            violations += 1
            print(f"seed {seed}: {found}\n  replay: python -m chaos.proxies --seed {seed}", flush=True)
        if time.monotonic() > deadline:
            break
    for situation, count in sorted(total.items()):
        print(f"{count:8}  {situation}")
    print(f"proxies: {schedules} schedules from seed {first}, {violations} violations")
    return int(violations > 0)


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # the order of a set of names decides which write comes first
        os.execve(sys.executable, sys.orig_argv, {**os.environ, "PYTHONHASHSEED": "0"})
    sys.exit(main())
