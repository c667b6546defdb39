"""An Envoy that outlives its runner, and is taken over by the next one: no connection breaks when a runner restarts.

    envoy.json: {"pid": 4711, "started": 812345, "request": "…", "address": "10.0.0.8", "applications": […]}

`request` identifies what the runner was asked to run: an Envoy for other settings is replaced (handover.py).
"""

import asyncio
import contextlib
import hashlib
import json
import os
import signal
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from dp.envoy.bootstrap import Bootstrap
from dp.envoy.process import STOP_GRACE_S
from dp.linux import pidfd
from mesh.tasks.concurrency import race
from raftmesh_api.transport.join_token import unverified_claims
from raftmesh_base.private_files import write_private

FILE = "envoy.json"


@dataclass(frozen=True)
class Running:
    """The record of a running Envoy in envoy.json.

    Attributes:
        started: The process's start time in kernel ticks, because process IDs are reused.
    """

    pid: int
    started: int
    request: str
    address: str = ""
    applications: Sequence[Mapping[str, Any]] = ()
    networking: Mapping[str, Any] | None = None

    def bootstrap(self, directory: Path) -> Bootstrap:
        """Return the bootstrap with which it was started."""
        config = (directory / "bootstrap.yaml").read_bytes()
        return Bootstrap(config, self.address, self.applications, self.networking)


def request_id(request: Mapping[str, Any]) -> str:
    """Return a digest of a bootstrap request, without the token and the ports that may be chosen at each start."""
    left_out = ("adminPort", "readinessPort", "dnsPort", "dataplaneToken", "dataplaneTokenPath")
    settings = {key: value for key, value in request.items() if key not in left_out}
    # A stream keeps the token with which it was opened, so only a new Envoy gets the labels of a new token at once.
    if tags := unverified_claims(request.get("dataplaneToken", "")).get("Tags"):
        settings["tokenTags"] = tags
    return hashlib.sha256(json.dumps(settings, sort_keys=True).encode()).hexdigest()


def record(directory: Path, pid: int, request: str, bootstrap: Bootstrap) -> None:
    """Record the Envoy that runs now."""
    running = Running(
        pid, started_at(pid), request, bootstrap.address, list(bootstrap.applications), bootstrap.networking
    )
    write_private(directory / FILE, json.dumps(asdict(running)).encode(), durable=False)


def left_running(directory: Path) -> Running | None:
    """Return the Envoy that a former runner left, if it still runs."""
    with contextlib.suppress(OSError, ValueError, TypeError):
        running = Running(**json.loads((directory / FILE).read_bytes()))
        if started_at(running.pid) == running.started:
            return running
    return None


def started_at(pid: int) -> int:
    """When a process started, in ticks since the start of the machine. Raises OSError if there is none."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    if fields[0] == "Z":
        raise ProcessLookupError(pid)
    return int(fields[19])


class Adopted:
    """An Envoy of a former runner, with the interface of dp.envoy.Envoy."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._descriptor = pidfd.open_process(pid)
        self._exited = asyncio.Event()
        asyncio.get_running_loop().add_reader(self._descriptor, self._ended)

    def _ended(self) -> None:
        asyncio.get_running_loop().remove_reader(self._descriptor)
        os.close(self._descriptor)
        self._exited.set()

    async def wait(self) -> int:
        """Wait for the process to exit, and return 0: only its parent can know the real status."""
        await self._exited.wait()
        return 0

    async def stop(self) -> None:
        """Send SIGTERM, and SIGKILL after the grace period."""
        for number in (signal.SIGTERM, signal.SIGKILL):
            if self._exited.is_set():
                return
            pidfd.send_signal(self._descriptor, number)
            await race(self._exited.wait(), timeout_s=STOP_GRACE_S)
