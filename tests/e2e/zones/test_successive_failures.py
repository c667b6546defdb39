"""Three zones of the federation guide lose an instance, an ingress, a zone and Global, and move to a new Global."""

import contextlib
import json
import re
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from chaos.waiting import eventually_blocking
from tests.support.howto.federation import (
    CP_RUN,
    expect_status,
    kill,
    run,
    start,
    start_backend,
    start_replica,
    terminals,
    token_from,
)
from tests.support.howto.pages import Terminal, block_in

pytestmark = [
    pytest.mark.isolated(root=True, timeout_s=1700),
    pytest.mark.process,
    pytest.mark.envoy,
    pytest.mark.long,
]

type Hosts = dict[str, Terminal]

ZONES = ("east", "west", "north")
# Two minutes at ten requests a second.
REQUESTS = 1200
# An event that leaves all proxies running starts no ejection, whose end the requests would have to outlast.
CONTROL_PLANE_REQUESTS = 400
SLOW_S = 1.0
DIAGNOSIS_S = 180
# Each caller's zone and local port. The first shows the same fault inside one zone.
INSIDE_WEST = ("west", 10002)
TO_WEST = ("east", 10002)
TO_ANY_ZONE = ("east", 10003)
CALLS = (INSIDE_WEST, TO_WEST, TO_ANY_ZONE)
# Requests are sequential, so only a short timeout lets a long stall count as several failures.
SEND = (
    "stdbuf -oL curl -s -m 2 --rate 10/s -H 'Connection: close' -o /dev/null -w '%{{http_code}} %{{time_total}}\\n' "
    "'http://127.0.0.1:{port}/[1-30000]'"
)


@pytest.fixture
async def hosts(machines_directory: Path) -> AsyncIterator[Hosts]:
    async with terminals(
        machines_directory, ("global", "successor", *ZONES, "west-2", "west-3", "edge")
    ) as shells:
        yield shells


def outcomes(hosts: Hosts, call: tuple[str, int]) -> list[bool]:
    """Return for each request so far whether it has failed or was slow."""
    zone, port = call
    lines = re.findall(r"(\d+) ([\d.]+)\n", (hosts[zone].directory / f"to-{port}.log").read_text())
    return [status != "200" or float(duration_s) > SLOW_S for status, duration_s in lines]


@contextlib.contextmanager
def within_bounds(hosts: Hosts, event: str, requests: int = REQUESTS) -> Iterator[None]:
    """Assert that callers in another zone see at most twice the bad requests of a local one, plus 2 % of all."""
    first = {call: len(outcomes(hosts, call)) for call in CALLS}
    yield

    def since(call: tuple[str, int]) -> list[bool]:
        return outcomes(hosts, call)[first[call] :]

    eventually_blocking(lambda: all(len(since(call)) >= requests for call in CALLS), event, 400, poll_s=1)
    print(event, {call: f"{sum(since(call))} of {len(since(call))}" for call in CALLS})
    for call in (TO_WEST, TO_ANY_ZONE):
        assert sum(since(call)) <= 2 * sum(since(INSIDE_WEST)) + 0.02 * len(since(call)), (event, call)


def expect_doctor(shell: Terminal, *texts: str) -> None:
    """Wait until the warnings and errors of `doctor` contain these texts or, without texts, until there are none."""
    reports = []

    def is_true() -> bool:
        checks = json.loads(shell.run("raftmesh doctor -o json 2> /dev/null").stdout)
        problems = [check for check in checks if check["status"] in ("warning", "error")]
        reports.append(json.dumps(problems))
        return all(text in reports[-1] for text in texts) if texts else not problems

    eventually_blocking(
        is_true, lambda: f"{shell.directory.name}: {texts} in {reports[-1]}", DIAGNOSIS_S, poll_s=3
    )


def join(hosts: Hosts, zone: str, global_name: str) -> None:
    token = token_from(hosts[global_name], f"raftmesh zone join-token {zone}")
    run(hosts[zone], f"raftmesh zone join {token}")


def start_application(shell: Terminal) -> None:
    start(shell, "app", "python3 -m raftmesh.demo.service --name backend --port 8080")


def federate(hosts: Hosts) -> None:
    """Start `backend` in north, and three times behind two ingresses in west. East only has a caller."""
    start_replica(hosts["global"], f"RAFTMESH_MODE=global {CP_RUN}")
    for zone in ZONES:
        start_replica(hosts[zone])
        if zone == "east":
            run(hosts[zone], "raftmesh mesh init --allow-all --wait 2m")
        else:
            start_backend(hosts[zone])
        join(hosts, zone, "global")
    for zone in ("west", "north"):
        start(hosts[zone], "ingress", "raftmesh dp run --proxy-type ingress")
    token = token_from(hosts["west"], "raftmesh generate join-token --ingress")
    start(hosts["edge"], "ingress", f"raftmesh dp run --proxy-type ingress --name edge --join-token {token}")
    for name in ("west-2", "west-3"):
        token = token_from(hosts["west"], "raftmesh generate join-token --service backend")
        start_application(hosts[name])
        start(
            hosts[name],
            "backend",
            f"raftmesh dp run backend --port 8080 --name backend-{name} --join-token {token}",
        )


def start_traffic(hosts: Hosts) -> None:
    """Start the callers, and allow the one in east as `doctor` advises before the first request."""
    run(hosts["global"], block_in("howto/zone-failover.md", "raftmesh apply"))
    probe = "raftmesh dp run probe --concurrency 2 --outbound 10002=backend@west:8080"
    start(hosts["west"], "probe", probe)
    start(hosts["east"], "probe", f"{probe} --outbound 10003=MeshMultiZoneService/backend:8080")
    remedy = "raftmesh mesh allow probe@east --to backend --mesh default"
    expect_doctor(hosts["global"], "cannot fail over to zone west", "cannot fail over to zone north", remedy)
    assert "warning" not in run(hosts["global"], remedy).lower()
    run(hosts["global"], "raftmesh inspect dataplanes | grep -c Online", "6")
    run(hosts["global"], "raftmesh inspect zoneingresses | grep -c Online", "3")
    for zone, port in CALLS:
        expect_status(hosts[zone], f"127.0.0.1:{port}", 200)
        start(hosts[zone], f"to-{port}", SEND.format(port=port))


def test_three_zones_survive_successive_failures_and_move_to_a_new_global(hosts: Hosts) -> None:
    federate(hosts)
    start_traffic(hosts)
    for name in ("global", *ZONES):
        expect_doctor(hosts[name])

    with within_bounds(hosts, "an instance is lost"):
        kill(hosts["west-2"], "app")
        for name in ("west", "global"):
            expect_doctor(hosts[name], "west-2")
    start_application(hosts["west-2"])
    expect_doctor(hosts["west"])

    with within_bounds(hosts, "an ingress is lost"):
        run(hosts["edge"], "ip link set eth0 down")
        for name in ("west", "global"):
            expect_doctor(hosts[name], "edge")
    run(hosts["edge"], "ip link set eth0 up")

    with within_bounds(hosts, "a zone is lost"):
        run(hosts["north"], "ip link set eth0 down")
        for name in ("north", "global"):
            expect_doctor(hosts[name], "zone-disconnected", "north")
    run(hosts["north"], "ip link set eth0 up")
    run(hosts["global"], "raftmesh zone status | grep -cw connected", "3")

    with within_bounds(hosts, "Global is lost", CONTROL_PLANE_REQUESTS):
        kill(hosts["global"], "cp")
        for zone in ZONES:
            expect_doctor(hosts[zone], "zone-disconnected")

    with within_bounds(hosts, "the zones move", CONTROL_PLANE_REQUESTS):
        start_replica(hosts["successor"], f"RAFTMESH_MODE=global {CP_RUN}")
        for zone in ZONES:
            run(hosts[zone], "raftmesh zone leave")
            join(hosts, zone, "successor")
        # The last zone to move is trusted like the first.
        run(hosts["successor"], "raftmesh mesh allow guest@north --to backend", "…\n…lets…")
        start(hosts["north"], "guest", "raftmesh dp run guest --outbound 10002=backend@west:8080")
        expect_status(hosts["north"], "127.0.0.1:10002", 200)
    for name in ("successor", *ZONES):
        expect_doctor(hosts[name])
