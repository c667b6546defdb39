"""`raftmesh compose test` on small projects, each with one trait that can mislead it."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.howto import compose
from tests.support.howto.vm import BASE

pytestmark = [pytest.mark.compose, pytest.mark.long]

CHECK = "curl -fsS http://localhost:8080/"


@pytest.fixture(autouse=True)
def project(tmp_path: Path) -> Iterator[None]:
    with compose.copied_project(Path(__file__).with_name("compose_cases"), tmp_path / "case"):
        yield


def start(**services: str | dict[str, Any]) -> None:
    """Start web, api and further services, each given by its role or by its own part of the definition."""
    definitions = {}
    for name, given in {"web": "web", "api": "api", **services}.items():
        definitions[name] = {
            "image": BASE,
            "entrypoint": ["python3", "service.py"],
            "volumes": [".:/app"],
            "working_dir": "/app",
            "restart": "unless-stopped",
            "ports": ["127.0.0.1:${WEB_PORT}:8000"] if name == "web" else [],
            **({"command": given} if isinstance(given, str) else {"command": name, **given}),
        }
    Path("compose.yaml").write_text(yaml.safe_dump({"services": definitions}))
    compose.shell("docker compose up --detach")


def run(flags: str, check: str = CHECK, *, status: int) -> str:
    output = compose.shell(f"raftmesh compose test {flags} -- {check} 2>&1", status=status)
    print(output)
    return output


def report() -> Any:
    return json.loads(Path("raftmesh-report/results.json").read_text())


def findings() -> list[str]:
    return [f"{finding['kind']}:{finding['subjects'][0]}" for finding in report()["findings"]]


def notes() -> list[str]:
    return [f"{note['kind']}:{note['subjects'][0]}" for note in report()["notes"]]


def column(name: str) -> dict[str, Any]:
    return {result["scenario"]: result[name] for result in report()["results"]}


def test_a_kill_falls_between_two_writes() -> None:
    start(web="banking_web")
    run("--verify 'test $(wc -l <debits) = $(wc -l <credits)' --scenario kill:web", status=1)
    assert findings() == ["interrupted-write:web"]


def test_the_replica_in_use_is_frozen() -> None:
    start(web="sticky_web", api={"deploy": {"replicas": 3}})
    run("--call-timeout 3s --scenario pause-one:api", status=1)
    assert findings() == ["missing-failover:api"]
    assert column("effect") == {"pause-one:api": "hangs"}


def test_a_service_that_no_call_reaches_is_not_tested() -> None:
    start(web="delaying_web")
    assert "no call reached api" in run("--scenario kill:api", status=2)
    assert column("status") == {"kill:api": "not tested"}


def test_a_fault_waits_until_a_cache_expires() -> None:
    start(web="caching_web")
    run("--scenario cut:web --scenario kill:api", status=0)
    assert column("effect") == {"cut:web:api:8000": "fails fast", "kill:api": "fails fast"}


def test_a_fault_waits_for_a_call_that_a_warm_cache_has_hidden() -> None:
    start(web="warm_web")
    # The reset runs just before the first fault.
    run("--reset 'touch observed' --scenario kill:api", status=0)
    assert column("effect") == {"kill:api": "fails fast"}


def test_an_invalid_duration_is_not_taken_for_a_finding() -> None:
    start()
    assert "must be greater than 0" in run("--duration 0s", status=2)


def test_a_new_crash_is_noticed_and_explained_by_its_log() -> None:
    start()
    run("--accepted known.json --update-accepted --scenario kill:api", status=0)
    start(web="fragile_web")
    output = run("--accepted known.json --scenario kill:api", status=1)
    assert "1. web crashes when api fails" in output and "web | fatal: " in output
    assert output.endswith(
        "1 finding. Scenarios: 0 passed, 1 failed. The data was not checked; add --verify."
    )


def test_a_finding_that_does_not_recur_is_only_a_warning() -> None:
    start(web="unlucky_web")
    # The status is that of another finding: these services exit at once at their stop signal.
    run("--duration 1s --recovery-timeout 8s", status=1)
    assert "cut:web:api:8000 showed no-recovery:web:api once" in str(report()["warnings"])
    assert "no-recovery:web:api" not in findings()
    assert len(report()["results"]) == 14


def test_only_the_worker_without_a_timeout_is_named() -> None:
    start(careful="worker 1", careless="worker 0")
    run("--scenario hang:careful --scenario hang:careless", status=1)
    assert findings() == ["missing-timeout:careless:api"]


def test_a_suite_of_short_failures_is_no_missing_timeout() -> None:
    start()
    # The nine failures take 18 s. A derived timeout would be longer than that if a busy machine slows the check.
    run("--scenario hang:web --check-timeout 14s", f"sh -c 'for _ in $(seq 9); do {CHECK}; done'", status=0)
    assert column("effect") == {"hang:web:api:8000": "fails slowly"}


def test_a_long_suite_is_measured_and_seldom_run() -> None:
    start()
    suite = f"sh -ec 'echo >>runs; for _ in $(seq 13); do {CHECK}; sleep 1; done'"
    output = run("--scenario cut:web --scenario slow:web --scenario kill:api", suite, status=0)
    assert re.search(r"\n  5 s, checks started: \d\n", output)
    assert len(Path("runs").read_text()) <= 60


def test_a_check_that_cannot_run_beside_itself_is_noticed() -> None:
    start()
    check = f"flock --nonblock lock sh -c 'sleep 0.3; {CHECK}'"
    assert "declare this with --serial" in run("--scenario kill:api", check, status=0)
    assert "beside itself" not in run("--serial --scenario kill:api", check, status=0)


def test_compose_run_without_no_deps_is_explained() -> None:
    command = "-c 'import urllib.request as u; u.urlopen(\"http://web:8000/\")'"
    start(tests={"entrypoint": "python3", "command": command, "profiles": ["tests"], "depends_on": ["api"]})
    run("--serial --scenario kill:api", "docker compose run --rm tests", status=2)
    assert "add --no-deps" in column("error")["kill:api"]


def test_a_port_that_docker_chooses_stays_reachable() -> None:
    start(web={"ports": ["127.0.0.1::8000"]})
    output = run(
        "--scenario kill:web --scenario lose:web", "curl -fsS $(docker compose port web 8000)", status=0
    )
    assert "at another port after each start" in output and "has changed, and is now" in output


def test_hooks_run_after_a_restart() -> None:
    start(
        api={
            "command": "hooked_api",
            "post_start": [{"command": "sh -c 'file=ready; touch /dev/shm/$$file'"}],
        }
    )
    assert "the post_start hook of api" in run("--scenario kill:api", status=0)


def test_a_slow_start_is_not_blamed() -> None:
    start(web="queueing_web", worker="slow_worker 14")
    compose.shell(f"until {CHECK} && test -e done; do sleep 1; done")
    output = run("--recovery-timeout 6s --verify 'cmp jobs done' --scenario kill:worker", status=0)
    assert "raise --recovery-timeout" in output


def test_the_name_of_a_dead_service_does_not_depend_on_the_resolver() -> None:
    # This resolver never responds, so a lookup that reaches it ends with EAI_AGAIN instead of EAI_NONAME (-2).
    start(resolver={"command": "api"})
    resolver = compose.shell("docker compose exec -T resolver hostname --ip-address")
    listen = "import socket, time; s = socket.socket(type=2); s.bind((str(), 53)); time.sleep(600)"
    compose.shell(f"docker compose exec --detach resolver python3 -c '{listen}'")
    start(web={"dns": resolver, "dns_search": "example.test"}, resolver={"command": "api"})
    run("--scenario kill:api --scenario lose:api", status=0)
    assert all("gaierror(-2" in str(lines) for lines in column("logs").values())


@pytest.mark.parametrize(("policy", "expected"), [("no", ["start-dependency:web:api"]), ("always", [])])
def test_a_caller_that_exits_at_its_start_needs_a_restart_policy(policy: str, expected: list[str]) -> None:
    start()
    start(web={"command": "eager_web", "restart": policy})
    output = run("--scenario start-without", status=len(expected))
    assert findings() == expected
    assert ("web | urllib.error.URLError" in output) == bool(expected)
    assert "another address" not in str(report())


def test_a_moved_service_gets_its_address_back() -> None:
    start()
    show_addresses = "docker compose exec -T api hostname -I; docker compose exec -T web hostname -I"
    before = compose.shell(show_addresses)
    run("--scenario move", status=0)
    assert column("effect") == {"move:api": "unaffected"}
    assert compose.shell(show_addresses) == before


def test_a_service_with_a_static_address_is_not_moved() -> None:
    networks = {"default": {"ipam": {"config": [{"subnet": "10.251.93.0/24"}]}}}
    Path("compose.override.yaml").write_text(yaml.safe_dump({"networks": networks}))
    start(api={"networks": {"default": {"ipv4_address": "10.251.93.200"}}})
    assert "--scenario move: matches nothing" in run("--scenario move", status=2)


def test_a_caller_does_not_take_the_static_address_of_its_stopped_callee() -> None:
    networks = {"default": {"ipam": {"config": [{"subnet": "10.251.94.0/24"}]}}}
    Path("compose.override.yaml").write_text(yaml.safe_dump({"networks": networks}))
    start(web={"depends_on": ["api"]}, api={"networks": {"default": {"ipv4_address": "10.251.94.2"}}})
    run("--scenario start-without", status=0)
    assert column("effect") == {"start-without:web:api": "fails fast"}


def test_the_recovery_is_that_of_the_check_and_not_of_dockers_health_check() -> None:
    start(api={"healthcheck": {"test": "true", "interval": "15s"}})
    output = run("--scenario kill:api", status=0)
    (detail,) = [line for line in column("details")["kill:api"] if "health checks passed" in line]
    assert column("recoverySeconds")["kill:api"] < float(detail.split()[-2]) / 2
    assert "This run has not tested whether it needs web." in output


@pytest.mark.parametrize(
    ("role", "scenario", "note"),
    [
        ("authenticating_web", "kill:api", "misleading-status:api"),
        ("chatty_web", "slow:web", "multiplied-latency:web:api"),
        ("retrying_web", "pause:api", "hang:api"),
    ],
)
def test_a_note_fails_no_scenario(role: str, scenario: str, note: str) -> None:
    start(web=role)
    assert "\nNote: " in run(f"--scenario {scenario}", status=0)
    assert notes() == [note]
