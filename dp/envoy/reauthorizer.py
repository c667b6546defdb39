"""Closes the connections that a change has denied, and no others (mesh/proxies/reauthorization.py).

Envoy always writes its connection log, whose path is a link to /dev/null. Only while an Envoy has a request from the
control plane does the link lead to a file. The request stays in Envoy, so a restarted runner finds it again.
"""

import asyncio
import contextlib
import json
import logging
import os
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any, Final, NamedTuple

from dp.envoy import log_file
from dp.envoy.admin import Admin
from dp.http.client import Failed
from dp.workdir import replace_link
from mesh.proxies.reauthorization import (
    LISTENER,
    LOG_INTERVAL_S,
    LOG_NAME,
    METADATA,
    Request,
    Result,
    violated_rules,
)
from raftmesh_base.private_files import write_private

log = logging.getLogger("raftmesh.dp")

POLL_S: Final = 1.0
# After so many polls, each open connection has been listed. The rest is for Envoy's threads on a busy host.
POLLS: Final = int((LOG_INTERVAL_S + log_file.FLUSH_MS / 1000) / POLL_S) + 3
_RECORDING: Final = f"{LOG_NAME}.recording"
_REQUEST: Final = f"/config_dump?resource=dynamic_listeners&name_regex=^{LISTENER}$"
_LOST_ENTRIES: Final = r"^filesystem\.(write|reopen)_failed$"


class Envoy(NamedTuple):
    """The serving Envoy, or an old one that finishes its connections."""

    pid: int
    run_id: str
    admin: Admin


@dataclass
class _Progress:
    """The work on one request.

    Attributes:
        lost_entries: Envoy's count of failed writes when the work began.
        polls: Only those count to which Envoy has responded, because one that hangs lists nothing.
    """

    id: str
    lost_entries: int
    polls: int = 0
    unenforced: set[str] = field(default_factory=set)


def prepare_log(directory: Path) -> None:
    """Ensure that the connection log of an Envoy that starts is not written to the disk. Raises OSError."""
    if not (directory / LOG_NAME).is_symlink():
        replace_link(directory / LOG_NAME, os.devnull)


class Reauthorizer:
    """Carries out the requests in all Envoys of a runner.

    Args:
        envoys: Returns the Envoys that run.
        listeners_added: Set whenever one of them has added a listener.
        report: Sends a result to the control planes. It is repeated for as long as Envoy has the request.
    """

    def __init__(
        self,
        directory: Path,
        envoys: Callable[[], Sequence[Envoy]],
        listeners_added: asyncio.Event,
        report: Callable[[Result], Awaitable[None]],
    ) -> None:
        self._directory = directory
        self._envoys = envoys
        self._listeners_added = listeners_added
        self._report = report
        self._progress: dict[int, _Progress] = {}
        self._reports: dict[int, asyncio.Future[None]] = {}

    async def run(self) -> None:
        """Wait for requests until cancelled."""
        if (self._directory / _RECORDING).exists():  # the former runner was killed meanwhile
            await self._stop_recording()
        while True:
            self._listeners_added.clear()
            try:
                if await self._requests():
                    await self._enforce()
            except (Failed, OSError) as error:
                log.warning("envoy: cannot check its open connections for denied clients: %s", error)
                await asyncio.sleep(LOG_INTERVAL_S)
            else:
                await self._listeners_added.wait()

    async def _enforce(self) -> None:
        """Return when no Envoy has a request any more. Raises Failed and OSError."""
        recording = self._directory / _RECORDING
        write_private(recording, b"", durable=False)
        try:
            replace_link(self._directory / LOG_NAME, _RECORDING)
            with recording.open("r+b") as file:
                while await self._poll(file):
                    await asyncio.sleep(POLL_S)
        finally:
            for report in self._reports.values():
                report.cancel()
            self._progress.clear()
            self._reports.clear()
            await self._stop_recording()

    async def _poll(self, file: IO[bytes]) -> bool:
        """Close the denied connections among the new entries of the log. Returns whether there is any request."""
        entries = list(_new_entries(file))
        # Read after the entries, so that a client that has been allowed meanwhile keeps its connection.
        requests = await self._requests()
        for envoy, request in requests.items():
            if request is None:
                self._progress.pop(envoy.pid, None)  # it has missed these entries
                continue
            progress = await self._follow(envoy, request)
            progress.unenforced |= await _close_denied(envoy.pid, request, entries)
            progress.polls += 1
            if progress.polls >= POLLS or progress.unenforced == request["rules"].keys():
                self._send(envoy, progress)
        # The control plane may be away for long. Each open connection has been checked by now.
        if all(self._progress[envoy.pid].polls > POLLS for envoy, request in requests.items() if request):
            file.truncate(file.seek(0))
        return bool(requests)

    async def _follow(self, envoy: Envoy, request: Request) -> _Progress:
        """Return the progress of an Envoy's request, which begins anew with each further denial. Raises Failed."""
        lost_entries = sum((await envoy.admin.statistics(_LOST_ENTRIES)).values())
        progress = self._progress.get(envoy.pid)
        if progress is None or progress.id != request["id"]:
            await envoy.admin.request("POST", "/reopen_logs")
            progress = self._progress[envoy.pid] = _Progress(request["id"], lost_entries)
        if lost_entries != progress.lost_entries:
            # On a full disk, for example. A denied connection may be missing from the log.
            progress.unenforced.update(request["rules"])
        return progress

    def _send(self, envoy: Envoy, progress: _Progress) -> None:
        """Report in the background, because a control plane that is away must not delay the closing."""
        if envoy.pid not in self._reports or self._reports[envoy.pid].done():
            result = Result(runId=envoy.run_id, id=progress.id, unenforced=sorted(progress.unenforced))
            self._reports[envoy.pid] = asyncio.ensure_future(self._report(result))

    async def _requests(self) -> dict[Envoy, Request | None]:
        """Return the request of each Envoy that has one, and None for each that does not respond."""
        requests: dict[Envoy, Request | None] = {}
        for envoy in self._envoys():
            try:
                _, dump = await envoy.admin.request("GET", _REQUEST)
            except Failed:
                requests[envoy] = None
                continue
            for config in json.loads(dump).get("configs", ()):
                if "active_state" in config:
                    metadata = config["active_state"]["listener"]["metadata"]["filter_metadata"]
                    requests[envoy] = json.loads(metadata[METADATA]["request"])
        return requests

    async def _stop_recording(self) -> None:
        with contextlib.suppress(OSError):
            replace_link(self._directory / LOG_NAME, os.devnull)
            (self._directory / _RECORDING).unlink()
        for envoy in self._envoys():
            with contextlib.suppress(Failed):
                await envoy.admin.request("POST", "/reopen_logs")


def _new_entries(file: IO[bytes]) -> Iterator[Mapping[str, Any]]:
    for line in file:
        if not line.endswith(b"\n"):
            file.seek(-len(line), os.SEEK_CUR)  # Envoy is still writing it
            return
        # After a truncation, the first line may be incomplete.
        with contextlib.suppress(ValueError):
            yield json.loads(line.decode(errors="replace"))


async def _close_denied(pid: int, request: Request, entries: Sequence[Mapping[str, Any]]) -> set[str]:
    """Reset an Envoy's connections that a request denies. Returns the keys of their rules if that is not possible."""
    from dp.envoy.sockets import reset_connections  # most runners never need it

    violated: set[str] = set()
    denied = {}
    for entry in entries:
        if keys := violated_rules(request, entry):
            violated.update(keys)
            denied[entry["local"], entry["peer"]] = entry["uris"] or "a client without a certificate"
    if not denied:
        return set()
    try:
        closed = await asyncio.to_thread(reset_connections, pid, denied)
    except OSError as error:
        log.warning(
            "envoy: cannot close the connections of denied clients, so their port is drained: %s", error
        )
        return violated
    for client in sorted({denied[ends].partition(",")[0] for ends in closed}):
        log.info("envoy: closed the connections of %s, which is no longer allowed", client)
    return set()
