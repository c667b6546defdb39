"""The runner sees from the kernel whether an application listens."""

import socket

import pytest

from chaos.commands import run_blocking
from dp.instance.applications import Application, SocketCheck
from dp.ports import has_ipv6


def is_stopped(address: str, port: int) -> bool:
    return SocketCheck(is_redirected=False).is_stopped(Application(80, address, port))


def assert_not_called(server: socket.socket) -> None:
    server.setblocking(False)
    with pytest.raises(BlockingIOError):
        server.accept()


@pytest.mark.parametrize("bound", ["127.0.0.1", "0.0.0.0", *(["::"] if has_ipv6() else [])])
def test_a_listening_application_is_detected_without_connecting_to_it(bound: str) -> None:
    family = socket.AF_INET6 if bound == "::" else socket.AF_INET
    with socket.create_server((bound, 0), family=family, dualstack_ipv6=bound == "::") as server:
        port = server.getsockname()[1]
        assert not is_stopped("127.0.0.1", port)
        assert is_stopped("127.0.0.9", port) == (bound == "127.0.0.1")
        assert_not_called(server)
    assert is_stopped("127.0.0.1", port)


@pytest.mark.parametrize("device", [b"", b"lo"])
def test_only_a_socket_without_a_device_is_left_to_the_packet_filter(device: bytes) -> None:
    check = SocketCheck(is_redirected=False)
    with socket.socket() as server:
        server.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device)
        server.bind(("127.0.0.1", 0))
        server.listen()
        application = Application(80, *server.getsockname())
        assert not check.is_stopped(application)
    assert check.is_stopped(application)
    assert check.with_socket == (set() if device else {application})


@pytest.mark.long
@pytest.mark.isolated(root=True)
def test_an_application_behind_dnat_or_on_another_host_counts_as_running() -> None:
    forwarding = "type nat hook output priority 0; tcp dport 80 dnat to 127.0.0.2:8080"
    run_blocking("nft", f"table ip containers {{ chain output {{ {forwarding}; }}; }}")
    with socket.create_server(("127.0.0.2", 8080)) as server:
        assert not is_stopped("127.0.0.1", 80)
        assert_not_called(server)
    assert not is_stopped("192.0.2.1", 81)


@pytest.mark.skipif(not has_ipv6(), reason="needs IPv6")
def test_an_ipv6_only_socket_does_not_serve_an_ipv4_address() -> None:
    with socket.create_server(("::", 0), family=socket.AF_INET6) as server:
        port = server.getsockname()[1]
        assert is_stopped("127.0.0.1", port)
        assert not is_stopped("::1", port)
