"""Commands and processes start fast because they import only what they use."""

import asyncio
import subprocess
import sys

import pytest

from raftmesh.cli import main, root
from tests.support.cp.worker import Api

HEAVY = "asyncio aiohttp uvloop grpc google.protobuf cryptography raftstore xds kds urllib.request"
OTHER_KINDS = "mesh.admission mesh.kinds.traffic.meshretry"
RUN = "import sys; from raftmesh.cli import main; assert main(sys.argv[1:]) == 0"
MESH = "type: Mesh\nname: imported\n"


def imported_by(program: str, *arguments: str) -> set[str]:
    command = [sys.executable, "-c", f"{program}; print(*sys.modules)", *arguments]
    done = subprocess.run(command, input=MESH, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    return set(done.stdout.splitlines()[-1].split())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "needless"),
    [("version", "mesh.kinds"), ("get meshes", OTHER_KINDS), ("apply -f -", OTHER_KINDS)],
)
async def test_a_command_with_one_request_imports_no_server_and_no_event_loop(
    api: Api, command: str, needless: str
) -> None:
    modules = await asyncio.to_thread(imported_by, RUN, *command.split(), "--cp-address", api.base)
    assert "raftmesh.client.transport" in modules
    assert modules & {*HEAVY.split(), *needless.split()} == set()


@pytest.mark.slow
def test_supervisor_and_store_processes_import_no_http_grpc_or_xds_modules() -> None:
    modules = imported_by("import sys, raftmesh.cli.processes.run, cp.process.child, cp.process.store")
    assert modules & {"aiohttp", "grpc", "google.protobuf", "xds", "kds", "cp.api"} == set()


def test_importing_raftmesh_loads_client_and_cli_dependencies_lazily() -> None:
    assert imported_by("import sys, raftmesh") & {"raftmesh.client", "msgspec", "ssl"} == set()
    assert "urllib3" not in imported_by(RUN, "explain", "meshtimeout")
    assert "click" not in imported_by("import sys; from raftmesh import *")


def test_the_program_exits_with_its_status_after_exit_handlers_and_with_all_output() -> None:
    program = """
import atexit, raftmesh.cli as cli
cli.main = lambda: atexit.register(print, "handler", end="") and 3
cli.run_program()
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=120)
    assert (done.returncode, done.stdout, done.stderr) == (3, "handler", "")


@pytest.mark.parametrize("arguments", [[], ["-h"], ["--help"]])
def test_the_programs_help_imports_no_command_and_has_the_summary_of_each(
    arguments: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert imported_by(RUN, *arguments) & {*HEAVY.split(), "mesh.kinds", "urllib3"} == set()
    assert main(arguments) == 0
    text = " ".join(capsys.readouterr().out.split())
    for name, command in root.commands.items():
        assert f" {name} {command.short_help} " in text


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        "generate join-token",
        "zone join-token",
        "mesh status",
        "cluster members",
        "encryption status",
        "doctor",
        "top",
    ],
)
def test_a_command_that_only_calls_the_api_imports_no_server_and_few_kinds(command: str) -> None:
    load = "import sys, functools; from raftmesh.cli import root; "
    load += "functools.reduce(lambda group, name: group.commands[name], sys.argv[1:], root)"
    needless = {*HEAVY.split(), "mesh.kinds.traffic.meshretry"} - {"raftstore"}
    assert imported_by(load, *command.split()) & needless == set()
