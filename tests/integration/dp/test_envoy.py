"""Envoy's command line, and its life with the real binary."""

import asyncio
import resource
from pathlib import Path

import pytest
import yaml

from dp.conditions import HostMonitor
from dp.envoy.admin import Admin, admin_address
from dp.envoy.process import STANDARD_INPUT, Envoy, command_line, envoy_version, find_envoy
from dp.errors import BadInput, EnvoyFailed
from dp.http.client import Address
from dp.options import Options
from dp.runner import supervise
from dp.workdir import write_bootstrap

OPTIONS = Options(cp_addresses=("https://a:1",), name="n", mesh="m", concurrency=1, envoy_log_level="off")


def bootstrap(directory: Path) -> bytes:
    admin = {"address": {"pipe": {"path": str(directory / "admin.sock")}}}
    return yaml.safe_dump({"node": {"id": "m.n", "cluster": "c"}, "admin": admin}).encode()


async def no_deregistration(timeout_s: float) -> bool:
    return False


def test_the_bundled_envoy_is_found_and_tells_its_version() -> None:
    assert envoy_version(find_envoy("")).startswith("1.40.")


def test_a_missing_envoy_binary_raises_an_error_with_its_path() -> None:
    with pytest.raises(BadInput, match="/nowhere/envoy"):
        find_envoy("/nowhere/envoy")


def test_a_binary_that_is_not_envoy_is_refused() -> None:
    with pytest.raises(EnvoyFailed, match="/bin/true"):
        envoy_version("/bin/true")


@pytest.mark.envoy
async def test_an_envoy_starts_serves_and_drains(tmp_path: Path) -> None:
    config = write_bootstrap(tmp_path, bootstrap(tmp_path))
    admin = Admin(admin_address(bootstrap(tmp_path)))
    stopping: asyncio.Future[float] = asyncio.get_running_loop().create_future()
    command = command_line(find_envoy(""), config, OPTIONS)
    running = asyncio.create_task(
        supervise(lambda: Envoy.start(command), admin, stopping, 0, no_deregistration, HostMonitor())
    )
    async with asyncio.timeout(60):
        while not await admin.is_live():
            await asyncio.sleep(0)
        stopping.set_result(5.0)
        await running
    assert not await admin.is_live()


@pytest.mark.envoy
async def test_core_dumps_are_disabled_for_envoy_when_it_is_being_stopped(tmp_path: Path) -> None:
    config = write_bootstrap(tmp_path, bootstrap(tmp_path))
    admin = Admin(admin_address(bootstrap(tmp_path)))
    stopping: asyncio.Future[float] = asyncio.get_running_loop().create_future()
    envoy = await Envoy.start(command_line(find_envoy(""), config, OPTIONS))
    limits = [resource.prlimit(envoy.pid, resource.RLIMIT_CORE)]

    async def start() -> Envoy:
        return envoy

    async def deregister(timeout_s: float) -> bool:
        limits.append(resource.prlimit(envoy.pid, resource.RLIMIT_CORE))
        return False

    running = asyncio.create_task(supervise(start, admin, stopping, 0, deregister, HostMonitor()))
    async with asyncio.timeout(60):
        while not await admin.is_live():
            await asyncio.sleep(0)
        stopping.set_result(1.0)
        await running
    assert limits == [resource.getrlimit(resource.RLIMIT_CORE), (0, 0)]


@pytest.mark.envoy
async def test_an_envoy_that_was_killed_is_started_again(tmp_path: Path) -> None:
    config = write_bootstrap(tmp_path, bootstrap(tmp_path))
    admin = Admin(admin_address(bootstrap(tmp_path)))
    stopping: asyncio.Future[float] = asyncio.get_running_loop().create_future()
    command = command_line(find_envoy(""), config, OPTIONS)
    running = asyncio.create_task(
        supervise(lambda: Envoy.start(command), admin, stopping, 0, no_deregistration, HostMonitor())
    )
    async with asyncio.timeout(60):
        while not await admin.is_live():
            await asyncio.sleep(0)
        await admin.request("POST", "/quitquitquit")
        while await admin.is_live():
            await asyncio.sleep(0)
        while not await admin.is_live():
            await asyncio.sleep(0)
        stopping.set_result(5.0)
        await running


@pytest.mark.envoy
async def test_the_supervisor_gives_up_on_an_envoy_that_keeps_exiting(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dp.runner.BACKOFF_MAX_S", 0.01)
    config = tmp_path / "bad.yaml"
    config.write_text("static_resources: {clusters: [{name: 1, type: NO_SUCH_TYPE}]}")
    stopping: asyncio.Future[float] = asyncio.get_running_loop().create_future()
    admin = Admin(Address(path=str(tmp_path / "none.sock")))
    async with asyncio.timeout(60):
        with pytest.raises(EnvoyFailed, match="status"):
            command = command_line(find_envoy(""), config, OPTIONS)
            await supervise(
                lambda: Envoy.start(command), admin, stopping, 0, no_deregistration, HostMonitor()
            )


async def test_a_missing_binary_is_an_error_with_its_reason() -> None:
    with pytest.raises(EnvoyFailed, match="No such file"):
        await Envoy.start(["/nowhere/envoy"])


@pytest.mark.envoy
async def test_envoy_does_not_inherit_credentials(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (
        "KUMA_DATAPLANE_RUNTIME_TOKEN",
        "RAFTMESH_CP_TOKEN",
        "OTEL_EXPORTER_OTLP_HEADERS",
        "https_proxy",
    ):
        monkeypatch.setenv(name, "planted-credential")
    monkeypatch.setenv("REGION", "east")
    envoy = await Envoy.start(command_line(find_envoy(""), STANDARD_INPUT, OPTIONS))
    try:
        async with asyncio.timeout(60):
            # The file is empty until the kernel has loaded the program.
            while not (environment := await asyncio.to_thread(Path(f"/proc/{envoy.pid}/environ").read_text)):
                await asyncio.sleep(0)
    finally:
        await envoy.stop()
    assert [entry for entry in environment.split("\0") if "planted-credential" in entry] == []
    assert "REGION=east" in environment
