"""The time without writes at a switchover of Patroni: through the mesh, and behind two configurations of HAProxy.

Three equal clients write during the same switchovers. HAProxy and its clients run on a host without a proxy.

Each keeps a connection, writes every 50 ms, and reconnects after a failure. The result is the longest time between
two acknowledged writes, which includes the time in which no member of Patroni accepts any.
"""

import asyncio
import contextlib
import itertools
import json
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from bench.harness import Figure, Report
from chaos.harness.isolation import isolated
from chaos.harness.mesh import MeshHarness
from chaos.harness.namespaces import Network
from chaos.harness.systemd import SystemdMachine
from dp.host.service import DIRECTORY
from raftmesh_base.yaml_loader import load
from tests.applications.role_programs import PACKAGES, Patroni
from tests.applications.role_site import Client, RoleSite, role_site
from tests.applications.servers import install

SWITCHOVERS = 7
MESH, SAME_INTERVAL, TEMPLATE = (
    "the mesh",
    "HAProxy with the same interval",
    "HAProxy with Patroni's template",
)
CHECKS = {SAME_INTERVAL: "inter 1s fall 1 rise 1", TEMPLATE: "inter 3s fall 3 rise 2"}
TARGETS = {SAME_INTERVAL: 1.0, TEMPLATE: 0.5}
"""The highest acceptable ratios."""
# By then, the slower HAProxy has marked the former primary as down.
SETTLE_S = 10.0
# A random wait of up to the longest interval, so that no side's checks keep step with the switchovers.
PHASE_S = 3.0
FIRST_PORT = 5000
# The timeouts and the retries are those of Patroni's template.
_HAPROXY = """
defaults
    mode tcp
    retries 2
    timeout client 30m
    timeout connect 4s
    timeout server 30m
    timeout check 5s
listen primary
    bind 127.0.0.1:{port}
    option httpchk GET /primary
    http-check expect status 200
    default-server {check} on-marked-down shutdown-sessions
"""


def run(report: Report) -> None:
    if os.geteuid() or not shutil.which("systemd-nspawn"):
        report.note("left out: it needs root, and Debian's systemd-container")
        return
    install(*PACKAGES)
    with tempfile.TemporaryDirectory(prefix="bench-") as directory:
        command = [sys.executable, "-m", __name__, directory, "quick" if report.quick else "full"]
        subprocess.run(isolated(command, all_users=True), check=True)
        saved = json.loads(Path(directory, "switchover.json").read_text())
    report.figures += [Figure(**figure) for figure in saved["figures"]]
    report.notes += saved["notes"]


async def _exclude(member: SystemdMachine, address: str) -> None:
    """Let the connections from an address bypass a member's proxy, so that no Envoy is on HAProxy's path."""
    path = f"{DIRECTORY}/transparent-proxy.yaml"
    settings = load(await member.shell(f"cat {path}"))
    settings["redirect"]["inbound"]["excludePortsForIPs"] = [address]
    member.write(path, json.dumps(settings))
    await member.shell("systemctl restart raftmesh-dp raftmesh-dp-rules")


async def _start_clients(roles: RoleSite) -> dict[str, Client]:
    """Return a pooled client for each side."""
    members, outsider = roles.database.members, roles.database.outsider
    for member in members:
        await _exclude(member, outsider.address)
    servers = "".join(
        f"    server {member.name} {member.address}:5432 check port 8008\n" for member in members
    )
    clients = {MESH: await roles.client("mesh", "pooled")}
    for port, (side, check) in enumerate(CHECKS.items(), FIRST_PORT):
        outsider.write(f"/opt/{port}.cfg", _HAPROXY.format(port=port, check=check) + servers)
        await outsider.shell(f"systemd-run haproxy -f /opt/{port}.cfg")
        clients[side] = await roles.client(f"haproxy-{port}", "pooled", "127.0.0.1", port, on=outsider)
    return clients


def _longest_pause_s(client: Client, since: float) -> float:
    written_at = [event.ended_at for event in client.events() if event.outcome == "acknowledged"]
    return max(later - earlier for earlier, later in itertools.pairwise(written_at) if later > since)


async def _switch_over(roles: RoleSite, clients: Mapping[str, Client]) -> dict[str, float]:
    """Return each side's time without writes, in seconds."""
    former = await roles.database.primary()
    await asyncio.sleep(SETTLE_S + random.uniform(0, PHASE_S))
    await asyncio.gather(*(client.until("acknowledged") for client in clients.values()))
    began_at = time.time()
    await roles.database.switch_over()
    await asyncio.gather(
        *(client.until("acknowledged", unlike=former.address) for client in clients.values())
    )
    return {side: _longest_pause_s(client, began_at) for side, client in clients.items()}


def _summarize(report: Report, case: str, rounds: Sequence[Mapping[str, float]]) -> None:
    pauses_s = {side: [pauses[side] for pauses in rounds] for side in rounds[0]}
    for side, values in pauses_s.items():
        report.note(f"{case}, {side}: {', '.join(f'{value:.2f}' for value in values)} s")
    ours_s = statistics.median(pauses_s[MESH])
    for side, target in TARGETS.items():
        theirs_s = statistics.median(pauses_s[side])
        report.figure(f"no writes {case}, median", ours_s, "s", theirs_s, side)
        verdict = "met" if ours_s <= target * theirs_s else "MISSED"
        report.note(f"target {case}, at most {target:g} x of {side}: {verdict}")


async def _run_isolated(directory: str, length: str) -> None:
    report = Report("switchover", quick=length == "quick", results=Path(directory))
    switchovers = range(1 if report.quick else SWITCHOVERS)
    async with Network(0) as network, contextlib.AsyncExitStack() as stack:
        harness = MeshHarness(Path(directory), network)
        stack.push_async_callback(harness.close)
        roles = await stack.enter_async_context(role_site(harness, Path(directory), Patroni))
        clients = await _start_clients(roles)
        _summarize(report, "with a quorum", [await _switch_over(roles, clients) for _ in switchovers])
        async with roles.without_quorum():
            _summarize(report, "without a quorum", [await _switch_over(roles, clients) for _ in switchovers])
    report.save()


if __name__ == "__main__":
    asyncio.run(_run_isolated(*sys.argv[1:]))
