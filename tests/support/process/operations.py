"""The commands of an operator, and further machines, for tests on a real cluster."""

import asyncio
import json
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml

from dp.ports import free_ports
from raftmesh.demo.cluster import HOST, Replica
from raftmesh.demo.launcher import replica_command, replica_process
from raftmesh.demo.local import LocalMesh
from raftmesh.demo.processes import python
from tests.support.paths import ROOT


@dataclass(frozen=True)
class Done:
    """How a command ended."""

    status: int
    out: str
    err: str


async def raftmesh(*arguments: str) -> Done:
    """Run `raftmesh ARGUMENTS` as a user does."""
    # A replica would take the paths of Kuma's programs for settings, and warn about them.
    environ = {name: value for name, value in os.environ.items() if not name.startswith("KUMA_")}
    process = await asyncio.create_subprocess_exec(
        *python("raftmesh.cli", *arguments),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        cwd=ROOT,
        env={**environ, "PYTHONUNBUFFERED": "1"},
    )
    out, err = await process.communicate()
    return Done(process.returncode or 0, out.decode(), err.decode())


async def succeed(*arguments: str) -> str:
    done = await raftmesh(*arguments)
    assert done.status == 0, f"raftmesh {' '.join(arguments)}: {done.err}{done.out}"
    return done.out


async def fail(*arguments: str) -> str:
    """The one line that tells why."""
    done = await raftmesh(*arguments)
    assert done.status != 0, f"raftmesh {' '.join(arguments)} succeeded: {done.out}"
    assert done.err.startswith("Error: ") and done.err.count("\n") == 1, done.err
    return done.err


def at(replica: Replica) -> tuple[str, str]:
    return "--cp-address", replica.api


async def members(replica: Replica) -> dict[str, dict[str, Any]]:
    status = json.loads(await succeed("cluster", "members", "-o", "json", *at(replica)))
    return {member["id"]: member for member in status["members"]}


class Machines:
    """Replicas beyond the first three, each with files of its own."""

    def __init__(self, mesh: LocalMesh) -> None:
        self._mesh = mesh
        self.replicas: list[Replica] = []

    def directory(self, name: str) -> Path:
        made = self._mesh.directory / name
        made.mkdir(exist_ok=True)
        return made

    def make(self, name: str, raft: dict[str, Any], *arguments: str) -> Replica:
        """A replica with these raft settings, not started."""
        api, https, dp_server, diagnostics, mads = free_ports(5)
        settings = {
            "apiServer": {
                "http": {"interface": HOST, "port": api},
                "https": {"interface": HOST, "port": https},
            },
            "dpServer": {"interface": HOST, "port": dp_server},
            "general": {"workDir": str(self.directory(name) / "work")},
            "diagnostics": {"serverPort": diagnostics},
            "monitoringAssignmentServer": {"port": mads},
            "raft": {"electionTimeout": "300ms", **raft},
        }
        config = self.directory(name) / "config.yaml"
        log_path = self._mesh.directory / "logs" / f"{name}.log"
        process = replica_process(name, settings, config, *arguments, log_path=log_path)
        replica = Replica(name, process, f"http://{HOST}:{api}", f"https://{HOST}:{dp_server}", config)
        self.replicas.append(replica)
        return replica

    def joining(self, name: str, token: str) -> Replica:
        """A new machine with `raftmesh cp run --join`, not started."""
        (port,) = free_ports(1)
        raft = {"nodeId": name, "listen": f"{HOST}:{port}", "dataDir": str(self.directory(name) / "joined")}
        return self.make(name, raft, "--join", token)

    async def join(self, name: str, token: str) -> Replica:
        replica = self.joining(name, token)
        await replica.process.start()
        return replica

    async def refusal(self, name: str, token: str) -> str:
        config_path = self.joining(name, token).config_path
        return await fail(*replica_command(config_path, "--join", token, program=()))


@pytest.fixture
def mesh(mesh: LocalMesh) -> LocalMesh:
    """Replicas join through the API over TLS, which the demo's cluster does not serve."""
    for replica, port in zip(mesh.replicas, free_ports(3), strict=True):
        settings = yaml.safe_load(replica.config_path.read_text())
        settings["apiServer"]["https"] = {"interface": HOST, "port": port}
        replica.config_path.write_text(yaml.safe_dump(settings))
    return mesh


@pytest.fixture
async def machines(cluster: LocalMesh) -> Any:
    made = Machines(cluster)
    yield made
    for replica in made.replicas:
        await replica.process.stop()
        if replica.process.log_path.exists():
            sys.stderr.write(f"--- {replica.name} ---\n{replica.process.log_tail()}\n")


async def role_is(replica: Replica, node_id: str, role: str) -> bool:
    found = (await members(replica)).get(node_id)
    return found is not None and found["role"] == role and found["connected"]


def data_dir(replica: Replica) -> Path:
    return Path(yaml.safe_load(replica.config_path.read_text())["raft"]["dataDir"])
