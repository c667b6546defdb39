"""The guide to the first call, pasted as it is written, with the default ports and settings."""

import json
import re
from collections.abc import Iterator

import pytest

from chaos.builders import dataplane, policy
from raftmesh_base.json_types import Json
from tests.support.howto.pages import Step, Terminal, example, terminal

STEPS = example("start/first-call.md")


# The application of `db` speaks first, and writes a line for each connection.
DATABASE = """
import socket
server = socket.create_server(("127.0.0.1", 5432))
while True:
    with server.accept()[0] as connection:
        print("accepted", flush=True)
        connection.sendall(b"greeting\\n")
"""


@pytest.fixture(scope="module")
def shell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Terminal]:
    """A terminal in which the guide's steps have been followed."""
    assert STEPS[-1].shown
    with terminal(tmp_path_factory.mktemp("readme")) as opened:
        for step in STEPS:
            opened.follow(step)
        yield opened


def apply(shell: Terminal, document: Json, options: str = "") -> str:
    return shell.follow(Step(f"echo '{json.dumps(document)}' | raftmesh apply -f - {options}", None))


@pytest.mark.process
@pytest.mark.envoy
def test_quickstart_steps_succeed_and_a_plaintext_request_to_the_sidecar_is_rejected(shell: Terminal) -> None:
    # The connection is accepted, and then closed or reset without a response.
    assert shell.run("curl -s http://127.0.0.1:28080").returncode in (52, 56)
    shell.follow(Step("raftmesh doctor call web backend --quiet && echo healthy", "…\nhealthy\n"))


@pytest.mark.process
@pytest.mark.envoy
def test_quickstart_logs_no_warning_and_a_duplicate_start_names_the_port_in_use(shell: Terminal) -> None:
    for name in ("backend.log", "web.log"):
        log = (shell.directory / name).read_text()
        assert "warning" not in log.lower()
        assert "status 200" not in log
    second = shell.run("python3 -m raftmesh.demo.service --name backend --port 8080")
    assert second.stdout.startswith("Error: --port: 127.0.0.1:8080 is in use; stop the process")


@pytest.mark.long
@pytest.mark.process
@pytest.mark.envoy
def test_a_service_without_proxies_is_not_answered_by_another(shell: Terminal) -> None:
    ports = [{"port": 80, "targetPort": 28080, "appProtocol": "http"}]
    spec = {"selector": {"dataplaneTags": {"kuma.io/service": "cart"}}, "ports": ports}
    apply(shell, {"type": "MeshService", "mesh": "default", "name": "cart", "spec": spec})
    shell.follow(Step("raftmesh dp run shop --outbound 10002=cart:80 > shop.log 2>&1 &", None))
    call = "curl -s http://127.0.0.1:10002"
    shell.follow(Step(call, "no healthy upstream"))
    for number in range(4):
        calls = f"timeout 300 {call}/[1-50000] -o /dev/null -w '%{{stderr}}%{{http_code}}\\n'"
        shell.follow(Step(f"{calls} > statuses-{number} 2>&1 & echo $! >> callers", None))

    for _ in range(5):
        # The proxy of `backend` listens at this address.
        apply(shell, dataplane("cart", 28080, address="127.0.0.1"))
        shell.follow(Step(call, "upstream connect error…"))
        shell.follow(Step("raftmesh delete dataplane cart --yes", None))
        shell.follow(Step(call, "no healthy upstream"))
    shell.run("kill $(cat callers)")
    assert set(re.findall(r"^\d{3}$", shell.run("awk 1 statuses-*").stdout, re.MULTILINE)) == {"503"}


@pytest.mark.long
@pytest.mark.process
@pytest.mark.envoy
def test_a_denied_caller_does_not_reach_a_tcp_application(shell: Terminal) -> None:
    for command in (
        f"python3 -c '{DATABASE}' > accepted",
        "raftmesh dp run db --port 5432/tcp > db.log",
        "raftmesh dp run guest --outbound 10003=db:5432 > guest.log",
    ):
        shell.follow(Step(f"{command} 2>&1 &", None))
    call = "cat < /dev/tcp/127.0.0.1/10003"
    shell.follow(Step(call, "greeting\n"))

    trusts = json.loads(shell.run("raftmesh get meshtrusts -o json").stdout)["items"]
    guest = {"type": "Exact", "value": f"spiffe://{trusts[0]['spec']['trustDomain']}/service/guest"}
    denial = policy(
        "MeshTrafficPermission", "no-guests", rules=[{"default": {"deny": [{"spiffeID": guest}]}}]
    )
    # Once the call above has been reported, its denial needs a confirmation.
    assert "TCP ports" not in apply(shell, denial, "--yes")
    shell.follow(Step(call, ""))

    before = (shell.directory / "accepted").read_text()
    calls = f"for n in $(seq 10); do {call}; echo query > /dev/tcp/127.0.0.1/10003; done"
    shell.follow(Step(f"{calls}; raftmesh doctor call guest db | tr -s ' \\n' ' '", "…denied…no-guests…"))
    assert (shell.directory / "accepted").read_text() == before


def test_quickstart_has_at_most_six_simple_commands() -> None:
    commands = [line for step in STEPS for line in step.script.splitlines()]
    assert len(commands) <= 6
    assert not any(re.search(r"&&|& |[;|]|<<|\$\(", command) for command in commands)
