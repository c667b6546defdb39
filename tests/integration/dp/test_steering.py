"""The kernel gives new connections only to the chosen sockets of a shared port."""

import contextlib
import os
import select
import socket

import pytest

from dp.envoy.sockets import steer

HOST = "127.0.0.1"


def test_connections_go_to_the_chosen_sockets_even_while_others_close() -> None:
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(socket.create_server((HOST, 0), reuse_port=True))]
        address = servers[0].getsockname()

        def accepting() -> set[int]:
            numbers = set()
            for _ in range(50):
                with socket.create_connection(address):
                    (ready,), _, _ = select.select(
                        [server for server in servers if server.fileno() >= 0], [], [], 30
                    )
                    ready.accept()[0].close()
                numbers.add(servers.index(ready))
            return numbers

        try:
            steer(os.getpid(), range(2))
        except PermissionError as error:
            pytest.skip(str(error))
        servers += [stack.enter_context(socket.create_server(address, reuse_port=True)) for _ in range(3)]
        assert accepting() == {0, 1}
        steer(os.getpid(), range(2, 3))
        servers[0].close()
        assert accepting() == {2}
        servers[1].close()
        steer(os.getpid(), range(2))
        assert accepting() == {2, 3}
