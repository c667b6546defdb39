"""A host with the usual paths, for recording the files of its proxies and clients, and for opening them again.

All functions need root, inside the namespaces of `chaos.harness.isolation.isolated`.
"""

import os
import pwd
import shlex
import shutil
from collections.abc import Sequence
from pathlib import Path

from chaos.commands import run
from chaos.harness.machines import as_user
from chaos.waiting import eventually
from dp.envoy.admin import admin_address
from dp.http.client import Failed, request_async
from dp.workdir import BOOTSTRAP
from raftmesh.demo.processes import Process

ADDRESS = "10.9.0.2"
HOME = Path("/var/lib/ada")
PROXY_USER = "kuma-dp"
# A runner that a user has started, with a join token.
RUNNER = (
    *("dp", "run", "web", "--name=web-1", "--port=8081:9081", "--outbound=10001=web:8081", "--drain-time=1s"),
    *(f"--join-token-file={HOME}/join.token", f"--cache-dir={HOME}/cache", "--work-dir=/run/web"),
    f"--address={ADDRESS}",
)


async def enter_host(var_lib: Path) -> None:
    """Give these namespaces an address, a copy of /etc, and a temporary directory as /var/lib."""
    await run("cp", "--archive", "/etc", "/run/etc")
    await run("mount", "--bind", "/run/etc", "/etc")
    (var_lib / "raftmesh-dp").mkdir(parents=True, exist_ok=True)
    await run("mount", "--bind", str(var_lib), "/var/lib")
    shutil.rmtree("/etc/raftmesh", ignore_errors=True)
    # The key of a cache depends on the machine's ID.
    for name, text in (("machine-id", "0123456789abcdef" * 2), ("resolv.conf", f"nameserver {ADDRESS}")):
        Path("/etc", name).unlink(missing_ok=True)
        Path("/etc", name).write_text(f"{text}\n")
    await run("ip", "link", "add", "eth0", "up", "type", "bridge")
    await run("ip", "address", "add", f"{ADDRESS}/24", "dev", "eth0")
    await run("ip", "route", "add", "default", "dev", "eth0")
    os.environ["HOME"] = str(HOME)
    os.environ.pop("XDG_STATE_HOME", None)


async def start(name: str, command: Sequence[str], logs: Path, work_dir: str) -> Process:
    """Start a runner, and wait until its Envoy serves."""
    process = Process(name, command, logs / f"{name}.log")
    await process.start()

    async def is_live() -> bool:
        assert process.running, process.log_tail()
        try:
            return await admin(work_dir, "/ready") == "LIVE\n"
        except Failed, OSError:
            return False

    await eventually(is_live, f"{name} serves", 90, poll_s=0.2)
    return process


async def admin(work_dir: str, path: str) -> str:
    """Return a response of the admin interface of a runner's Envoy."""
    address = admin_address(Path(work_dir, BOOTSTRAP).read_bytes())
    return (await request_async(address, "GET", path, timeout_s=10)).text


async def boot(build: Sequence[str], logs: Path) -> Process:
    """Run the commands of the installed units with this build, as systemd would. Return the runner."""
    user = pwd.getpwnam(PROXY_USER)
    Path("/run/raftmesh-dp").mkdir()
    for directory in map(Path, ("/run/raftmesh-dp", "/var/lib/raftmesh-dp")):
        directory.chmod(0o700)
        for path in (directory, *directory.iterdir()):
            os.chown(path, user.pw_uid, user.pw_gid)
    unit = Path("/etc/systemd/system/raftmesh-dp.service").read_text().splitlines()
    (arguments,) = (shlex.split(line)[1:] for line in unit if line.startswith("ExecStart="))
    await run(*build, "dp", "reconcile", "--once")
    command = [*as_user(user.pw_uid, net_admin=True), "env", "STATE_DIRECTORY=/var/lib/raftmesh-dp", *build]
    runner = await start("host", [*command, *arguments], logs, "/run/raftmesh-dp")
    await run(*build, "dp", "wait")
    await run(*build, "dp", "reconcile", "--once", "--reload")
    return runner
