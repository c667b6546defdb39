"""Run the pairwise tests with real replicas, Envoys and requests (docs/development/pairwise-tests.md).

    python -m tests.pairwise                                    all valid pairs of values
    python -m tests.pairwise --sample                           two thirds of them, in a third of the time
    python -m tests.pairwise --triples                          all triples of destination, identity and policy
    python -m tests.pairwise --only policy=MeshRetry --verbose  those of the cases that have a value
    python -m tests.pairwise --case policy=MeshRetry,path=EGRESS --keep     one case, and keep its logs
    python -m tests.pairwise --broken-builds                    the broken builds, each of which must be caught

The exit status is 1 if a case fails or a broken build is not caught, and 2 if this machine cannot run them.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from functools import partial

from chaos.harness.isolation import isolated
from chaos.trials import conduct, outcomes_of
from tests.pairwise import covering
from tests.pairwise.builds import BROKEN
from tests.pairwise.dimensions import DIMENSIONS, Case, OtherZone, Value, word_of
from tests.pairwise.limits import RULES
from tests.pairwise.running import Plan, play
from tests.support.kubernetes import cluster
from tests.support.packet_filters import can_redirect

RUN_S = 7_200.0
BROKEN_WITHIN_S, BROKEN_CASES = 30.0, 2
PROGRAMS = ("KUMA_CP", "KUMA_DP", "KUMA_CP_3", "KUMA_DP_3")
INSTALLERS = ("KUMACTL", "KUMACTL_3")
# Between them, they pass each kind of zone proxy that can have several instances.
STOPS = (
    "destination=OTHER_ZONE,path=EGRESS,identity=STRICT,protocol=TCP,proxy=DECLARED",
    "destination=EXTERNAL,path=ZONE_DATAPLANES,identity=MESH_IDENTITY,protocol=HTTP,proxy=DECLARED",
)
Choice = Mapping[str, Sequence[Value]]


def _choice(text: str) -> Choice:
    """The values in DIMENSION=VALUE,…, where a value is its name in dimensions.py, or KIND, FIELD or KIND.FIELD."""
    found = {}
    for name, _, wanted in (each.partition("=") for each in text.split(",")):
        values = DIMENSIONS.get(name, ())
        found[name] = [each for each in values if wanted in (word_of(each), *word_of(each).split("."))]
        if not found[name]:
            raise argparse.ArgumentTypeError(f"{name}={wanted} is not in tests/pairwise/dimensions.py")
    return found


def _case(text: str) -> Case:
    case = covering.completed({name: values[0] for name, values in _choice(text).items()}, covering.OPTIONAL)
    if case is None:
        raise argparse.ArgumentTypeError(f"no valid case has {text}; see docs/reference/combinations.md")
    return case


def _parsed(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.pairwise")
    parser.add_argument("--triples", action="store_true", help="instead of the pairs")
    parser.add_argument("--sample", action="store_true", help="only the worlds with the most pairs")
    parser.add_argument("--only", type=_choice, action="append", default=[], metavar="DIMENSION=VALUE")
    parser.add_argument("--case", type=_case, action="append", metavar="DIMENSION=VALUE,…")
    parser.add_argument(
        "--build", choices=BROKEN, default="", help="run the cases that must catch this build"
    )
    parser.add_argument("--only-kuma", action="store_true", help="only the cases that need programs of Kuma")
    parser.add_argument("--broken-builds", action="store_true", help="repeat --build for each broken build")
    parser.add_argument("--list", action="store_true", help="only print the cases")
    parser.add_argument("--worlds", type=int, default=Plan.worlds_at_once, help="how many run at a time")
    parser.add_argument("--within", type=float, default=Plan.within_s, help="seconds for each step of a case")
    parser.add_argument("--verbose", action="store_true", help="print each case when it ends")
    parser.add_argument("--keep", action="store_true", help="keep the logs")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    return parser.parse_args(arguments)


def _left_out() -> tuple[frozenset[Value], str]:
    """The values that this machine cannot run, and why."""
    without: frozenset[Value] = frozenset()
    reasons = []
    if reason := cluster.unavailable():
        without, reasons = covering.OF_KUBERNETES, [reason]
    if missing := [each for each in (*PROGRAMS, *(() if reason else INSTALLERS)) if each not in os.environ]:
        without |= covering.OF_KUMA if set(missing) & set(PROGRAMS) else {OtherZone.KUBERNETES}
        reasons.append(f"these variables are not set: {', '.join(missing)}")
    return without, "; ".join(reasons)


def _plan(options: argparse.Namespace) -> Plan:
    plan = Plan(
        options.case or [], worlds_at_once=options.worlds, within_s=options.within, is_verbose=options.verbose
    )
    if options.case:
        return plan
    without = covering.OPTIONAL if options.build else _left_out()[0]
    caught_by = BROKEN[options.build].caught_by if options.build else ""
    only = [*options.only, *([_choice(caught_by)] if caught_by else [])]

    cases = (covering.triples if options.triples else covering.pairs)(without)
    worlds = covering.sample(cases) if options.sample else None

    def is_chosen(case: Case) -> bool:
        if worlds is not None and covering.world_of(case) not in worlds:
            return False
        if options.only_kuma and covering.OF_KUMA.isdisjoint(case):
            return False
        return all(getattr(case, name) in values for choice in only for name, values in choice.items())

    plan.cases = list(filter(is_chosen, cases))
    if options.build:
        plan.build, plan.within_s = options.build, BROKEN_WITHIN_S
        plan.cases, plan.stops = (plan.cases[:BROKEN_CASES], ()) if caught_by else ((), [_case(STOPS[0])])
        return plan
    plan.declined = {case: rule for case, rule in covering.witnesses().items() if is_chosen(case)}
    if not (only or options.only_kuma):
        plan.examples, plan.stops = [rule for rule in RULES if rule.example], list(map(_case, STOPS))
    return plan


def _judge(command: Sequence[str]) -> int:
    commands = [isolated([*command, f"--build={name}"], all_users=True) for name in BROKEN]
    missed = 0
    for (name, build), outcome in zip(BROKEN.items(), outcomes_of(commands, len(BROKEN)), strict=True):
        is_caught = bool(outcome.violated) and build.evidence in outcome.report
        missed += not is_caught
        print(f"{name} {'is caught' if is_caught else 'IS NOT CAUGHT'}: {outcome.report}", flush=True)
    return int(bool(missed))


def main(arguments: Sequence[str]) -> int:
    options = _parsed(arguments)
    if options.list:
        print(*_plan(options).cases, sep="\n")
        return 0
    if options.inside:
        return conduct(partial(play, _plan(options)), RUN_S, keep=options.keep)
    if not can_redirect():
        print("these tests need root, and a kernel and iptables that can redirect traffic", file=sys.stderr)
        return 2
    command = [sys.executable, "-m", "tests.pairwise", "--inside"]
    if options.broken_builds:
        return _judge(command)
    without, reason = _left_out()
    if without:
        print(f"left out: {', '.join(sorted(map(str, without)))}; {reason}", flush=True)
    return int(bool(subprocess.call(isolated([*command, *arguments], all_users=True))))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
