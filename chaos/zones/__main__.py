"""The command; see the package's docstring.

Without --seed or --only-seeds, it first interrupts a hand-over after every message.
Exit status: 1 if a guarantee was violated.
"""

from __future__ import annotations

import argparse
import logging
import sys
from collections.abc import Sequence

from chaos.sim.runner import in_order
from chaos.zones import directed
from chaos.zones.broken_links import RIGHT, by_name
from chaos.zones.promises import BrokenPromise
from chaos.zones.schedule import Schedule


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m chaos.zones", description="Simulate links between clusters under random faults."
    )
    parser.add_argument("--seeds", type=int, default=20, metavar="N", help="number of schedules")
    parser.add_argument("--first-seed", type=int, default=0, metavar="K", help="the first seed")
    parser.add_argument("--jobs", type=int, default=1, metavar="J", help="number of processes")
    parser.add_argument("--only-seeds", action="store_true", help="skip the hand-overs, which take a minute")
    parser.add_argument("--seed", type=int, metavar="N", help="run only this seed, and print its faults")
    parser.add_argument("--build", metavar="NAME", help="with --seed: use this broken build")
    options = parser.parse_args(arguments)
    logging.disable(logging.CRITICAL)  # links log many errors under faults
    try:
        if options.seed is not None:
            return _one(options.seed, options.build)
        return _many(options.first_seed, options.seeds, options.jobs, options.only_seeds)
    except ValueError as error:
        print(f"chaos.zones: {error}", file=sys.stderr)
        return 2
    finally:
        logging.disable(logging.NOTSET)


def violation(seed: int) -> str:
    """The violation of a seed, or ""."""
    found = Schedule(seed).violation()
    return "" if found is None else f"{type(found).__name__}: {found}"


def _one(seed: int, build: str | None) -> int:
    schedule = Schedule(seed, by_name(build) if build else RIGHT)
    found = schedule.violation()
    print("\n".join(schedule.faults))
    if found is not None:
        print(f"seed {seed}: {type(found).__name__}: {found}")
    return int(found is not None)


def _many(first: int, seeds: int, jobs: int, only_seeds: bool) -> int:
    violations, steps = 0, 0
    for of_global in () if only_seeds else (False, True):
        try:
            steps += directed.interruptions(of_global=of_global)
        except BrokenPromise as broken:
            violations += 1
            print(f"an interrupted hand-over: {type(broken).__name__}: {broken}", flush=True)
    for seed, found in zip(range(first, first + seeds), in_order(violation, first, jobs), strict=False):
        if found:
            violations += 1
            print(f"seed {seed}: {found}\n  replay: python -m chaos.zones --seed {seed}", flush=True)
    print(f"links: {steps} interrupted hand-overs, {seeds} schedules, {violations} violations")
    return int(violations > 0)


if __name__ == "__main__":
    sys.exit(main())
