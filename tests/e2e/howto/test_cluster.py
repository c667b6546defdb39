"""docs/start/cluster.md on separate hosts, which are network namespaces, and the later life of that cluster."""

import os
import re
import shlex
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from chaos.harness.namespaces import Network
from tests.support.howto.pages import Step, Terminal, in_background, readme_block, steps
from tests.support.paths import ROOT

pytestmark = [
    pytest.mark.process,
    pytest.mark.isolated(root=True),
    pytest.mark.skipif(not shutil.which("curl"), reason="needs curl"),
]

HOSTS = 5
NETWORK = Network(HOSTS, subnet="10.0.0")
CLEAN = "0 errors, 0 warnings\n"


@pytest.fixture
async def shell(machines_directory: Path) -> AsyncIterator[Terminal]:
    # It is the terminal's XDG_RUNTIME_DIR, which must be private.
    os.chmod("/run", 0o700)
    async with NETWORK:
        terminal = Terminal(os.getpid(), machines_directory)
        yield terminal
        # A replica that still ran would create its log again while the directory is being deleted.
        for host in range(1, HOSTS + 1):
            power_off(terminal, host)


def on(host: int, script: str) -> str:
    command = shlex.join(NETWORK.inside(host, ["bash", "-ec", script]))
    return f"env RAFTMESH_RAFT_DATA_DIR=$PWD/data-{host} {command}"


def run(shell: Terminal, host: int, script: str, shown: str | None = None) -> str:
    return shell.follow(Step(on(host, script), shown))


def start(shell: Terminal, host: int, command: str) -> None:
    run(shell, host, f"{command.strip()} >> host-{host}.log 2>&1 &")
    run(shell, host, "curl -sf -o /dev/null localhost:5680/ready && echo ready", "ready\n")


def power_off(shell: Terminal, host: int) -> None:
    shell.follow(Step(f"ip netns pids {NETWORK.namespace(host)} | tee /dev/stderr | xargs -r kill -KILL", ""))


def token_in(output: str) -> str:
    return next(word for word in output.split() if word.startswith("rmj2."))


def start_proxy(shell: Terminal) -> None:
    run(shell, 1, "raftmesh generate join-token --service web > web.join && echo issued", "…\nissued\n")
    run(shell, 1, "raftmesh mesh init --allow-all")  # or `doctor` reports that the proxy denies all calls
    run(shell, 5, "python3 -m http.server 8080 > web.log 2>&1 &")
    run(shell, 5, "raftmesh dp run web --port 8080 --join-token-file web.join > proxy.log 2>&1 &")
    wait_for_proxy(shell, 1)


def wait_for_proxy(shell: Terminal, *hosts: int) -> None:
    """Wait until one of these replicas has the proxy's stream."""
    metrics = "; ".join(on(host, "curl -s localhost:5680/metrics") for host in hosts)
    shell.follow(Step(f"({metrics}) | grep -c '^xds_streams_active.* 1'", "1\n"))


def follow_page(shell: Terminal, *, with_proxy: bool = False) -> str:
    """Run each block on the hosts that its comment names, and return the token."""
    token = ""
    for step in steps((ROOT / "docs/start/cluster.md").read_text()):
        for host in map(int, re.findall(r"10\.0\.0\.(\d)", step.script) or ["3"]):
            if "cp run" in step.script:
                start(shell, host, step.script.replace("TOKEN", token))
            elif "cluster token" in step.script:
                if with_proxy:
                    start_proxy(shell)
                token = token_in(run(shell, host, step.script))
            else:
                run(shell, host, *step)
    return token


def verify_servers(shell: Terminal, host: int, ca_file: str) -> None:
    for port in (5678, 5682):
        run(shell, 4, f"curl -sS -o /dev/null --cacert {ca_file} https://10.0.0.{host}:{port}/", "")


def wait_for_voters(shell: Terminal, *hosts: int) -> None:
    addresses = "".join(f"10.0.0.{host}:5683\n" for host in hosts)
    run(shell, hosts[0], "raftmesh cluster members | grep -o '10.0.0..:5683' | sort", addresses)
    run(shell, hosts[0], "raftmesh doctor --quiet", CLEAN)


def refusal(shell: Terminal, host: int, command: str) -> str:
    done = shell.run(on(host, f"timeout 100 {command}"))
    assert done.returncode and done.stdout.count("Error: ") == 1 and "Traceback" not in done.stdout, (
        done.stdout
    )
    return done.stdout


@pytest.mark.long
def test_the_page_works_and_clients_of_the_first_replica_trust_all(shell: Terminal) -> None:
    follow_page(shell)
    for host in (1, 2, 3):
        verify_servers(shell, host, "data-1/tls/server.pem")


@pytest.mark.long
def test_a_replica_that_joins_serves_its_metrics_like_the_first_and_is_listed(shell: Terminal) -> None:
    first, invite, join, _ = readme_block("Run a three-node cluster")
    run(shell, 1, f"(export RAFTMESH_DIAGNOSTICS_INTERFACE=10.0.0.1\n{first}\n) >> host-1.log 2>&1 &")
    run(shell, 4, "curl -sf -o /dev/null 10.0.0.1:5680/ready && echo ready", "ready\n")
    token = token_in(run(shell, 1, invite))
    run(shell, 2, in_background(join.replace("TOKEN", token), "host-2"))
    run(shell, 4, "curl -sf -o /dev/null 10.0.0.2:5680/metrics && echo served", "served\n")
    listed = "curl -s 10.0.0.1:5680/replicas | grep -o '10.0.0..:5680' | sort"
    run(shell, 4, listed, "10.0.0.1:5680\n10.0.0.2:5680\n")


@pytest.mark.long
def test_the_blocks_of_the_readme_form_a_cluster_and_use_any_replica(shell: Terminal) -> None:
    first, invite, join, report = readme_block("Run a three-node cluster")
    start(shell, 1, f"(\n{first}\n)")
    token = token_in(run(shell, 1, invite))
    for host in (2, 3):
        run(shell, host, in_background(join.replace("TOKEN", token), f"host-{host}"))
    assert "0 errors" in run(shell, 3, report)
    wait_for_voters(shell, 1, 2, 3)

    for host in (1, 2, 3):
        run(shell, host, "raftmesh cluster members | grep -Ec ' yes +[0-9]+ '", "3\n")

    generate, export, write, read = readme_block("Use the API through any replica")
    export = export.replace("=TOKEN", "=" + run(shell, 2, generate).strip())
    run(shell, 2, f"{export}\n{write}")
    power_off(shell, 2)
    assert "staging" in run(shell, 2, f"{export}\n{read}")
    report = run(shell, 2, f"{export}\nraftmesh doctor || true")
    assert "Connection refused" in report and "cannot verify" not in report
    # The meshes are checked, too: staging has no permission yet.
    assert "traffic-denied" in report


def clone(shell: Terminal, original: int) -> None:
    """Give host 4 a snapshot of a running replica's disk."""
    pids = f"$(ip netns pids {NETWORK.namespace(original)})"
    copy = f"rm -rf data-4; kill -STOP {pids}; cp -a data-{original} data-4; kill -CONT {pids}"
    shell.follow(Step(copy, None))


@pytest.mark.long
def test_a_cloned_replica_exits_and_no_write_is_lost(shell: Terminal) -> None:
    token = follow_page(shell)
    commands = {
        1: "raftmesh cp run",
        2: f"raftmesh cp run --join {token}",
        3: f"raftmesh cp run --join {token}",
    }
    for original, command in commands.items():
        clone(shell, original)
        if original == 3:
            # This clone can only learn of its original from the other replicas.
            run(shell, 4, "ip rule add to 10.0.0.3 prohibit")
        assert f"is already running at 10.0.0.{original}" in refusal(shell, 4, command)
        report = "raftmesh doctor | tr -s ' \\n' ' '"
        run(shell, 2, report, f"…runs at 10.0.0.{original}, and a copy of it at 10.0.0.4 was refused…\n")
    assert not shell.run("grep 'connected to .* at 10.0.0.4' host-?.log").stdout

    # Only hosts 1 and 3 have this write, so host 2 and the clone must not become a majority.
    power_off(shell, 2)
    run(shell, 1, "echo '{type: Mesh, name: kept}' | raftmesh apply -f - && echo written", "…\nwritten\n")
    power_off(shell, 1)
    power_off(shell, 3)
    run(shell, 2, f"{commands[2]} >> host-2.log 2>&1 &")
    assert "an earlier start" in refusal(shell, 4, commands[3])
    start(shell, 3, commands[3])
    run(shell, 2, "raftmesh get meshes", "…\nkept …\n…\n")


@pytest.mark.long
@pytest.mark.envoy
def test_hosts_are_restarted_replaced_and_restored(shell: Terminal) -> None:
    used = follow_page(shell, with_proxy=True)
    assert "limit of uses (2)" in refusal(shell, 4, f"raftmesh cp run --join {used}")
    power_off(shell, 2)
    start(shell, 2, f"raftmesh cp run --join {used}")

    # The first host is replaced at another address.
    power_off(shell, 1)
    wait_for_proxy(shell, 2, 3)
    run(shell, 3, "raftmesh cluster token > token 2> /dev/null && echo issued", "issued\n")
    start(shell, 4, "raftmesh cp run --join-token-file token")
    wait_for_voters(shell, 2, 3, 4)

    # The second one loses its log, and is replaced at the same address.
    power_off(shell, 2)
    run(shell, 2, "rm -r data-2/wal")
    assert "but not its log" in refusal(shell, 2, "raftmesh cp run")
    run(shell, 4, "rm -r data-2; raftmesh cluster token > token")
    start(shell, 2, "RAFTMESH_JOIN_TOKEN=$(cat token) raftmesh cp run")
    wait_for_voters(shell, 2, 3, 4)

    run(shell, 4, "raftmesh backup -o backup")
    for host in (2, 3, 4):
        power_off(shell, host)
    run(shell, 3, "rm -r data-2 data-3; raftmesh restore backup --data-dir data-3")
    start(shell, 3, "raftmesh cp run")
    start(shell, 2, f"raftmesh cp run --join {token_in(run(shell, 3, 'raftmesh cluster token'))}")
    for host in (2, 3):
        verify_servers(shell, host, "data-1/tls/server.pem")
        verify_servers(shell, host, "data-4/cluster/ca.pem")
    wait_for_proxy(shell, 2, 3)


@pytest.mark.long
def test_a_failed_join_names_all_that_is_missing_and_can_be_repeated(shell: Terminal) -> None:
    with_key = "env RAFTMESH_ENCRYPTION_KEY_FILE=master.key"
    run(shell, 1, "head -c 32 /dev/urandom | base64 > master.key")
    start(shell, 1, f"{with_key} RAFTMESH_MODE=global RAFTMESH_WORKERS=2 raftmesh cp run")
    run(shell, 1, "raftmesh cluster token --uses 1 > token; raftmesh doctor --quiet")
    join = "raftmesh cp run --join-token-file token"
    assert "the join token is empty" in refusal(shell, 2, "raftmesh cp run --join ''")

    run(shell, 2, "ip rule add dport 5682 prohibit")
    assert "cannot reach https://10.0.0.1:5682" in refusal(shell, 2, join)
    run(shell, 2, "ip rule del dport 5682 prohibit")
    for host in (1, 2):
        run(shell, host, "ip rule add dport 5683 prohibit")
    error = refusal(shell, 2, join)
    assert "cp-1 cannot reach this host at 10.0.0.2:5683" in error
    assert "this host cannot reach cp-1 at 10.0.0.1:5683" in error
    assert "the cluster encrypts its secrets" in error
    assert not (shell.directory / "data-2").exists()
    for host in (1, 2):
        run(shell, host, "ip rule del dport 5683 prohibit")

    # The join breaks off after the cluster has counted the only use: a file cannot be written.
    run(shell, 2, "mkdir -p data-2/cluster/ca.key")
    assert "ca.key" in refusal(shell, 2, f"{with_key} {join}")
    assert "a join was interrupted" in refusal(shell, 2, "raftmesh cp run")
    run(shell, 2, "rmdir data-2/cluster/ca.key")
    start(shell, 2, f"{with_key} {join}")
    handshake = "openssl s_client -connect 10.0.0.2:5685 -verify_ip 10.0.0.2 -CAfile data-1/tls/server.pem"
    run(shell, 4, f"{handshake} 2>&1 | grep -a '^Verification'", "Verification: OK\n")

    # The second replica has no vote yet, so the first one can still write without it.
    power_off(shell, 2)
    assert " replica " in run(shell, 1, "raftmesh cluster token > token 2> /dev/null; raftmesh get tokens")
