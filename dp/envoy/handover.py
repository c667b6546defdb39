"""Replaces a serving Envoy with a new one on the same ports, without failing a request (ADR 150).

1. The new Envoy starts beside the old one, which keeps getting all connections (steering.py).
2. If the new one exits, rejects its configuration or is not live in time, it is stopped, and the old one serves on.
3. Otherwise it is recorded as the serving Envoy (generations.py), and gets the new connections.
4. The old Envoy closes its listeners. It is stopped when its connections have ended, or at a deadline.
"""

from __future__ import annotations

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

from dp.control_plane import Bootstrap
from dp.envoy import log_file
from dp.envoy.admin import Admin, admin_address
from dp.envoy.adoption import Adopted, Running, left_running, started_at
from dp.envoy.crashes import CrashReporter
from dp.envoy.draining import finish_connections
from dp.envoy.generations import Generation, State, left_generations
from dp.envoy.process import Envoy, forbid_core_dump
from dp.errors import EnvoyFailed, RunnerError
from dp.http.client import Address, Failed
from dp.options import Options
from dp.reports import PREDECESSORS, current_run_id, with_metadata, with_new_run_id
from dp.workdir import write_bootstrap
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
_REJECTED: Final = " rejected: "


class Handovers:
    """Carries out the handover of a runner, and ends the Envoys that it and earlier runners have replaced.

    Attributes:
        successor: The admin interface of the new Envoy until it serves or is given up; otherwise None.
    """

    def __init__(self, options: Options, directory: Path, crashes: CrashReporter) -> None:
        self.successor: Admin | None = None
        self._crashes = crashes
        self._options = options
        self._directory = directory
        self._draining: dict[Generation, asyncio.Task[None]] = {}

    def draining_run_ids(self) -> list[str]:
        """Return the run IDs of the replaced Envoys that still run."""
        return [old.state.run_id for old, task in self._draining.items() if not task.done()]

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
        for generation in generations:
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

    async def wait(self, timeout_s: float) -> None:
        """Wait until the replaced Envoys have ended."""
        if self._draining:
            await asyncio.wait(self._draining.values(), timeout=timeout_s)

    async def close(self) -> None:
        """Stop the replaced Envoys at once."""
        for old, task in self._draining.items():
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
        await claim_connections(old.state.pid, old.admin)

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
        deadline = old.state.deadline
        if deadline is None:
            deadline = time.monotonic()
            try:
                await self._close_listeners(old)
                deadline = time.monotonic() + self._options.drain_time_s
            except Failed as error:
                log.error("envoy: process %d cannot be drained: %s", old.state.pid, error)
            old.state = old.state._replace(deadline=deadline)
            with contextlib.suppress(
                OSError, RunnerError
            ):  # the next runner would only begin the drain again
                old.save()
        self._draining[old] = asyncio.create_task(_drain(old, deadline))
        self._draining[old].add_done_callback(lambda _: self._crashes.report())

    async def _close_listeners(self, old: Generation) -> None:
        serving = left_running(self._directory)
        if serving is not None:
            # The new Envoy's first socket keeps its number while the old ones close; the later ones do not.
            first = await _workers(old.admin)
            if error := await _steer(serving.pid, range(first, first + 1)):
                log.warning(
                    "envoy: connections that arrive while the old listeners close may be reset (%s); allow that "
                    "system call, or set net.ipv4.tcp_migrate_req=1",
                    error,
                )
            await asyncio.sleep(HANDSHAKES_S)
        await old.admin.request("POST", "/drain_listeners")
        await race(_listeners_have_closed(old.admin), timeout_s=CLOSING_S)
        if serving is not None:
            await claim_connections(serving.pid, Admin(Address(path=old.state.serving_admin_path)))
        # Only now, so that the clients that reconnect are spread over all workers.
        await old.admin.request("POST", "/drain_listeners?graceful&skip_exit")


async def claim_connections(pid: int, admin: Admin) -> None:
    """Let the only Envoy at its ports keep all new connections, even if another one begins to listen there."""
    with contextlib.suppress(Failed):
        if error := await _steer(pid, range(await _workers(admin))):
            log.debug("envoy: cannot steer connections to process %d: %s", pid, error)


async def _steer(pid: int, numbers: range) -> str:
    """Return why connections cannot be steered, or ""."""
    from dp.envoy.steering import steer  # most runners never need it

    try:
        await asyncio.to_thread(steer, pid, numbers)
    except OSError as error:
        return str(error)
    return ""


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
            return f"exited with status {await asyncio.wait_for(envoy.wait(), POLL_S)}"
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


async def _drain(old: Generation, deadline: float) -> None:
    pid = old.state.pid
    log.info("envoy: draining process %d for up to %.0f s", pid, max(0, deadline - time.monotonic()))
    remaining = await finish_connections(old.admin, deadline, old.is_running)
    await _stop(old)
    log.info("envoy: stopped process %d, which had %d open connections", pid, remaining)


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
