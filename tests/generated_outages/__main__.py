"""Runs generated outages, or the noise alone. Exits with 1 if the diagnosis fails, and with 2 if it cannot run."""

from __future__ import annotations

import argparse
import asyncio
import resource
import shutil
import sys
import time
from collections import Counter
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from chaos.guarantees import Violation
from chaos.harness import kit
from chaos.trials import at_start, conduct
from raftmesh.demo.launcher import THIS_BUILD
from tests.generated_outages import broken_builds, noise, site
from tests.generated_outages.alarms import Alarms
from tests.generated_outages.faults import FAULTS
from tests.generated_outages.grading import concerning
from tests.generated_outages.outage import Outage, draw
from tests.generated_outages.results import Result, shortcomings, table
from tests.generated_outages.trial import Trial
from tests.support.packet_filters import can_redirect

# The network has 253 addresses, and none is used twice.
OUTAGES_MAX = 72
NOISE_MINUTES_MAX = 90
RUN_S = 3 * 3600.0


class Misdiagnosis(Violation):
    """The diagnosis has missed its targets."""


async def _run(options: argparse.Namespace, directory: Path) -> str:
    options.output.mkdir(parents=True, exist_ok=True)
    print(f"the records of misses and alarms go to {options.output}", flush=True)
    build = await kit.former_build(options.build) if options.build else THIS_BUILD
    environ = at_start(directory / "hook", broken_builds.install, options.broken) if options.broken else {}
    async with (
        site.running(directory, is_federated=not options.noise, environ=environ, build=build) as shop,
        noise.running(shop, options.seed) as background,
    ):
        alarms = Alarms(shop, background, options.output)
        failures = []
        if options.noise:
            await alarms.watch(60 * options.noise)
        else:
            results = await _stage_all(shop, alarms, options)
            print(table(results))
            failures = shortcomings(results)
        outcomes = Counter(outcome.result for outcome in background.outcomes())
        print(f"noise: {len(background.events)} events; its users got {dict(outcomes)}", flush=True)
    if alarms.raised:
        failures.append(f"the noise has raised {len(alarms.raised)} errors and alerts")
    if failures:
        raise Misdiagnosis("; ".join(failures))
    return "passed"


async def _stage_all(shop: site.Site, alarms: Alarms, options: argparse.Namespace) -> list[Result]:
    jobs = asyncio.Semaphore(options.jobs)

    async def stage(name: str, outage: Outage) -> Result:
        async with jobs:
            result = await Trial(shop, name, outage).run(options.output)
        print(result, flush=True)
        return result

    # Those with rare calls take longest, so they begin first.
    ordered = sorted(options.outages.items(), key=lambda item: item[1].calls_per_minute)
    results = asyncio.gather(*(stage(name, outage) for name, outage in ordered))
    while not results.done():
        await alarms.check(concerning(noise.NAME, await shop.problems(shop.home)))
        await asyncio.sleep(site.POLL_S)
    return results.result()


def _parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.generated_outages")
    output = kit.ROOT / "run" / "generated-outages" / time.strftime("%Y%m%d-%H%M%S")
    parser.add_argument(
        "words", nargs="*", help="only the outages with one of these names, or parts of their text"
    )
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--count", type=int, default=len(FAULTS), help="how many to draw; default: one per fault"
    )
    parser.add_argument(
        "--outage", type=Outage.parse, action="append", help="replay the outage with this text"
    )
    parser.add_argument(
        "--noise", type=float, nargs="?", const=30, metavar="MINUTES", help="run the noise alone"
    )
    parser.add_argument("--jobs", type=int, default=50, help="how many outages run at a time")
    parser.add_argument("--build", metavar="COMMIT", help="run the raftmesh of that commit")
    parser.add_argument("--broken", choices=broken_builds.BUILDS, help="run a build that must fail")
    parser.add_argument("--output", type=Path, default=output, help="the directory for the records of misses")
    parser.add_argument("--list", action="store_true", help="only print the outages")
    parser.add_argument("--keep", action="store_true", help="keep the logs")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args(arguments)

    scopes = {name: fault.scope for name, fault in FAULTS.items()}
    options.outages = {}
    for number, outage in enumerate(options.outage or draw(scopes, options.seed, options.count), 1):
        name = f"o{number:02}"
        if outage.fault not in FAULTS:
            parser.error(f"--outage: the fault {outage.fault} is unknown; --list prints all")
        if not options.words or any(word == name or word in str(outage) for word in options.words):
            options.outages[name] = outage
    if not 0 < len(options.outages) <= OUTAGES_MAX:
        parser.error(f"{len(options.outages)} outages are selected; select 1 to {OUTAGES_MAX}")
    if options.noise is not None and not 0 < options.noise <= NOISE_MINUTES_MAX:
        parser.error(f"--noise must be greater than 0, and at most {NOISE_MINUTES_MAX}")
    if options.build and options.broken:
        parser.error("--broken applies only to this build; leave out --build")
    return options


def main(arguments: Sequence[str]) -> int:
    options = _parse(arguments)
    if options.list:
        for name, outage in options.outages.items():
            print(name, outage)
        return 0
    if options.inside:
        # All applications and clients run in this process.
        _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
        return int(bool(conduct(partial(_run, options), RUN_S, keep=options.keep)))
    if not can_redirect():
        print("this needs root, and a kernel and iptables that can redirect traffic", file=sys.stderr)
        return 2
    if options.noise and not shutil.which("prometheus"):
        print("--noise needs the program prometheus", file=sys.stderr)
        return 2
    return site.run_isolated([sys.executable, "-m", "tests.generated_outages", "--inside", *arguments])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
