"""Runs the guarded changes. Exits with 1 if too few verdicts are right, and with 2 if it cannot run."""

from __future__ import annotations

import argparse
import asyncio
import random
import resource
import sys
from collections import Counter
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import msgspec

from chaos.guarantees import Violation
from chaos.harness import kit
from chaos.trials import RigFailed, conduct
from cp.guards.limits import RUNNING_PER_AUTHOR_MAX
from raftmesh.demo.launcher import THIS_BUILD
from tests.generated_outages import noise, site
from tests.guarded_changes.harmful import HARMFUL
from tests.guarded_changes.harmless import HARMLESS
from tests.guarded_changes.scene import Scene
from tests.guarded_changes.trial import try_change
from tests.support.packet_filters import can_redirect

# Harmless changes are watched for longer, so they begin first.
CHANGES = HARMLESS | HARMFUL
RIGHT_SHARE_MIN = 0.95
# Processes that all start at once would delay the calls of the baselines.
_STAGGER_S = 5.0
RUN_S = 1_800.0


class WrongVerdicts(Violation):
    """Too few guards have reached the right verdict."""


async def _run(options: argparse.Namespace, directory: Path) -> str:
    jobs = asyncio.Semaphore(options.jobs)
    guards = asyncio.Semaphore(RUNNING_PER_AUTHOR_MAX)
    grades: dict[str, Counter[str]] = {"harmful": Counter(), "harmless": Counter()}

    async def stage(number: int, name: str) -> None:
        change = CHANGES[name]
        await asyncio.sleep(number * _STAGGER_S)
        async with jobs:
            scene = Scene(shop, f"c{number:02}", change, random.Random(f"{options.seed} {name}"))
            grade = await _grade(scene, name, guards)
            grades["harmful" if change.is_harmful else "harmless"][grade] += 1
            await scene.close()

    build = await kit.former_build(options.build) if options.build else THIS_BUILD
    async with site.running(directory, build=build) as shop, noise.running(shop, options.seed):
        await asyncio.gather(*(stage(number, name) for number, name in enumerate(options.names, 1)))
    summary = "; ".join(f"{kind}: {dict(counts)}" for kind, counts in grades.items())
    if any(counts["right"] < RIGHT_SHARE_MIN * counts.total() for counts in grades.values()):
        raise WrongVerdicts(summary)
    return summary


async def _grade(scene: Scene, name: str, guards: asyncio.Semaphore) -> str:
    """Try a change, print the result, and return its grade."""
    title = f"{name} ({scene.protocol.name}, {scene.workload.name})"
    try:
        result = await try_change(scene, CHANGES[name], guards)
    except RigFailed as error:
        print(f"void {title}: {error}", flush=True)
        return "void"
    print(f"{result.grade} {title}: {result.before} -> {result.during}")
    print(f"    {result.guard.state}: {result.guard.message}", flush=True)
    if result.grade != "right":
        print(f"    {msgspec.json.encode(result.guard.evidence).decode()}", flush=True)
    return result.grade


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.guarded_changes")
    parser.add_argument(
        "words", nargs="*", default=[""], help="only the changes with one of these in their name"
    )
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--jobs", type=int, default=14, help="how many changes run at a time")
    parser.add_argument("--build", metavar="COMMIT", help="run the raftmesh of that commit")
    parser.add_argument("--keep", action="store_true", help="keep the logs")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args(arguments)
    options.names = [name for name in CHANGES if any(word in name for word in options.words)]
    if not options.names:
        parser.error(f"no change is selected; choose from {', '.join(CHANGES)}")
    if options.inside:
        # All applications and clients run in this process.
        _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
        return int(bool(conduct(partial(_run, options), RUN_S, keep=options.keep)))
    if not can_redirect():
        print("this needs root, and a kernel and iptables that can redirect traffic", file=sys.stderr)
        return 2
    return site.run_isolated([sys.executable, "-m", "tests.guarded_changes", "--inside", *arguments])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
