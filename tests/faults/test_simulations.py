"""Each simulation notices the builds that lack one of its rules, in schedules that the correct build passes."""

from __future__ import annotations

import logging
from collections.abc import Iterator

import pytest

from chaos.kds import broken_cores, simulated_link
from chaos.mutation_checks import of_build, of_cores
from chaos.proxies import broken_builds as broken_workers
from chaos.proxies import churn
from chaos.sim import broken_builds as broken_replicas
from chaos.sim.world.replica import REAL, Build
from chaos.zones import broken_links, directed

pytestmark = [pytest.mark.slow, pytest.mark.long]


@pytest.fixture(autouse=True)
def _without_logs() -> Iterator[None]:
    """Broken builds log many errors."""
    logging.disable(logging.CRITICAL)
    yield
    logging.disable(logging.NOTSET)


def test_the_correct_build_passes_the_same_schedules() -> None:
    assert of_build(REAL) == []
    assert of_cores(simulated_link.Build()) == []
    assert directed.violation(broken_links.RIGHT) is None
    assert broken_workers.of_correct_build(broken_workers.BROKEN.values()) == []


@pytest.mark.parametrize("broken", broken_replicas.BROKEN, ids=lambda broken: broken.name)
def test_broken_build_of_the_log(broken: Build) -> None:
    assert of_build(broken)


@pytest.mark.parametrize("broken", broken_cores.BROKEN, ids=lambda broken: broken.name)
def test_broken_build_of_kds(broken: simulated_link.Build) -> None:
    assert of_cores(broken)


@pytest.mark.parametrize("broken", broken_links.BROKEN, ids=lambda broken: broken.name)
def test_broken_build_of_zone_links(broken: broken_links.Build) -> None:
    assert directed.violation(broken) is not None


@pytest.mark.parametrize("name", broken_workers.BROKEN)
def test_broken_build_of_workers(name: str) -> None:
    assert broken_workers.BROKEN[name].violations()


def test_memory_levels_off_under_churn(pytestconfig: pytest.Config) -> None:
    """The history and the feed have a twentieth of their limits; `--effort 20` gives them the real ones."""
    assert churn.violations(scale=max(1, 20 // pytestconfig.option.effort)) == []
