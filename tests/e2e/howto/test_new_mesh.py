"""What requests experience in the mesh of a new cluster, without `mesh init`."""

import re
from pathlib import Path

import pytest

from tests.support.howto.pages import Step, Terminal, terminal

pytestmark = [pytest.mark.process, pytest.mark.envoy, pytest.mark.long]

PROXIES = """
python3 -m raftmesh.demo.service --name backend --port 8080 > app.log 2>&1 &
raftmesh dp run backend --port 8080 > backend.log 2>&1 &
raftmesh dp run web --outbound 10001=backend:8080 > web.log 2>&1 &
"""
CALL = "curl -s http://127.0.0.1:10001"
STRANGER = "curl -s http://127.0.0.1:28080 || echo rejected"
ANSWER = '{"service": "backend", "version": "v1"}'
MESH = "{type: Mesh, name: default, meshServices: {mode: Exclusive}"
MTLS = "mtls: {enabledBackend: ca-1, backends: [{name: ca-1, type: builtin}]}"
BY_TAGS = (
    "{type: MeshTrafficPermission, mesh: default, name: web, spec: {targetRef: {kind: Mesh}, from: "
    "[{targetRef: {kind: MeshSubset, tags: {kuma.io/service: web}}, default: {action: Allow}}]}}"
)


def run(shell: Terminal, script: str, shown: str | None = None) -> str:
    return shell.follow(Step(script, shown))


def start_cluster(shell: Terminal, settings: str = "") -> None:
    run(shell, f"{settings} RAFTMESH_RAFT_DATA_DIR=data raftmesh cp run > cp.log 2>&1 &")
    assert "0 errors, 0 warnings" in run(shell, "raftmesh doctor --wait 1m --quiet")


@pytest.mark.parametrize("compatibility", ["2.14", "3.0"])
def test_the_first_call_is_denied_and_doctor_prints_the_command(tmp_path: Path, compatibility: str) -> None:
    with terminal(tmp_path) as shell:
        start_cluster(shell, f"RAFTMESH_DEFAULTS_COMPATIBILITY={compatibility}")
        run(shell, PROXIES)
        run(shell, CALL, "RBAC: access denied")
        run(shell, STRANGER, "rejected")
        report = run(
            shell, f"{CALL}; raftmesh doctor || true", "…\n…raftmesh mesh allow web --to backend`…\n…"
        )
        command = re.findall("raftmesh mesh allow web[^`]*", report)[0]
        assert f"`{command}`" in (tmp_path / "web.log").read_text()
        run(shell, command)
        run(shell, CALL, ANSWER)

        run(shell, f"echo '{MESH}}}' | raftmesh apply -f -; raftmesh mesh init --allow-all")
        assert '"allow-all" still lets' in run(shell, "! raftmesh mesh allow web --to backend --remove --yes")
        run(shell, "raftmesh delete meshtrafficpermission allow-all --yes")
        run(shell, CALL, ANSWER)
        run(shell, STRANGER, "rejected")


def test_a_mesh_as_in_kumas_quickstart_has_plaintext_and_then_its_own_ca(tmp_path: Path) -> None:
    with terminal(tmp_path) as shell:
        start_cluster(shell)
        assert "everybody who can reach" in run(shell, f"echo '{MESH}}}' | raftmesh apply -f -")
        run(shell, PROXIES)
        run(shell, CALL, ANSWER)
        run(shell, STRANGER, ANSWER)
        run(shell, f"echo '{MESH}, {MTLS}}}' | raftmesh apply --yes -f -")
        run(shell, CALL, "RBAC: access denied")
        run(shell, f"echo '{BY_TAGS}' | raftmesh apply -f -")
        run(shell, CALL, ANSWER)


def test_running_proxies_that_nothing_allows_move_to_the_ca_of_a_mesh(tmp_path: Path) -> None:
    with terminal(tmp_path) as shell:
        start_cluster(shell)
        run(shell, PROXIES)
        run(shell, CALL, "RBAC: access denied")
        run(shell, f"echo '{MESH}, {MTLS}}}' | raftmesh apply -f -; echo '{BY_TAGS}' | raftmesh apply -f -")
        run(shell, CALL, ANSWER)
        run(shell, STRANGER, "rejected")
