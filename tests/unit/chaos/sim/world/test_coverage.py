"""Situations that schedules reach are counted and printed, and those never reached are listed."""

from __future__ import annotations

from pathlib import Path

import pytest

from chaos.sim.__main__ import main
from chaos.sim.schedules.recording import Recording, Replay
from chaos.sim.world.coverage import Coverage, Reached, missing, table

STALLED = """
cluster A B C seed 3
run 1
slow A
submit w1 r0 A
run 4
settle
"""


def test_each_situation_has_a_line_and_those_never_reached_are_listed() -> None:
    reached = Coverage({Reached.TAIL_TRUNCATED: 3})
    assert f"{3:8}  {Reached.TAIL_TRUNCATED}" in table(reached)
    assert len(table(reached)) == len(Reached)
    assert set(missing(reached)) == set(Reached) - {Reached.TAIL_TRUNCATED}


@pytest.mark.slow
def test_the_situations_that_a_script_reaches_are_counted() -> None:
    replay = Replay(Recording.parse(STALLED))
    assert replay.violation() is None
    assert replay.cluster.reached[Reached.STALLED_STEPS_DOWN] == 1
    assert replay.cluster.reached[Reached.MESSAGES_WAIT] > 0
    assert replay.cluster.reached[Reached.SET_ASIDE] == 0


@pytest.mark.slow
def test_stats_prints_the_counts(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    assert (
        main(["--seeds", "1", "--first-seed", "4", "--jobs", "1", "--stats", "--found", str(tmp_path)]) == 0
    )
    lines = capsys.readouterr().out.splitlines()
    assert sum(line.endswith(tuple(Reached)) for line in lines) == len(Reached)
    assert lines[-1].startswith("simulation: 1 schedules, ")
