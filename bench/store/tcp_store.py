"""A store process that also listens on a TCP port, for a client that must be like etcd's.

    python -m bench.store.tcp_store --config-json '{...}'

Workers connect to a store over a Unix socket that only its user can open; clients of etcd use TCP. To
compare both fairly, this module serves the same protocol on a TCP port of loopback (and writes the port to
a file beside the socket). It adds one request, a linearizable read of one value,

    (id, "get", timeout_s, kind, mesh, name)    (id, "ok", value or None)

for which a worker would use its view. Only for benchmarks, because clients are not authenticated.
"""

import asyncio
import sys
from pathlib import Path

from chaos.standalone_store import main
from raftstore.errors import StoreError
from raftstore.net.frames import Value
from raftstore.replica.asyncio_replica import Replica
from raftstore.service.server import Connection, Service
from raftstore.types import Key


class TcpConnection(Connection):
    """The connection of a worker, with the additional request `get`."""

    def _request(self, value: Value) -> None:
        match value:
            case (int(number), "get", float(timeout_s), str(kind), str(mesh), str(name)):
                self._get(number, timeout_s, Key(kind, mesh, name))
            case _:
                super()._request(value)

    def _get(self, number: int, timeout_s: float, key: Key) -> None:
        def confirmed(index: int | StoreError) -> None:
            if isinstance(index, StoreError):
                self._answer(number, index)
                return
            record = self._replica.core.machine.state.get(key)
            self._answer(number, None if record is None else record.value)

        self._replica.core.requests.read_index(timeout_s, confirmed)


class TcpService(Service):
    """Listens on its Unix socket, and on a TCP port of loopback."""

    def __init__(self, replica: Replica, path: str) -> None:
        super().__init__(replica, path)
        self._port_file = tcp_port_file(path)
        self._tcp: asyncio.Server | None = None

    async def start(self) -> None:
        loop = asyncio.get_running_loop()
        self._tcp = await loop.create_server(lambda: TcpConnection(self), "127.0.0.1", 0, backlog=2000)
        made = self._port_file.with_suffix(".port.new")
        made.write_text(str(self._tcp.sockets[0].getsockname()[1]))
        made.replace(self._port_file)
        await super().start()  # last, because clients connect here when the socket answers

    async def close(self) -> None:
        if self._tcp is not None:
            self._tcp.close()
        await super().close()


def tcp_port_file(socket_path: str) -> Path:
    return Path(socket_path).with_suffix(".port")


if __name__ == "__main__":
    sys.exit(main(make_service=TcpService))
