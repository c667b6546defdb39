"""The command `python -m chaos.sim`; see the package's docstring.

Exit status: 1 if an invariant was violated, or if many schedules never reached one of the situations that
they must test (chaos/sim/world/coverage.py); 2 if an argument or script is invalid.
"""

from __future__ import annotations

import argparse
import logging
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

from chaos.sim.broken_builds import by_name
from chaos.sim.runner import FOUND, Tally, keep_shrunk, run_seeds, summary
from chaos.sim.schedules.commands import ScriptError
from chaos.sim.schedules.random_schedule import Schedule
from chaos.sim.schedules.recording import Recording, Replay
from chaos.sim.world.coverage import ENOUGH_SCHEDULES, missing, table
from chaos.sim.world.replica import REAL, Build
from raftstore.errors import StoreError


def main(arguments: Sequence[str] | None = None) -> int:
    options = _parser().parse_args(arguments)
    try:
        build = by_name(options.build) if options.build else REAL
        logging.disable(logging.CRITICAL)  # replicas log many errors under faults
        if options.script:
            return _script(options.script, build, options.trace)
        if options.seed is not None:
            return _one(options.seed, build, options)
        return _many(options)
    except (ScriptError, StoreError, OSError, ValueError) as error:
        print(f"python -m chaos.sim: {error}", file=sys.stderr)
        return 2
    finally:
        logging.disable(logging.NOTSET)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m chaos.sim",
        description="Simulate clusters under random faults, and check all invariants.",
    )
    parser.add_argument("--seeds", type=int, default=100, metavar="N", help="number of schedules")
    parser.add_argument("--first-seed", type=int, default=0, metavar="K", help="the first seed")
    parser.add_argument(
        "--minutes", type=float, metavar="M", help="run for M minutes instead of a number of seeds"
    )
    parser.add_argument(
        "--jobs", type=int, default=0, metavar="J", help="number of processes; default: one per core"
    )
    parser.add_argument("--seed", type=int, metavar="N", help="run only this seed")
    parser.add_argument("--script", type=Path, metavar="FILE", help="run a script")
    parser.add_argument("--trace", action="store_true", help="with --seed or --script: print every event")
    parser.add_argument("--build", metavar="NAME", help="with --seed or --script: use this broken build")
    parser.add_argument(
        "--stats", action="store_true", help="count the situations that the schedules reached"
    )
    parser.add_argument("--no-shrink", action="store_true", help="do not shrink failing seeds to scripts")
    parser.add_argument(
        "--found", type=Path, default=FOUND, metavar="DIR", help="directory for the scripts of failing seeds"
    )
    return parser


def _script(path: Path, build: Build, trace: bool) -> int:
    lines: list[str] | None = [] if trace else None
    replay = Replay(Recording.parse(path.read_text()), build, lines)
    failure = replay.violation()
    print_lines(lines or ())
    if failure is not None:
        print(f"{path}: {type(failure).__name__}: {failure}")
    print(summary(Tally(1, len(replay.cluster.history.acknowledged), violations=int(failure is not None))))
    return int(failure is not None)


def _one(seed: int, build: Build, options: argparse.Namespace) -> int:
    schedule = Schedule(seed, build, trace=options.trace)
    failure = schedule.violation()
    print_lines(schedule.cluster.lines or ())
    if failure is not None:
        print(f"seed {seed}: {type(failure).__name__}: {failure}")
        if not options.no_shrink:
            title = f"seed {seed}" + (f" with {build.name}" if options.build else "")
            keep_shrunk(schedule.recording, build, title, options.found / f"seed-{seed}.txt")
    if options.stats:
        print_lines(table(schedule.cluster.reached))
    print(summary(Tally(1, len(schedule.cluster.history.acknowledged), violations=int(failure is not None))))
    return int(failure is not None)


def _many(options: argparse.Namespace) -> int:
    tally = run_seeds(
        options.first_seed,
        None if options.minutes else options.seeds,
        minutes=options.minutes,
        jobs=options.jobs,
        found=None if options.no_shrink else options.found,
    )
    if options.stats:
        print_lines(table(tally.reached))
    unreached = missing(tally.reached) if tally.schedules >= ENOUGH_SCHEDULES else []
    print_lines(f"never reached, so not tested: {situation}" for situation in unreached)
    print(summary(tally))
    return int(tally.violations > 0 or bool(unreached))


def print_lines(lines: Iterable[str]) -> None:
    for line in lines:
        print(line)


if __name__ == "__main__":
    sys.exit(main())
