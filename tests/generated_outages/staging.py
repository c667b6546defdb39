"""Stages the outages of a seed, beside the noise."""

import asyncio
import itertools
import time
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from pathlib import Path

from raftmesh.demo.launcher import THIS_BUILD
from tests.generated_outages import noise, site
from tests.generated_outages.alarms import Alarms
from tests.generated_outages.faults import FAULTS
from tests.generated_outages.grading import concerning
from tests.generated_outages.outage import Outage, draw
from tests.generated_outages.results import Result, table
from tests.generated_outages.trial import Check, Trial
from tests.support.paths import ROOT

OUTAGES_AT_ONCE = 50
# A site has 253 addresses, and uses none twice. An outage takes about three, and the noise one or two each minute.
OUTAGES_PER_SITE = 50


def drawn(seed: int) -> dict[str, Outage]:
    """Return one outage for each fault, by name."""
    scopes = {name: fault.scope for name, fault in FAULTS.items() if fault.scope}
    return {f"o{number:02}": outage for number, outage in enumerate(draw(scopes, seed, len(scopes)), 1)}


def records_directory() -> Path:
    """Create the directory for the records of misses and alarms. It also stays if the run passes."""
    directory = ROOT / "run" / "generated-outages" / time.strftime("%Y%m%d-%H%M%S")
    directory.mkdir(parents=True, exist_ok=True)
    print(f"the records of misses and alarms go to {directory}", flush=True)
    return directory


async def stage(
    shop: site.Site, outages: Mapping[str, Outage], records: Path, check: Check = nullcontext
) -> list[Result]:
    """Stage and grade outages side by side. `check` surrounds the repair of each."""
    jobs = asyncio.Semaphore(OUTAGES_AT_ONCE)

    async def run(name: str) -> Result:
        async with jobs:
            result = await Trial(shop, name, outages[name]).run(records, check)
        print(result, flush=True)
        return result

    # Those with rare calls take longest, so they begin first.
    return await asyncio.gather(*map(run, sorted(outages, key=lambda name: outages[name].calls_per_minute)))


async def stage_all(
    directory: Path,
    seed: int,
    names: Sequence[str],
    *,
    build: Sequence[str] = THIS_BUILD,
) -> list[Result]:
    """Stage and grade these outages of a seed. Raises AssertionError if the noise has raised an alarm meanwhile."""
    outages = drawn(seed)
    records = records_directory()
    results = []
    # A site takes as long as its rarest calls, so these share the first one.
    ordered = sorted(names, key=lambda name: outages[name].calls_per_minute)
    for number, batch in enumerate(itertools.batched(ordered, OUTAGES_PER_SITE, strict=False)):
        site_directory = directory / str(number)
        site_directory.mkdir()
        async with (
            site.running(site_directory, is_federated=True, build=build) as shop,
            noise.running(shop, seed) as background,
        ):
            alarms = Alarms(shop, background, records)
            staging = asyncio.create_task(stage(shop, {name: outages[name] for name in batch}, records))
            while not staging.done():
                await alarms.check(concerning(noise.NAME, await shop.problems(shop.home)))
                await asyncio.sleep(site.POLL_S)
        results += staging.result()
        print(table(results))
        assert not alarms.raised, f"the noise has raised {len(alarms.raised)} errors and alerts"
    return results
