"""Runs one attack against one build, in a process and a network namespace of its own."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Iterator, Sequence

from chaos.hostile.rig import Rig, isolated
from chaos.trials import Outcome, conduct, outcomes_of, why_not
from raftmesh.demo.processes import python

# By name, "module:function". The function takes a Rig, returns a line on what it tried, and raises a Violation.
ATTACKS: dict[str, str] = {
    "proxy": "chaos.hostile.proxy:attack",
    "denied-caller": "chaos.hostile.denied_caller:attack",
    "user": "chaos.hostile.user:attack",
    "unauthenticated": "chaos.hostile.unauthenticated:attack",
    "zone-contents": "chaos.hostile.zones.zone_copies:contents",
    "zone-names": "chaos.hostile.zones.zone_copies:names",
    "zone-credentials": "chaos.hostile.zones.zone_credentials:attack",
    "zone-flood": "chaos.hostile.zones.floods:zone",
    "unauthenticated-at-global": "chaos.hostile.zones.floods:unauthenticated",
    "global": "chaos.hostile.zones.hostile_global:attack",
}
TRIAL_S = 600.0  # for an effort of 1


def unsupported() -> str:
    """Why this machine cannot run attacks, or ""."""
    return why_not(isolated(["true"]))


def outcomes(trials: Sequence[tuple[str, str]], seed: int = 0, effort: int = 1) -> Iterator[Outcome]:
    """The outcome of each (attack, build), in order; "" is the correct build. They run side by side."""
    return outcomes_of(
        [isolated(python("chaos.hostile.trial", *each, str(seed), str(effort))) for each in trials]
    )


def _main(name: str, build: str, seed: str, effort: str) -> int:
    module, _, function = ATTACKS[name].partition(":")
    attack = getattr(importlib.import_module(module), function)
    return conduct(
        lambda directory: attack(Rig(directory, build, int(seed), int(effort))), TRIAL_S * int(effort)
    )


if __name__ == "__main__":
    sys.exit(_main(*sys.argv[1:]))
