"""Replaces a serving Envoy with a new one on the same ports, without failing a request.

1. The new Envoy starts beside the old one, which keeps getting all connections (sockets.py).
2. If the new one exits, rejects its configuration or is not live in time, it is stopped, and the old one serves on.
3. Otherwise it is recorded as the serving Envoy (generations.py), and gets the new connections.
4. The old Envoy gets no further connection, but all further policies. It is stopped when its connections have ended.

An old Envoy that the control plane has rejected for a minute is stopped, because it could no longer learn of a denial.

Envoy's hot restart is not used: a failed attempt cannot be undone, and it does not help if the runner is killed. The
sysctl `net.ipv4.tcp_migrate_req` would change the whole host, and would not keep connections from a broken new Envoy.
"""

import asyncio
import contextlib
import json
import logging
import math
import re
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

from dp.envoy import log_file
from dp.envoy.activity import XdsActivity
from dp.envoy.admin import LISTENER_ADDITIONS, STREAM_ENDS, Admin, admin_address
from dp.envoy.adoption import Adopted, Running, left_running, started_at
from dp.envoy.bootstrap import Bootstrap
from dp.envoy.crashes import CrashReporter
from dp.envoy.draining import count_connections, has_requests
from dp.envoy.generations import Generation, State, left_generations
from dp.envoy.process import Envoy, forbid_core_dump
from dp.envoy.run_id import PREDECESSORS, current_run_id, with_metadata, with_new_run_id
from dp.errors import EnvoyFailed, RunnerError
from dp.http.client import Address, Failed
from dp.options import Options
from dp.workdir import write_bootstrap
from mesh.instance_status import OldEnvoy
from mesh.proxies.capabilities import capabilities_of
from mesh.proxies.types import OLD_ENVOYS_MAX
from mesh.tasks.concurrency import race

log = logging.getLogger("raftmesh.dp")

READY_S: Final = 60.0
POLL_S: Final = 0.1
# For the TCP handshakes that began at the old Envoy's sockets: closing a socket resets them.
HANDSHAKES_S: Final = 1.0
# Envoy responds to /drain_listeners before its workers have closed their sockets.
CLOSING_S: Final = 5.0
# With lean statistics, only Envoy's log shows a rejected route. It is written within this time.
LOGGED_S: Final = log_file.FLUSH_MS / 1000 + 0.3
DRAIN_POLL_S: Final = 1.0
# Each new count of an old Envoy's connections is a write to the log.
REPORT_S: Final = 10.0
# An old Envoy is stopped if so many of these periods in a row have found only the serving one connected.
DISCONNECTED_PERIODS_MAX: Final = 6
# After its deadline, an old Envoy has this long to complete the HTTP requests in progress.
LAST_REQUESTS_S: Final = 5.0
_REJECTED: Final = " rejected: "


class Handovers:
    """Carries out the handover of a runner, and ends the Envoys that it and earlier runners have replaced.

    Attributes:
        successor: The admin interface of the new Envoy until it serves or is given up; otherwise None.
        on_change: Called when the old Envoys, or their descriptions, have changed.
    """

    def __init__(
        self, options: Options, directory: Path, crashes: CrashReporter, activity: XdsActivity
    ) -> None:
        self.successor: Admin | None = None
        self.on_change: Callable[[], object] = bool
        self._activity = activity
        self._crashes = crashes
        self._options = options
        self._directory = directory
        self._draining: dict[Generation, asyncio.Task[None]] = {}

    def old_envoys(self) -> list[Generation]:
        """Return the replaced Envoys that still run."""
        return list(self._draining)

    def draining_run_ids(self) -> list[str]:
        """Return their run IDs."""
        return [old.state.run_id for old in self._draining]

    def check_limit(self) -> None:
        """Raise EnvoyFailed if there must not be another old Envoy. Stopping one would cut allowed connections."""
        if len(self._draining) >= OLD_ENVOYS_MAX:
            raise EnvoyFailed(
                f"{OLD_ENVOYS_MAX} old Envoys still have connections, which is the limit; restart the application, "
                "or close them with `raftmesh dp drain --old-envoys`"
            )

    async def stop_old_envoys(self) -> None:
        """Stop the replaced Envoys once their HTTP requests have finished, or after LAST_REQUESTS_S."""
        for old in self._draining:
            old.state = old.state._replace(deadline=time.monotonic())
        await self.wait(None)

    async def claim_connections(self, pid: int, admin: Admin) -> None:
        """Let the serving Envoy keep all new connections, even if another one begins to listen at its ports."""
        with contextlib.suppress(Failed):
            if error := await _steer(pid, range(await _workers(admin))):
                log.debug("envoy: cannot steer connections to process %d: %s", pid, error)

    async def recover(self) -> None:
        """Finish or undo the handover during which an earlier runner was killed."""
        serving = left_running(self._directory)
        generations = list(left_generations(self._directory))
        # First, because a new Envoy could still bind sockets in place of those that are put back.
        for generation in list(generations):
            is_serving = serving is not None and generation.state.pid == serving.pid
            if not is_serving and not generation.state.has_served:
                log.info("envoy: stopping process %d, whose handover was interrupted", generation.state.pid)
                await _stop(generation)
                generations.remove(generation)
        for generation in list(generations):
            if serving is not None and generation.state.pid == serving.pid:
                generation.activate()
                generations.remove(generation)
        for generation in sorted(generations, key=lambda old: old.state.started):
            await self._retire(generation)

    async def replace(
        self,
        running: Running,
        envoy: Envoy,
        bootstrap: Bootstrap,
        config: Mapping[str, Any],
        commit: Callable[[], None],
        stopping: asyncio.Future[float],
    ) -> None:
        """Let a new Envoy take over from the running one. After an error, the running one still serves.

        Args:
            envoy: The new process, which waits for its bootstrap.
            config: The bootstrap with the runner's changes.
            commit: Records the new Envoy as the serving one.
            stopping: Abandons the handover when it is done.

        Raises:
            RunnerError, Failed, OSError: The reason why the new Envoy did not take over.
        """
        admin_path = admin_address(bootstrap.config).path
        run_id = current_run_id(self._directory)
        old_state = State(running.pid, running.started, admin_path, has_served=True, run_id=run_id)
        old = Generation(self._directory, old_state)
        new = Generation(self._directory, State(envoy.pid, started_at(envoy.pid), admin_path))
        log.info("envoy: starting process %d to take over from process %d", envoy.pid, running.pid)
        complaints = _LoggedErrors(self._directory, envoy.pid)
        try:
            await self._prepare(old)
            self._configure(new, envoy, bootstrap, config, [run_id, *self.draining_run_ids()])
            timeout_s = min(READY_S, self._options.bootstrap_timeout_s)
            verdict = _verdict(envoy, new.admin, complaints, timeout_s)
            problem = await race(verdict, stopping)
            if stopping.done():
                raise EnvoyFailed("the runner is stopping")
            if problem:
                await _stop(new)  # which flushes its log
                raise EnvoyFailed(f"the new Envoy {problem}{complaints.explanation()}")
            commit()
        except BaseException:
            await _stop(new)
            old.activate()
            raise
        finally:
            self.successor = None
        new.activate()
        log.info("envoy: process %d takes over", envoy.pid)
        await self._retire(old)

    async def wait(self, timeout_s: float | None) -> None:
        """Wait until the replaced Envoys have ended."""
        if self._draining:
            await asyncio.wait(self._draining.values(), timeout=timeout_s)

    async def close(self) -> None:
        """Stop the replaced Envoys at once."""
        for old, task in list(self._draining.items()):
            task.cancel()
            await _stop(old)

    async def _prepare(self, old: Generation) -> None:
        """Ensure that the old Envoy keeps its connections and its Unix sockets while a new one starts."""
        old.save()
        old.admin_path.hardlink_to(old.state.serving_admin_path)
        for address in (await _listeners(old.admin)).values():
            path = Path(address.get("pipe", {}).get("path", ""))
            if path.parent == self._directory and path.is_socket():
                (old.folder / path.name).hardlink_to(path)
        await self.claim_connections(old.state.pid, old.admin)

    def _configure(
        self,
        new: Generation,
        envoy: Envoy,
        bootstrap: Bootstrap,
        config: Mapping[str, Any],
        predecessors: list[str],
    ) -> None:
        new.save()  # before it serves: without a bootstrap, it ends with this runner
        write_bootstrap(new.folder, bootstrap.config)
        # Health checks and probes must reach the old Envoy at the usual path until the new one is live.
        pipe = {**config["admin"]["address"]["pipe"], "path": str(new.admin_path)}
        config = {**config, "admin": {**config["admin"], "address": {"pipe": pipe}}}
        self.successor = new.admin
        envoy.configure(with_new_run_id(with_metadata(config, {PREDECESSORS: predecessors}), new.folder))

    async def _retire(self, old: Generation) -> None:
        """Steer new connections away from a replaced Envoy, and begin its drain."""
        is_accepting = old.state.deadline is None
        if is_accepting:
            try:
                await self._stop_accepting(old)
            except Failed as error:
                log.error("envoy: process %d cannot be drained: %s", old.state.pid, error)
                old.state = old.state._replace(deadline=time.monotonic())
        self._draining[old] = asyncio.create_task(self._drain(old))
        if not is_accepting:
            return
        if (serving := left_running(self._directory)) is not None:
            await self.claim_connections(serving.pid, Admin(Address(path=old.state.serving_admin_path)))
        with contextlib.suppress(Failed):
            # Only now, so that the clients that reconnect are spread over all workers.
            await old.admin.request("POST", "/drain_listeners?graceful&skip_exit")
        with contextlib.suppress(OSError, RunnerError):  # the next runner would only begin the drain again
            old.save()

    async def _stop_accepting(self, old: Generation) -> None:
        """Keep new connections from a replaced Envoy, and set its deadline. Raises Failed."""
        workers = await _workers(old.admin)
        serving = left_running(self._directory)
        error = "no other Envoy runs"
        if serving is not None:
            # The new Envoy's first socket keeps its number while the old ones leave; the later ones do not.
            error = await _steer(serving.pid, range(workers, workers + 1))
            await asyncio.sleep(HANDSHAKES_S)
        if await _detach(old.state.pid):
            old.state = old.state._replace(deadline=math.inf)
        else:
            log.warning(
                "envoy: process %d must close its listeners (%s), and then gets no denial, so its connections are "
                "closed after the drain time; to keep them, allow the system call pidfd_getfd",
                old.state.pid,
                error or "its sockets are out of reach",
            )
            await old.admin.request("POST", "/drain_listeners")
            await race(_listeners_have_closed(old.admin), timeout_s=CLOSING_S)
            old.state = old.state._replace(deadline=time.monotonic() + self._options.drain_time_s)

    async def _drain(self, old: Generation) -> None:
        pid = old.state.pid
        log.info("envoy: draining process %d", pid)
        remaining = await self._finish_connections(old)
        await _stop(old)
        del self._draining[old]
        log.info("envoy: stopped process %d, which had %d open connections", pid, remaining)
        self._crashes.report()
        self.on_change()

    async def _finish_connections(self, old: Generation) -> int:
        """Wait until an old Envoy may be stopped. Returns the number of connections that are still open."""
        following = asyncio.create_task(self._follow(old))
        connections = 0
        additions = None
        try:
            while old.is_running() and time.monotonic() < (old.state.deadline or 0) + LAST_REQUESTS_S:
                with contextlib.suppress(Failed):  # a busy Envoy must not lose its connections
                    connections = await count_connections(old.admin)
                    is_due = time.monotonic() >= (old.state.deadline or 0)
                    # Envoy does not close idle connections, so a request may begin just before the deadline.
                    if not connections or (is_due and not await has_requests(old.admin)):
                        break
                    before, additions = additions, await old.admin.statistics(f"^{LISTENER_ADDITIONS}$")
                    if additions != before:
                        self._activity.listeners_added.set()
                await asyncio.sleep(DRAIN_POLL_S)
        finally:
            following.cancel()
        return connections

    async def _follow(self, old: Generation) -> None:
        """Keep the description of an old Envoy current, and end its drain if denials can no longer reach it."""
        old_stream = _StreamCheck(old.admin)
        serving_stream = _StreamCheck(Admin(Address(path=old.state.serving_admin_path)))
        periods = 0
        while periods < DISCONNECTED_PERIODS_MAX:
            with contextlib.suppress(Failed):
                old.description = await _describe(old)
                self.on_change()
            is_served, is_reachable = await old_stream.has_lasted(), await serving_stream.has_lasted()
            periods = periods + 1 if is_reachable and not is_served else 0
            await asyncio.sleep(REPORT_S)
        log.error(
            "envoy: stopping process %d, which the control plane no longer serves; %s has the reason",
            old.state.pid,
            log_file.NAME,
        )
        old.state = old.state._replace(deadline=time.monotonic())


class _StreamCheck:
    """Tells a working xDS stream from a series of rejected ones, during which Envoy often counts as connected."""

    def __init__(self, admin: Admin) -> None:
        self._admin = admin
        self._stream_ends: object = None

    async def has_lasted(self) -> bool:
        """Return whether Envoy has had one open stream since the last call."""
        before, self._stream_ends = self._stream_ends, None
        with contextlib.suppress(Failed):
            self._stream_ends = await self._admin.statistics(f"^{STREAM_ENDS}$")
            return self._stream_ends == before and await self._admin.is_connected()
        return False


async def _steer(pid: int, numbers: range) -> str:
    """Return why connections cannot be steered, or ""."""
    from dp.envoy.sockets import steer  # most runners never need it

    try:
        await asyncio.to_thread(steer, pid, numbers)
    except OSError as error:
        return str(error)
    return ""


async def _detach(pid: int) -> bool:
    """Return whether the listening sockets of a process could be detached from their ports."""
    from dp.envoy.sockets import detach_listeners

    with contextlib.suppress(OSError):
        await asyncio.to_thread(detach_listeners, pid)
        return True
    return False


async def _describe(old: Generation) -> OldEnvoy:
    """Return what the runner reports of an old Envoy. Raises Failed."""
    _, text = await old.admin.request("GET", "/server_info")
    metadata = json.loads(text).get("node", {}).get("metadata", {})
    versions = metadata.get("version", {})
    return OldEnvoy(
        run_id=old.state.run_id,
        connections=await count_connections(old.admin),
        runner=versions.get("kumaDp", {}).get("version", ""),
        envoy=versions.get("envoy", {}).get("version", ""),
        reauthorizes=capabilities_of(metadata).reauthorizes,
    )


async def _verdict(envoy: Envoy, admin: Admin, complaints: _LoggedErrors, timeout_s: float) -> str:
    """Return why the new Envoy cannot take over, or "" as soon as it can."""
    deadline = time.monotonic() + timeout_s
    live_since = math.inf
    while time.monotonic() < deadline:
        with contextlib.suppress(Failed):  # it is still starting
            # Envoy becomes live even without the resources that it has rejected.
            if await admin.statistics(r"\.update_rejected$") or complaints.last_with(_REJECTED):
                return "rejected its configuration"
            if time.monotonic() >= live_since + LOGGED_S:
                return ""
            if await admin.is_live():
                live_since = min(live_since, time.monotonic())
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(POLL_S):
                return f"exited with status {await envoy.wait()}"
    return f"did not get its configuration within {timeout_s:g} s"


class _LoggedErrors:
    """The warnings and errors that one Envoy writes to the shared log from now on."""

    def __init__(self, work_dir: Path, pid: int) -> None:
        self._tail = log_file.Tail(work_dir / log_file.NAME)
        self._pattern = re.compile(rf"\[{pid}\]\[(?:warning|error|critical)\]\[\w+\] \[\S+\] (.*)")
        self._lines: list[str] = []

    def last_with(self, text: str) -> str:
        """Return the last warning or error that contains a text, or ""."""
        self._lines += self._pattern.findall(self._tail.read())
        return next((line[:500] for line in reversed(self._lines) if text in line), "")

    def explanation(self) -> str:
        """Return the end of a sentence about a failed start. It never quotes the bootstrap, which has the token."""
        line = self.last_with(_REJECTED) or self.last_with("config stream")
        return f": {line}" if line else f"; see the runner's log, and {log_file.NAME} in its work directory"


async def _stop(generation: Generation) -> None:
    if generation.is_running():
        forbid_core_dump(generation.state.pid)
        with contextlib.suppress(ProcessLookupError):
            await Adopted(generation.state.pid).stop()
    generation.remove()


async def _listeners_have_closed(admin: Admin) -> None:
    count = len(await _listeners(admin))
    while sum((await admin.statistics(r"^listener_manager\.listener_stopped$")).values()) < count:
        await asyncio.sleep(POLL_S)


async def _listeners(admin: Admin) -> dict[str, Any]:
    """Return the addresses of the active listeners by name."""
    _, text = await admin.request("GET", "/listeners?format=json")
    listeners = json.loads(text).get("listener_statuses", ())
    return {listener["name"]: listener.get("local_address", {}) for listener in listeners}


async def _workers(admin: Admin) -> int:
    _, text = await admin.request("GET", "/server_info")
    return int(json.loads(text)["command_line_options"]["concurrency"])
