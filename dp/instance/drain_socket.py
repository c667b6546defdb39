"""The socket through which `raftmesh dp drain` has the runner drain its instance, with the proxy's credentials.

It is in the work directory, so only root and the runner's user reach it. The request is a DrainRequest on one line of
JSON, and the response is `{"name": …, "error": …}`.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any, Final

from dp.errors import BadInput, NoControlPlane
from dp.http.server import unix_socket
from dp.options import Options
from dp.reports import Reports

NAME: Final = "drain.sock"
# Longer than an election.
RECORD_S: Final = 10.0


@contextlib.asynccontextmanager
async def serve_drains(options: Options, reports: Reports) -> AsyncIterator[None]:
    """Accept drain requests inside the block."""

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, ValueError):
            request = json.loads(await asyncio.wait_for(reader.readline(), RECORD_S))
            error = await reports.change_drain(request, RECORD_S)
            writer.write(json.dumps({"name": options.name, "error": error}).encode())

    server = await asyncio.start_unix_server(respond, sock=unix_socket(str(options.work_dir / NAME)))
    with contextlib.closing(server):
        yield


def request_drain(work_dir: Path, request: Mapping[str, Any] | None) -> str:
    """Have a runner begin or end its drain, and return the name of its Dataplane. Raises RunnerError.

    Args:
        request: None only waits until the control plane has the instance's current status.
    """
    try:
        with socket.socket(socket.AF_UNIX) as runner:
            runner.settimeout(2 * RECORD_S)
            runner.connect(str(work_dir / NAME))
            runner.sendall(json.dumps(request).encode() + b"\n")
            with runner.makefile() as file:
                response = json.load(file)
    except (OSError, ValueError) as error:
        raise BadInput(
            f"the runner in {work_dir} does not respond ({error}); it may be starting, or be of an earlier release; "
            "retry, or use the API with `raftmesh dp drain NAME`"
        ) from None
    if response["error"]:
        raise NoControlPlane(f"the request to the control plane failed: {response['error']}")
    return str(response["name"])
