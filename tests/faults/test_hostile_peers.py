"""Hostile proxies, zones and users break no security guarantee of real replicas, but those of insecure builds."""

from __future__ import annotations

from pathlib import Path

import pytest

from chaos.guarantees import Violation
from chaos.hostile.broken_builds import BROKEN, Build
from chaos.hostile.rig import Rig
from chaos.hostile.trial import ATTACKS, attack

pytestmark = [pytest.mark.isolated, pytest.mark.long]


@pytest.mark.parametrize("name", ATTACKS)
async def test_attack(name: str, machines_directory: Path, pytestconfig: pytest.Config) -> None:
    rig = Rig(machines_directory, seed=pytestconfig.option.seed, effort=pytestconfig.option.effort)
    print(await attack(name, rig))


@pytest.mark.parametrize("broken", BROKEN, ids=lambda broken: broken.name)
async def test_broken_build(broken: Build, machines_directory: Path) -> None:
    with pytest.raises(Violation) as violation:
        await attack(broken.attack, Rig(machines_directory, broken.name))
    assert violation.typename == broken.breaks, violation.value
