"""All checks of one random world; as a command, of many: `python -m tests.agreement.check --seeds 1000`."""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field

from tests.agreement import hops
from tests.agreement.fleet import Disagreement, proxies_of, settled
from tests.agreement.inspection import Inspector, places_of
from tests.agreement.policies import add_policies
from tests.agreement.worlds import World, world_of


@dataclass
class Seen:
    """What was examined, so that a test can tell a check that finds nothing from one that looks at nothing."""

    effective: set[tuple[str, str]] = field(default_factory=set)
    ways: set[tuple[str, ...]] = field(default_factory=set)
    calls: int = 0


def complete_world(seed: int) -> World:
    world = world_of(seed)
    add_policies(world)
    return world


def disagreements(world: World, seen: Seen) -> Iterator[Disagreement]:
    """Everything on which the parts of a world disagree."""
    by_zone = [list(proxies_of(world, zone, view)) for zone, view in settled(world).items()]
    proxies = [proxy for each in by_zone for proxy in each]
    network, inspector = hops.Network(world, proxies), Inspector(world)
    yield from network.calls()
    dataplanes = [each for each in proxies if each.resource.mesh == world.mesh]
    for proxy in proxies:
        yield from hops.references(proxy)
    for proxy in dataplanes:
        yield from inspector.rules(proxy)
        yield from inspector.layout(proxy)
    # These two derive configurations again, so they take samples.
    places = [
        (each, place)
        for each in dataplanes
        if not each.resource.spec.networking.listeners
        for place in places_of(each)
    ]
    yield from inspector.explain(*world.one_of(*places))
    if world.chance(0.3):
        yield from inspector.plan(world.one_of(*by_zone))
    seen.effective |= inspector.effective
    seen.ways |= {way for _, way in network.arrivals}
    seen.calls += len(network.arrivals)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=1, help="how many worlds to check")
    parser.add_argument("--first-seed", type=int, default=1)
    parser.add_argument("--documents", action="store_true", help="print the documents of each world")
    args = parser.parse_args()
    seen, failed = Seen(), dict[str, list[int]]()
    for seed in range(args.first_seed, args.first_seed + args.seeds):
        world = complete_world(seed)
        for place, written in world.written.items() if args.documents else ():
            print(*(f"{place or 'Global'}: {json.dumps(each)}" for each in written), sep="\n")
        for rule, detail in {each.rule: each.detail for each in disagreements(world, seen)}.items():
            if rule not in failed or args.seeds == 1:
                print(
                    f"seed {seed} ({world.line}, {world.mode}, {world.security}): {rule}: {detail}",
                    flush=True,
                )
            failed.setdefault(rule, []).append(seed)
    for rule, seeds in failed.items():
        print(f"{len(seeds)} worlds: {rule}; seeds {', '.join(map(str, seeds[:8]))}")
    print(
        f"{args.seeds} worlds from seed {args.first_seed}, {seen.calls:,} calls: {len(failed)} sorts of disagreement"
    )
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
