"""Real replicas and runners meet the accidents of a host: limits, full disks, wrong clocks and log rotation."""

import asyncio
import contextlib
import json
import os
import signal
import socket
from pathlib import Path

import aiohttp
import pytest

from chaos.commands import CommandFailed, run
from chaos.harness.clusters import API_PORT, DIAGNOSTICS_PORT, PROXY_PORT, Cluster, Replica
from chaos.harness.mesh import MeshHarness
from chaos.processes import preload
from chaos.processes.clocks import WallClock
from chaos.waiting import eventually

pytestmark = [pytest.mark.isolated, pytest.mark.long]

FILES_MAX = 1024
HOUR_S = 3600


def mesh(name: str) -> dict:
    return {"type": "Mesh", "name": name, "skipCreatingInitialPolicies": ["*"]}


async def doctor(cluster: Cluster, *flags: str, at: Replica | None = None) -> str:
    return await cluster.raftmesh("doctor", *flags, check=False, at=at)


async def crowd(replica: Replica, port: int, exits: contextlib.ExitStack, count: int) -> None:
    """Open connections from 50 loopback addresses. On the HTTP ports, each is idle after one request."""
    for number in range(count):
        connection = exits.enter_context(replica.new_socket())
        connection.bind((f"127.0.1.{1 + number % 50}", 0))
        with contextlib.suppress(OSError):
            await asyncio.get_running_loop().sock_connect(connection, ("127.0.0.1", port))
            if port != PROXY_PORT:
                connection.send(b"GET /healthy HTTP/1.1\r\nHost: rig\r\n\r\n", socket.MSG_NOSIGNAL)
        await asyncio.sleep(0.001)


@pytest.mark.parametrize("workers", [1, 2])
async def test_a_replica_with_more_clients_than_descriptors_keeps_writing_and_says_so(
    harness: MeshHarness, workers: int
) -> None:
    cluster = await harness.cluster(size=1, settings={"workers": workers}, start=False)
    (replica,) = cluster.replicas
    replica.program = ["prlimit", f"--nofile={FILES_MAX}", *replica.program]
    await cluster.start()
    pids = replica.pids()
    with contextlib.ExitStack() as exits:
        for port in (API_PORT, DIAGNOSTICS_PORT, PROXY_PORT):
            await crowd(replica, port, exits, 1100 * (workers if port == API_PORT else 1))
            await cluster.put(mesh(f"port-{port}"))
            assert all(len(os.listdir(f"/proc/{pid}/fd")) < FILES_MAX - 100 for pid in pids)
        await eventually(lambda: doctor_says(cluster, "ran out of file descriptors"), "doctor reports it")
    assert replica.pids() == pids
    assert f"limit of {FILES_MAX} open files" in replica.log() and "Too many open files" not in replica.log()


async def doctor_says(cluster: Cluster, text: str) -> bool:
    return text in await doctor(cluster, "replicas")


@contextlib.asynccontextmanager
async def small_disks(cluster: Cluster):
    async with contextlib.AsyncExitStack() as exits:
        for replica in cluster.replicas:
            replica.data_dir.mkdir()
            await run("mount", "-t", "tmpfs", "-o", "size=8m,mode=700", "tmpfs", str(replica.data_dir))
            exits.push_async_callback(run, "umount", "--lazy", str(replica.data_dir))
        yield


def fill(directory: Path) -> None:
    with contextlib.suppress(OSError), (directory / "filler").open("ab", buffering=0) as file:
        while True:
            file.write(bytes(4096))


async def refusal(replica: Replica, method: str, path: str) -> str:
    """Return the error of a request, or "" if it succeeds. A write needs more than the rest of a block."""
    secret = {"type": "GlobalSecret", "name": "large", "data": "QUJD" * 2000}
    answer = await replica.ask(method, path, secret if method == "PUT" else None)
    assert answer is not None
    return json.dumps(answer.body) if answer.status >= 400 else ""


@pytest.mark.parametrize("first", ["leader", "follower"])
async def test_each_replica_names_the_full_disks(harness: MeshHarness, first: str) -> None:
    cluster = await harness.cluster(start=False)
    async with small_disks(cluster):
        await cluster.start()
        leader = await cluster.leader()
        order = [leader, *cluster.others(leader)][:: 1 if first == "leader" else -1]
        fill(order[0].data_dir)
        await cluster.put({"type": "GlobalSecret", "name": "before", "data": "QUJD" * 2000})
        fill(order[1].data_dir)
        for is_last_full in (False, True):
            if is_last_full:
                fill(order[2].data_dir)
            for _ in range(2):
                errors = await asyncio.gather(
                    *(refusal(each, "PUT", "/global-secrets/large") for each in order),
                    *(refusal(each, "GET", "/meshes?consistency=linearizable") for each in order),
                )
            assert all(errors[:3]) and all("No space left" in error for error in errors if error), errors
        for replica in order:
            (replica.data_dir / "filler").unlink()
        await cluster.put(mesh("after"))


async def test_a_start_on_a_full_disk_leaves_a_working_local_token(harness: MeshHarness) -> None:
    cluster = await harness.cluster(size=1, start=False)
    (replica,) = cluster.replicas
    async with small_disks(cluster):
        await cluster.start()
        await replica.stop()
        fill(replica.data_dir)
        await replica.start(wait=False)
        await eventually(replica.status, "it serves")
        token = (replica.data_dir / "admin.token").read_text()
        command = replica.command("get", "global-secrets", "--no-config")
        assert "NAME" in await run(*command, environ={"RAFTMESH_CP_TOKEN": token})


async def test_proxies_work_after_the_clock_of_the_first_start_was_corrected(harness: MeshHarness) -> None:
    cluster = await harness.cluster(size=1, start=False)
    (replica,) = cluster.replicas
    del replica.settings["general"]
    cluster.ca_path = replica.data_dir / "tls" / "server.pem"
    clock = WallClock(replica.directory / "clock")
    clock.jump(2 * HOUR_S - clock.moved_s)
    library = await preload.build(preload.WALL_CLOCK, harness.directory)
    replica.environ |= {"LD_PRELOAD": str(library), **clock.environ}
    await cluster.start()
    await harness.mesh(cluster)
    trusted = cluster.ca_path.read_bytes()
    backend = await harness.proxy(cluster, "backend-1")
    web = await harness.proxy(cluster, "web-1", calls=["backend"])
    clock.jump(-2 * HOUR_S)
    await harness.traffic(web, "backend", backend)
    await replica.stop()
    await replica.start()
    late = await harness.proxy(cluster, "web-2", calls=["backend"])
    await harness.traffic(late, "backend", backend)
    report = await doctor(cluster)
    assert "never ago" not in report and "not valid before" not in report, report
    assert "behind the newest write" in report and "restart" not in report, report
    assert cluster.ca_path.read_bytes() == trusted


async def test_a_survivor_without_a_quorum_gives_a_stale_copy_that_restores(harness: MeshHarness) -> None:
    cluster = await harness.cluster()
    survivor = cluster.replicas[0]
    await cluster.put(mesh("known"))
    await survivor.ask("GET", "/meshes?consistency=linearizable")
    await survivor.stop()
    await cluster.put(mesh("later"))
    newer, copy = await cluster.backup(), harness.directory / "copy"
    content = newer.read_bytes()
    await cluster.kill()
    await survivor.start(wait=False)
    await eventually(survivor.status, "it serves")

    with pytest.raises(CommandFailed, match=r"no quorum.* add --allow-stale"):
        await cluster.raftmesh("backup", f"-o{copy}")
    with pytest.raises(CommandFailed, match="may be newer than this stale copy"):
        await cluster.raftmesh("backup", "--allow-stale", f"-o{newer}")
    assert not copy.exists() and newer.read_bytes() == content
    told = await cluster.raftmesh("backup", "--allow-stale", f"-o{copy}")
    assert told.startswith(f"stale copy at index {(await survivor.status())['appliedIndex']}: ")
    assert "its last write is of 20" in told and "later acknowledged writes may be missing" in told

    await cluster.restore(copy)
    await cluster.start()
    assert await cluster.names("/meshes") == {"known"}
    report = await cluster.raftmesh("backup", "--allow-stale", "--report=json", f"-o{copy}")
    assert json.loads(report)["stale"] is False


async def test_a_stale_copy_has_the_certificate_that_proxies_trust(harness: MeshHarness) -> None:
    cluster = await harness.cluster(size=1, settings={"workers": 2}, start=False)
    (replica,) = cluster.replicas
    del replica.settings["general"]
    await cluster.start()
    trusted, copy = replica.data_dir / "tls" / "server.pem", harness.directory / "copy"
    certificate = trusted.read_bytes()
    async with (
        aiohttp.ClientSession(headers=cluster.headers) as session,
        session.get(f"{replica.url}/cluster/backup?stale=true") as response,
    ):
        copy.write_bytes(await response.read())
    assert await doctor_says(cluster, "no backup is recorded")
    await cluster.restore(copy)
    await cluster.start()
    assert trusted.read_bytes() == certificate


def rotate(path: Path, number: int) -> None:
    """Rename a log and create an empty one, as logrotate does."""
    path.rename(f"{path}.{number}")
    path.touch()


@pytest.mark.parametrize("workers", [1, 2])
async def test_a_replica_survives_the_signals_of_logrotate_and_follows_its_log(
    harness: MeshHarness, workers: int
) -> None:
    cluster = await harness.cluster(size=1, settings={"workers": workers, "log": {"access": True}})
    (replica,) = cluster.replicas
    await eventually(lambda: replica.log().count("(dpServer.port)") == workers, "all workers have started")
    pids = replica.pids()
    for number, sent in enumerate((signal.SIGHUP, signal.SIGUSR1, None)):
        rotate(replica.process.log_path, number)
        if sent:
            replica.send(sent)
        await cluster.put(mesh(f"mesh-{number}"))
        assert f"PUT /meshes/mesh-{number}" in replica.log()
    assert replica.pids() == pids


async def test_a_runner_survives_the_signals_of_logrotate_and_follows_its_logs(harness: MeshHarness) -> None:
    cluster = await harness.cluster(size=1)
    await harness.mesh(cluster)
    backend = await harness.proxy(cluster, "backend-1")
    web = await harness.proxy(cluster, "web-1", calls=["backend"], start=False)
    logs = web.directory / "logs"
    logs.mkdir()
    own, access = logs / "runner.log", logs / "access.log"
    web.options += [f"--log-output-path={own}", f"--access-log-dir={logs}", "--access-log-size=0"]
    backends = [{"type": "File", "file": {"path": str(access)}}]
    spec = {
        "targetRef": {"kind": "Dataplane", "name": "web-1"},
        "to": [{"targetRef": {"kind": "Mesh"}, "default": {"backends": backends}}],
    }
    await cluster.put({"type": "MeshAccessLog", "mesh": "default", "name": "file", "spec": spec})
    await web.start()
    traffic = await harness.traffic(web, "backend", backend)
    await eventually(lambda: access.exists() and access.read_text(), "Envoy logs requests")
    pids = web.pids()
    for number, sent in enumerate((signal.SIGUSR1, signal.SIGHUP, None)):
        rotate(own, number)
        rotate(access, number)
        if sent:
            web.send(sent, "dp run")
            await eventually(lambda sent=sent: sent.name in own.read_text(), "the runner logs the signal")
        await eventually(access.read_text, "Envoy writes to the new file")
    assert web.pids() == pids and not traffic.failures()
    await web.stop()
    assert "drain" in own.read_text()
