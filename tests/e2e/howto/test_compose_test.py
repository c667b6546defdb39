"""docs/start/compose-test.md on real Docker, with the example in compose/votes."""

import contextlib
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

from chaos.waiting import eventually_blocking
from tests.support.gui.chromium import chromium
from tests.support.howto.compose import Case, Project, side_by_side
from tests.support.howto.pages import matches, readme_block, steps
from tests.support.paths import ROOT
from tests.support.plugins.isolation import selected

pytestmark = [pytest.mark.compose, pytest.mark.long]

EXAMPLE = ROOT / "compose/votes"
UP, TEST = steps((ROOT / "docs/start/compose-test.md").read_text())
CHECK = "curl -fsS http://localhost:8080/"
QUICK = "raftmesh compose test --yes --duration 1s --recovery-timeout 8s"
LEFTOVERS = "docker ps --all --quiet --filter label=io.raftmesh.test=${PWD##*/}"
# All results of the example, so that each run of this test must agree with the earlier ones.
HANGING = {
    "hang:nginx:vote:8000",
    "hang:vote:db:5432",
    "lose:db",
    "pause:db",
    "pause:nginx",
    "pause:vote",
    "pause-one:vote",
}
SLOWER = {
    "slow:nginx:vote:8000",
    "slow:vote:ads:8000",
    "slow:vote:db:5432",
    "slow:vote:redis:6379",
}


def results(poll: Project) -> dict[str, Any]:
    return {result["scenario"]: result for result in poll.report()["results"]}


def with_effect(poll: Project, effect: str) -> set[str]:
    return {name for name, result in results(poll).items() if result["effect"] == effect}


def is_working(poll: Project) -> bool:
    return "counts for" in poll.shell(f"{CHECK} --max-time 5", status=None)


@contextlib.contextmanager
def running(poll: Project) -> Iterator[None]:
    poll.shell(UP.script)
    eventually_blocking(partial(is_working, poll), poll_s=0.5)
    yield
    eventually_blocking(lambda: not poll.shell(LEFTOVERS), "no container of the test is left", poll_s=0.5)


@pytest.fixture
def poll(tmp_path: Path) -> Iterator[Project]:
    with Project(EXAMPLE, tmp_path / "votes") as project, running(project):
        yield project


async def test_all_weaknesses_are_found(poll: Project) -> None:
    output = poll.shell(TEST.script, status=1)
    assert matches(TEST.shown or "", output), output
    assert with_effect(poll, "hangs") == HANGING and with_effect(poll, "slower") >= SLOWER
    assert ": 0 lost" not in results(poll)["kill:redis"]["symptoms"]["damage"]
    assert ": 0 lost" in results(poll)["hang:vote:redis:6379"]["symptoms"]["damage"]
    assert len(ElementTree.parse(poll.path / "raftmesh-report/junit.xml").findall(".//failure")) == 10
    assert (
        max(len(line) for line in output[output.index("\n1. ") :].splitlines() if "Repeat:" not in line)
        <= 120
    )
    assert is_working(poll)

    async with chromium() as browser:
        page = await browser.new_page()
        await page.goto((poll.path / "raftmesh-report/report.html").as_uri())
        assert await page.locator("ol h3").count() == 10
        assert await page.get_by_text(output.splitlines()[-1]).count() == 1
        assert "restart: unless-stopped" in await page.locator("p code").all_inner_texts()
        assert await page.locator("svg rect").count() == 6
        await page.get_by_text("5432: no recovery").click()
        await page.locator("tr:target summary").click()
        assert "--scenario cut:vote:db:5432 --" in await page.locator("tr:target code").inner_text()


def test_the_block_of_the_readme_ends_in_a_report(poll: Project) -> None:
    as_it_is, *add_mesh, with_mesh = readme_block("Find the weaknesses")
    # All scenarios without a mesh run in test_all_weaknesses_are_found. The exit status reports this one's finding.
    assert "add --yes" in poll.shell(as_it_is, status=6)  # redis has a volume
    assert " passed, " in poll.shell(as_it_is.replace(" -- ", " --yes --scenario kill:vote -- "), status=1)
    poll.shell("\n".join(add_mesh))
    # All scenarios with a mesh run in test_compose.py. These are one that passes, and those with a finding.
    selection = "--yes --scenario kill-leader --scenario restart-sidecar"
    output = poll.shell(with_mesh.replace(" -- ", f" {selection} -- "), status=1)
    assert "\n1 finding. " in output and "beside itself" not in output, output
    # The example never reconnects to its database, and the restart of either sidecar ends that connection.
    failed = {name for name, result in results(poll).items() if result["status"] == "failed"}
    assert failed == {"restart-sidecar:db", "restart-sidecar:vote", "restart-sidecar:vote-2"}


# --- cases that run side by side ----------------------------------------------------------------


def none_is_reported_for_the_mended_twin(poll: Project) -> None:
    poll.shell("docker compose down; docker compose -f compose.yaml -f compose.mended.yaml up --detach")
    output = poll.shell(TEST.script)
    assert output.endswith(
        "The check fails if any of these is down: db, nginx, redis, vote.\nNo findings. Scenarios: 45 passed, 0 failed."
    ), output
    # Only the check itself could time out on a frozen entry point.
    assert with_effect(poll, "hangs") == {"pause:nginx"}


def a_row_is_repeated_by_its_command_and_fails_only_if_it_gets_worse(poll: Project) -> None:
    poll.shell(f"{QUICK} --accepted known.json --update-accepted --scenario cut:vote:db -- {CHECK}")
    (row,) = results(poll).values()
    assert row["status"] == "accepted" and row["findings"] == ["no-recovery:vote:db"]
    known = poll.path / "known.json"
    known.write_text(known.read_text().replace("fails fast", "slower"))
    # Whoever pastes the command may have other data in the volumes, so it asks again.
    assert "add --yes" in poll.shell(row["repeat"], status=6)
    with_consent = row["repeat"].replace("compose test", "compose test --yes", 1)
    assert 'but only "slower" is accepted' in poll.shell(with_consent, status=1)


def damage_is_not_blamed_on_the_next_row(poll: Project, reset: str, later: str) -> None:
    verify = "--verify 'RAFTMESH_CHECK_OUTPUT=all RAFTMESH_SCENARIO_START=9e9 ./count-votes'"
    poll.shell(
        f"{QUICK} {verify} {reset} --scenario kill:redis --scenario lose:ads -- sh -c '{CHECK} >>all'",
        status=1,
    )
    assert [row["data"] for row in results(poll).values()] == ["failed", later]


def a_fault_that_meets_no_traffic_is_not_tested(poll: Project) -> None:
    # The check stops calling once the scenarios begin.
    check = f"test -e stop || {CHECK}"
    output = poll.shell(f"{QUICK} --reset 'touch stop' --scenario cut:vote:ads -- sh -c '{check}'", status=2)
    assert "no call from vote reached ads" in output


def a_bad_check_or_verification_stops_the_test_before_any_fault(poll: Project) -> None:
    assert "without any fault, the check fails" in poll.shell(f"{QUICK} -- false", status=2)
    assert "is flaky" in poll.shell(f"{QUICK} -- sh -c 'echo >>runs; test $(wc -l <runs) != 9'", status=2)
    assert "the verification fails" in poll.shell(f"{QUICK} --verify false -- {CHECK}", status=2)
    assert not results(poll)


def no_fault_outlasts_an_interruption(poll: Project, scenario: str, ending: str) -> None:
    # The failed checks hold the fault.
    check = (
        "curl -fsS -m 3 http://localhost:$WEB_PORT/ || { touch failed; test -e ending || sleep 40; false; }"
    )
    command = (
        f"exec env --default-signal {QUICK} --check-timeout 40s --scenario {scenario} -- sh -c '{check}'"
    )
    with subprocess.Popen(["bash", "-c", command], cwd=poll.path, env=poll.environ) as process:
        eventually_blocking((poll.path / "failed").exists)
        assert "another test" in poll.shell(f"{QUICK} -- true", status=2)
        (poll.path / "ending").touch()
        process.send_signal(signal.Signals[ending])
    if ending == "SIGINT":
        assert process.returncode == 130
        assert is_working(poll)
        return
    if scenario.startswith("hang"):
        eventually_blocking(partial(is_working, poll), poll_s=0.5)
    assert "was killed" in poll.shell(f"{QUICK} --dry-run -- {CHECK}")


WORKERS = """
services:
  job:
    extends: {file: compose.yaml, service: ads}
    command: sleep 5
  redis:
    depends_on: [job]
  vote:
    depends_on: [job]
  worker:
    extends: {file: compose.yaml, service: ads}
    command: sh -c 'redis-cli -h redis monitor >/dev/null; touch /tmp/deaf; sleep 999'
    healthcheck: {test: "! test -e /tmp/deaf", interval: 2s, retries: 100}
    entrypoint: [sh, -c, 'rm -f /tmp/deaf; sleep 2; exec "$$@"', sh]
    stop_grace_period: 0s
    depends_on: [redis]
"""


def a_broken_worker_is_blamed_on_its_own_row_and_a_finished_job_changes_no_address(poll: Project) -> None:
    (poll.path / "compose.override.yaml").write_text(WORKERS)
    poll.shell(
        "docker compose down; docker compose up --detach; docker wait $(docker compose ps --all --quiet job)"
    )
    poll.shell(f"{QUICK} --scenario cut:worker --scenario kill:vote -- {CHECK}", status=1)
    assert {name: row["findings"] for name, row in results(poll).items()} == {
        "cut:worker:redis:6379": ["no-recovery:worker:redis"],
        "kill:vote": ["no-restart-policy:vote"],
    }
    assert "another address" not in str(results(poll))


def a_test_whose_reader_has_left_is_no_success(poll: Project) -> None:
    output = poll.shell(f"set -o pipefail; {QUICK} --scenario pause:ads -- {CHECK} | head -n 1", status=2)
    assert "Traceback" not in output and "Exception" not in output


INTERRUPTIONS = {
    "lose:db": "SIGINT",
    "move:vote": "SIGINT",
    "start-without:vote:db --optional db": "SIGINT",
    "hang:vote:ads": "SIGKILL",
    "pause:ads": "SIGKILL",
    "kill:ads": "SIGKILL",
}
# The longest case comes first, so that all threads end at about the same time.
CASES: dict[str, Case] = {
    "mended-twin": none_is_reported_for_the_mended_twin,
    "repeated-row": a_row_is_repeated_by_its_command_and_fails_only_if_it_gets_worse,
    "kept-damage": partial(damage_is_not_blamed_on_the_next_row, reset="", later="unchanged"),
    "reset-damage": partial(damage_is_not_blamed_on_the_next_row, reset="--reset ': >all'", later="passed"),
    "broken-worker": a_broken_worker_is_blamed_on_its_own_row_and_a_finished_job_changes_no_address,
    "bad-check": a_bad_check_or_verification_stops_the_test_before_any_fault,
    **{
        f"{ending}-during-{scenario.partition(':')[0]}": partial(
            no_fault_outlasts_an_interruption, scenario=scenario, ending=ending
        )
        for scenario, ending in INTERRUPTIONS.items()
    },
    "no-traffic": a_fault_that_meets_no_traffic_is_not_tested,
    "closed-pipe": a_test_whose_reader_has_left_is_no_success,
}


@pytest.fixture(scope="module")
def outcomes(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[dict[str, Future[None]]]:
    def run(case: Case, poll: Project) -> None:
        with running(poll):
            case(poll)

    cases = {chosen["name"]: partial(run, CASES[chosen["name"]]) for chosen in selected(request, test_case)}
    with side_by_side(cases, EXAMPLE, tmp_path_factory.mktemp("cases")) as futures:
        yield futures


@pytest.mark.parametrize("name", CASES)
def test_case(outcomes: dict[str, Future[None]], name: str) -> None:
    outcomes[name].result()
