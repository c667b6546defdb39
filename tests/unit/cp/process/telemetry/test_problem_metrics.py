"""How often the list of problems is computed for the metrics."""

from __future__ import annotations

import asyncio
from itertools import pairwise
from types import SimpleNamespace
from typing import Any

import pytest

from cp.diagnosis.diagnostician import Problems
from cp.process.telemetry import problems
from cp.runtime.settings.schema import Config
from tests.support.virtualtime import run


@pytest.mark.parametrize(
    ("failing", "changes_after_s", "pauses"),
    [
        (0, 300, [10] * 6),
        (3_000, 300, [10] * 6),
        (8_000, 300, [10, 10, 10, 90, 90, 10]),
        (8_000, 50, [10, 10, 10, 20, 90, 10]),
    ],
)
def test_the_diagnosis_rests_only_after_all_proxies_have_reported_a_wide_outage(
    monkeypatch: pytest.MonkeyPatch, failing: int, changes_after_s: float, pauses: list[int]
) -> None:
    began: list[float] = []

    async def now() -> Problems:
        began.append(asyncio.get_running_loop().time())
        await asyncio.sleep(1)
        return Problems(failing=failing if len(began) <= 5 else 0, calls=8_000)

    async def degraded(_: object) -> bool:
        return asyncio.get_running_loop().time() > began[0] + changes_after_s

    async def publish() -> None:
        monkeypatch.setattr(problems, "time", SimpleNamespace(monotonic=asyncio.get_running_loop().time))
        context: Any = SimpleNamespace(config=Config(), state=lambda *_: SimpleNamespace(now=now))
        context.traffic = SimpleNamespace(degraded=degraded)
        leadership: Any = SimpleNamespace(members={}, is_leader=True)
        metrics = problems.ProblemMetrics(context, leadership)
        assert not list(metrics.collect())
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(metrics.run(), 300)

    run(publish())
    assert [round(second - first - 1) for first, second in pairwise(began)][:6] == pauses
