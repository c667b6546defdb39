"""A few random schedules; `make sim` runs many. Each failure names its seed."""

from pathlib import Path

import pytest

from chaos.sim.schedules.random_schedule import Schedule
from chaos.sim.schedules.recording import Recording
from chaos.sim.world.cluster import STEP_S
from chaos.sim.world.coverage import Coverage, Reached
from chaos.simulate import main

# Situations that a few schedules need not reach; `make sim` requires all of them.
SELDOM = {
    Reached.STALLED_STEPS_DOWN,
    Reached.FULL_STEPS_DOWN,
    Reached.LOST_AT_OVERWRITE,
    Reached.LOST_AT_WIPE,
    Reached.SNAPSHOT_FULL,
    Reached.SNAPSHOT_SUPERSEDED,
    Reached.RESUMED,
    Reached.SNAPSHOT_INSTALLED_OBSERVER,
    Reached.CHANGE_LOST,
    Reached.CHANGE_INHERITED,
    Reached.VOTER_ADDED,
    Reached.VOTER_REMOVED,
    Reached.REUSED_TORN,
    Reached.OPERATOR_ADDED,
    Reached.OPERATOR_REMOVED,
    Reached.JOINED,
    Reached.READMITTED,
    Reached.READMITTED_LATER,
    Reached.WATCH_COMPACTED,
    Reached.REVERT_DETECTED,
}


@pytest.mark.slow
@pytest.mark.long
def test_invariants_hold_under_random_faults_which_reach_the_expected_situations() -> None:
    reached = Coverage()
    # The last one moves a host.
    for seed in (*range(12), 15):
        schedule = Schedule(seed)
        violation = schedule.violation()
        assert violation is None, (
            f"python -m chaos.simulate replicas --seed {seed}: {type(violation).__name__}: {violation}"
        )
        assert schedule.cluster.history.acknowledged
        assert all(watcher.items for watcher in schedule.cluster.watchers.values())
        reached.update(schedule.cluster.reached)
    assert set(Reached) - set(+reached) <= SELDOM


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [500471, 600203, 7731126, 8840791, 8840961, 734317907, 734322690, 734331354, 870436297, 870436524]
)
def test_regression_seeds_violate_no_raft_invariant(seed: int) -> None:
    assert Schedule(seed).violation() is None


@pytest.mark.slow
def test_rerunning_a_seed_or_replaying_its_recording_yields_the_same_trace() -> None:
    traces = []
    for _ in range(2):
        schedule = Schedule(5, trace=True)
        schedule.run()
        traces.append(schedule.cluster.lines)
    assert traces[0] == traces[1]
    again: list[str] = []
    Recording.parse(schedule.recording.text("a comment")).replay(trace=again)
    started = [line for line in traces[0] or () if line in again]
    assert started == traces[0]


@pytest.mark.slow
@pytest.mark.long
def test_the_result_does_not_depend_on_the_number_of_processes(
    capsys: pytest.CaptureFixture[str],
) -> None:
    lines = []
    for jobs in ("1", "2"):
        assert main(["replicas", "--seeds", "3", "--first-seed", "3", "--jobs", jobs]) == 0
        lines.append(capsys.readouterr().out)
    assert lines[0] == lines[1]
    assert lines[0].endswith("replicas: 3 schedules from seed 3, 0 violations\n")


def test_simulation_runs_for_the_given_time(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["replicas", "--minutes", "0.001", "--first-seed", "77", "--jobs", "1"]) == 0
    assert "replicas: 1 schedules from seed 77" in capsys.readouterr().out


def test_one_seed_can_be_traced(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["replicas", "--seed", "3"]) == 0
    assert ": leader of term 1, leader " in capsys.readouterr().out


def test_a_failing_seed_is_shrunk_to_a_script_that_can_be_replayed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    broken = ["--build", "request-id-table-dropped"]
    assert main(["replicas", "--seed", "0", "--found", str(tmp_path), *broken]) == 1
    script = tmp_path / "seed-0.txt"
    output = capsys.readouterr().out
    assert script.read_text() in output and "no violation" not in output
    assert main(["replicas", "--script", str(script), *broken]) == 1
    assert main(["replicas", "--script", str(script)]) == 0
    assert len(Recording.parse(script.read_text()).lines) <= 10


def test_invalid_scripts_are_rejected(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    script = tmp_path / "script.txt"
    script.write_text("run 1\n")
    assert main(["replicas", "--script", str(script)]) == 2
    assert "cluster A B C" in capsys.readouterr().err
    script.write_text("cluster A\nunknown A\n")
    assert main(["replicas", "--script", str(script)]) == 2
    script.write_text("cluster A\nfill A\n")
    assert main(["replicas", "--script", str(script)]) == 2
    error = capsys.readouterr().err
    assert "fill A" in error and "free_bytes" in error
    assert main(["replicas", "--script", str(tmp_path / "none")]) == 2


def test_a_recording_can_be_saved_and_parsed() -> None:
    recording = Recording("cluster A B seed 3", ((0, "heal"), (12, "stop A torn"), (12, "heal")), 40)
    text = recording.text("why")
    assert text == "# why\ncluster A B seed 3\nheal\nrun 0.12\nstop A torn\nheal\nrun 0.28\n"
    assert Recording.parse(text) == recording and STEP_S == 0.01
