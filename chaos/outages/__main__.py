"""Put a control plane that is alive into trouble, under traffic, and check that it causes no outage.

    python -m chaos.outages                         all scenarios, and then their broken builds
    python -m chaos.outages --quick                 those of `make test-all`
    python -m chaos.outages NAME --keep             one, and keep its logs
    python -m chaos.outages NAME --build BUILD      against one of its broken builds

The exit status is 1 if a promise is violated or a broken build is not caught, and 2 if this machine cannot create
the namespaces.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
from collections.abc import Sequence
from functools import partial

from chaos.harness import kit
from chaos.outages import trial
from chaos.outages.promises import UpgradesFailNoRequest
from chaos.trials import conduct

SCENARIO_S = 900.0


def _parsed(arguments: Sequence[str] | None) -> argparse.Namespace:
    known = trial.declared()
    parser = argparse.ArgumentParser(prog="python -m chaos.outages")
    parser.add_argument(
        "names", nargs="*", metavar="NAME", help=f"default: all, which are {', '.join(known)}"
    )
    parser.add_argument("--quick", action="store_true", help="only the scenarios of `make test-all`")
    parser.add_argument("--build", default="", help="run this broken build of the scenario instead")
    parser.add_argument(
        "--broken-builds", action="store_true", help="also run the broken builds of the named scenarios"
    )
    parser.add_argument(
        "--jobs", type=int, default=0, help="scenarios at a time (default: one for each core)"
    )
    parser.add_argument("--keep", action="store_true", help="keep the logs")
    parser.add_argument("--prepare", action="store_true", help="only make what a container cannot make")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args(arguments)
    if unknown := set(options.names) - known.keys():
        parser.error(f"unknown scenario {min(unknown)!r}; use one of {', '.join(known)}")
    if options.build and not (
        options.names and all(options.build in known[each].broken for each in options.names)
    ):
        parser.error(f"--build {options.build}: name the scenario that declares this build")
    return options


def _prepare() -> int:
    for make in (kit.clock_library, kit.former_build, kit.former_envoy):
        try:
            asyncio.run(make())
        except kit.Unavailable as error:
            print(f"some scenarios will be skipped: {error}")
    return 0


def main(arguments: Sequence[str] | None = None) -> int:
    options, known = _parsed(arguments), trial.declared()
    if options.prepare:
        return _prepare()
    if options.inside:
        return conduct(
            partial(trial.play, known[options.names[0]], options.build), SCENARIO_S, keep=options.keep
        )
    if reason := trial.unsupported():
        print(f"cannot create the namespaces: {reason}", file=sys.stderr)
        return 2
    names = options.names or [name for name, each in known.items() if each.is_quick or not options.quick]
    if any(known[name].promise is UpgradesFailNoRequest for name in names):
        _prepare()  # scenarios have no network from which to install an Envoy
    trials = [(name, options.build) for name in names]
    if options.broken_builds or not options.names:
        trials += [(name, build) for name in names for build in known[name].broken]
    wrong = 0
    outcomes = trial.outcomes(trials, options.jobs, ["--keep"] * options.keep)
    for (name, build), outcome in zip(trials, outcomes, strict=True):
        is_right = outcome.is_complete and outcome.violated == (known[name].promise.__name__ if build else "")
        is_right |= outcome.report.startswith(trial.SKIPPED)
        wrong += not is_right
        verdict = (f" with {build}" if build else "") + (
            "" if is_right else " NOT CAUGHT" if build else " FAILED"
        )
        print(f"{name}{verdict}: {outcome.report}", flush=True)
    print(f"outages: {len(trials) - wrong} of {len(trials)} trials ended as they must")
    return int(bool(wrong))


if __name__ == "__main__":
    sys.exit(main())
