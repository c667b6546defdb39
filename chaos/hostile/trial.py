"""The attacks by name. tests/faults/test_hostile_peers.py runs them all."""

from __future__ import annotations

import importlib

from chaos.hostile.rig import Rig, add_addresses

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


async def attack(name: str, rig: Rig) -> str:
    """Run an attack in this process, which must be isolated, and return what it has tried. Raises a Violation."""
    await add_addresses()
    module, _, function = ATTACKS[name].partition(":")
    report: str = await getattr(importlib.import_module(module), function)(rig)
    return report
