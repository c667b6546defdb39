"""Keeps one OPA running with the policies of this proxy.

Each document gets a process of its own. Its socket replaces that of the previous one when it is ready, so no request
fails because of a change. Policies that cannot be used are replaced by one that denies everything: the earlier ones may
allow too much, and a missing agent may mean that everything is allowed. A new process is needed because OPA's REST API
can load neither a new configuration, nor old and new syntax together. `onAgentFailure: Allow` does not apply to
unusable policies: it is for outages, and a typing error must not open a service.
"""

import asyncio
import base64
import contextlib
import json
import logging
import os
import shutil
import socket
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

from dp.envoy.process import dying_with_parent, stop_process
from dp.http.client import Address, Failed, request_async
from dp.opa import rego
from dp.opa.left_agents import record_agent, stop_agents
from dp.workdir import socket_in
from mesh.tasks.backoff import Backoff
from mesh.tasks.concurrency import race

log = logging.getLogger("raftmesh.dp")

START_S = 30.0
START_POLL_S = 0.05
# How long a new agent may download the bundles of its configuration before it decides without them.
BUNDLES_S = 5
CHECK_S = 2.0
CHECK_TIMEOUT_S = 10.0
BACKOFF_FIRST_S, BACKOFF_MAX_S = 0.2, 10.0
# Rego can read OPA's environment, and that of the runner may have its token.
_VARIABLES = ("OPA_", "SSL_CERT_", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "TZ", "GOMAXPROCS", "GOMEMLIMIT")


class Agent:
    """The OPA of one proxy.

    Args:
        outlives_runner: Whether it keeps deciding if the runner is killed, until the next runner has its own.

    Attributes:
        problem: Why it does not decide as the policies say; "" if it does.
    """

    def __init__(self, opa: str, work_dir: Path, *, outlives_runner: bool = False) -> None:
        self.problem = ""
        self._work_dir = work_dir
        self._outlives_runner = outlives_runner
        self._opa = opa
        self._files = work_dir / "opa"
        self._socket = socket_in(work_dir, "opa")
        self._new_socket = socket_in(work_dir, "opa-new")
        self._adapter = socket_in(work_dir, "opa-adapter")
        self._document = b"{}"
        self._changed = asyncio.Event()
        self._process: asyncio.subprocess.Process | None = None
        self._task = asyncio.ensure_future(self._run())

    def update(self, body: bytes) -> None:
        """Take the document of xds/envoy/resources/opa.py, which is in base64; `{}` stops OPA. Raises ValueError."""
        self._document = body if body == b"{}" else base64.b64decode(body)
        self._changed.set()

    def is_starting(self) -> bool:
        """Return whether Envoy is configured to call OPA, and OPA has neither started nor failed. Thread-safe."""
        if self._process is not None or self.problem:
            return False
        with socket.socket(socket.AF_UNIX) as probe:
            probe.setblocking(False)
            return probe.connect_ex(self._adapter) == 0

    async def close(self) -> None:
        self._task.cancel()
        await asyncio.wait({self._task})
        await self._retire(None)
        shutil.rmtree(self._files, ignore_errors=True)

    async def _run(self) -> None:
        backoff = Backoff(BACKOFF_FIRST_S, BACKOFF_MAX_S)
        await self._changed.wait()  # until then, the OPA of a former runner may be deciding
        while True:
            self._changed.clear()
            try:
                await self._apply(self._document)
                await race(self._changed.wait(), self._watch(backoff))
            except OSError as error:
                self._report(str(error))
                await self._retire(None)
                await race(self._changed.wait(), timeout_s=backoff.failed())

    async def _apply(self, text: bytes) -> None:
        """Run OPA with a document's policies, or stop it if the document is empty.

        Raises OSError if it cannot start.
        """
        document, problem = json.loads(text), ""
        shutil.rmtree(self._files, ignore_errors=True)
        if not document:
            await self._retire(None)
            return self._report("")
        self._files.mkdir()
        try:
            if "error" in document:
                raise ValueError(document["error"])
            sandboxed = document.get("sandboxed", ())
            modules = [
                rego.Module(**fields, is_sandboxed=position in sandboxed)
                for position, fields in enumerate(document["modules"])
            ]
            await asyncio.to_thread(rego.write_bundle, self._opa, modules, self._files / "bundle")
            await self._start("bundle", document["config"])
        except ValueError as error:
            problem = f"all requests are denied: {error}"
            rego.write_denial(self._files / "denial")
            await self._start("denial", "")
        if not problem:
            log.info("opa: deciding with %d modules", len(document["modules"]))
        return self._report(problem)

    async def _start(self, bundle: str, config: str) -> None:
        """Let a new process take over. Raises ValueError if it refuses its configuration, else OSError."""
        (self._files / "config.yaml").write_text(config or "{}", encoding="utf-8")
        async with self._process_for(bundle) as process:
            deadline = asyncio.get_running_loop().time() + START_S
            while not await _responds(self._new_socket):
                if process.returncode is not None and process.returncode > 0 and config:
                    raise ValueError("OPA does not start with the agentConfig; see the runner's log")
                if process.returncode is not None or asyncio.get_running_loop().time() > deadline:
                    raise OSError("OPA does not start; see the runner's log")
                await asyncio.sleep(START_POLL_S)
            os.replace(self._new_socket, self._socket)
        await self._retire(process)

    @contextlib.asynccontextmanager
    async def _process_for(self, bundle: str) -> AsyncIterator[asyncio.subprocess.Process]:
        """A new process, which is stopped if the block fails."""
        process = await asyncio.create_subprocess_exec(
            *(self._opa, "run", "--server", f"--addr=unix://{self._new_socket}", "--skip-version-check"),
            *(
                "--log-level=error",
                f"--ready-timeout={BUNDLES_S}",
                "--config-file=config.yaml",
                "--bundle",
                bundle,
            ),
            cwd=self._files,
            env={name: value for name, value in os.environ.items() if name.upper().startswith(_VARIABLES)},
            stdin=subprocess.DEVNULL,
            preexec_fn=None if self._outlives_runner else dying_with_parent(),
            start_new_session=True,
        )
        try:
            if self._outlives_runner:
                record_agent(self._work_dir, process.pid)
            yield process
        except BaseException:
            await stop_process(process)
            raise

    async def _retire(self, successor: asyncio.subprocess.Process | None) -> None:
        previous, self._process = self._process, successor
        if previous is not None:
            await stop_process(previous)
        await stop_agents(self._work_dir, except_pid=successor.pid if successor else 0)

    async def _watch(self, backoff: Backoff) -> None:
        """Raise OSError when OPA has exited or hangs."""
        if (process := self._process) is None:
            await self._changed.wait()
            return

        async def hangs() -> None:
            while True:
                await asyncio.sleep(CHECK_S)
                if not await _responds(self._socket):
                    return
                backoff.succeeded()

        await race(process.wait(), hangs())
        status = process.returncode
        raise OSError("OPA does not respond" if status is None else f"OPA exited with status {status}")

    def _report(self, problem: str) -> None:
        if problem and problem != self.problem:
            log.error("opa: %s", problem)
        self.problem = problem


async def _responds(path: str) -> bool:
    try:
        await request_async(Address(path=path), "GET", "/health", timeout_s=CHECK_TIMEOUT_S)
    except Failed:
        return False
    return True
