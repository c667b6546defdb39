"""A small client of the Docker Engine's API, over its socket, with only what the faults need.

It uses the API and not the command `docker`, so that it also works in a container that has the socket, but
no docker command.
"""

import json
from pathlib import Path
from typing import Any

import aiohttp

SOCKET = Path("/var/run/docker.sock")
VERSION = (1, 41)  # Docker Engine 20.10
CALL_S = 60.0


class EngineError(Exception):
    """The error of the engine, with the request."""


class Engine:
    """A Docker Engine API client, used as an async context manager."""

    def __init__(self, socket: Path = SOCKET) -> None:
        timeout = aiohttp.ClientTimeout(total=CALL_S)
        self._session = aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(socket)), timeout=timeout)
        self._version = ""

    async def __aenter__(self) -> Engine:
        try:
            self._version = version_for(json.loads(await self.call("GET", "/version")))
        except BaseException:
            await self._session.close()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._session.close()

    async def containers(self, labels: list[str]) -> list[dict[str, Any]]:
        """List the matching containers, including stopped ones.

        Args:
            labels: Label filters, such as "name=value".
        """
        query = {"all": "true", "filters": json.dumps({"label": labels})}
        return list(json.loads(await self.call("GET", "/containers/json", query=query)))

    async def inspect(self, container: str) -> dict[str, Any]:
        return dict(json.loads(await self.call("GET", f"/containers/{container}/json")))

    async def act(self, container: str, action: str, **query: str) -> None:
        """Act on a container: start, stop, kill, pause, unpause or restart."""
        await self.call("POST", f"/containers/{container}/{action}", query=query)

    async def remove(self, container: str) -> None:
        """Remove a container, also a running one."""
        await self.call("DELETE", f"/containers/{container}", query={"force": "true", "v": "true"})

    async def logs(self, container: str, *, since_s: float, lines_max: int) -> list[str]:
        """Return the last lines of a container's log since a Unix time. Each begins with its time, as in RFC 3339."""
        query = {"stdout": "true", "stderr": "true", "timestamps": "true"}
        query |= {"since": f"{since_s:.3f}", "tail": str(lines_max)}
        stream = await self.call("GET", f"/containers/{container}/logs", query=query)
        return _without_frames(stream).decode(errors="replace").splitlines()

    async def disconnect(self, network: str, container: str) -> None:
        body = {"Container": container, "Force": True}
        await self.call("POST", f"/networks/{network}/disconnect", body)

    async def connect(self, network: str, container: str, aliases: list[str], address: str = "") -> None:
        """Connect a container to a network, with these aliases.

        Args:
            address: Its IPv4 address; "" for any free one.
        """
        fixed = {"IPAMConfig": {"IPv4Address": address}} if address else {}
        body = {"Container": container, "EndpointConfig": {"Aliases": aliases, **fixed}}
        await self.call("POST", f"/networks/{network}/connect", body)

    async def run(self, container: str, command: list[str], user: str = "") -> str:
        """Run a command in a container, and return its output. Raises EngineError if it fails."""
        body = {"AttachStdout": True, "AttachStderr": True, "Tty": True, "Cmd": command, "User": user}
        made = json.loads(await self.call("POST", f"/containers/{container}/exec", body))["Id"]
        out = await self.call("POST", f"/exec/{made}/start", {"Detach": False, "Tty": True})
        status = json.loads(await self.call("GET", f"/exec/{made}/json"))["ExitCode"]
        text = out.decode(errors="replace").replace("\r\n", "\n")
        if status != 0:
            raise EngineError(f"{' '.join(command)} in {container}: status {status}: {text[-1000:]}")
        return text

    async def succeeds(self, container: str, command: list[str]) -> bool:
        """Run a command in a container without a terminal, and return whether its exit status is 0."""
        body = {"AttachStdout": True, "Cmd": command}
        made = json.loads(await self.call("POST", f"/containers/{container}/exec", body))["Id"]
        await self.call("POST", f"/exec/{made}/start", {"Detach": False})
        return bool(json.loads(await self.call("GET", f"/exec/{made}/json"))["ExitCode"] == 0)

    async def network(self, name: str) -> dict[str, Any]:
        """Return the result of `docker network inspect`."""
        return dict(json.loads(await self.call("GET", f"/networks/{name}")))

    async def call(
        self, method: str, path: str, body: object = None, query: dict[str, str] | None = None
    ) -> bytes:
        """Send a request to the engine, and return the body of its response. Raises EngineError."""
        url = f"http://docker{self._version}{path}"
        async with self._session.request(method, url, json=body, params=query) as response:
            answer = await response.read()
            if response.status >= 400:
                said = answer.decode(errors="replace").strip()
                raise EngineError(f"{method} {path}: {response.status}: {said[:1000]}")
            return answer


def _without_frames(stream: bytes) -> bytes:
    """Return the output of a container. Unless it has a TTY, each part has a header with its stream and length."""
    if stream[1:4] != bytes(3):
        return stream
    parts = []
    offset = 0
    while offset < len(stream):
        end = offset + 8 + int.from_bytes(stream[offset + 4 : offset + 8])
        parts.append(stream[offset + 8 : end])
        offset = end
    return b"".join(parts)


def version_for(told: dict[str, Any]) -> str:
    """Return the API path prefix, such as `/v1.41`, for an engine's `/version` response.

    It names VERSION, or the engine's minimum if that is higher: Docker Engine 29 and later require 1.44.
    """
    oldest = tuple(int(part) for part in str(told.get("MinAPIVersion", "1.12")).split("."))
    return "/v" + ".".join(map(str, max(VERSION, oldest)))
