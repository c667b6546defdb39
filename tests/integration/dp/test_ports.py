"""Ports for others to listen on: never from where the kernel takes those of outgoing connections."""

import contextlib
import socket
from pathlib import Path

import pytest

from dp.ports import (
    EPHEMERAL,
    LOWEST,
    PART,
    free_among,
    free_port,
    free_ports,
    has_routable_ipv6,
    reserved_port,
)


def test_free_ports_are_distinct_and_bindable() -> None:
    ports = free_ports(200)
    assert len(set(ports)) == 200
    for port in ports[:20]:
        with socket.create_server(("127.0.0.1", port)) as server:
            assert server.getsockname()[1] == port


def test_an_allocated_port_is_not_allocated_again_while_still_unbound() -> None:
    assert len({port for _ in range(100) for port in free_ports(10)}) == 1000


def test_free_ports_are_below_the_ephemeral_range() -> None:
    first = int(EPHEMERAL.read_text().split()[0])
    assert all(LOWEST <= port < first for port in free_ports(200))


def test_a_port_in_use_is_passed_over() -> None:
    free, other = free_ports(2)
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert free_among([free, server.getsockname()[1], other], 2) == [free, other]


def test_too_few_free_ports_raises_an_error() -> None:
    with pytest.raises(OSError, match="1 of 2"):
        free_among([free_port()], 2)


def test_partitions_of_the_port_range_do_not_overlap(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(PART, "0/100")
    first = free_ports(50)
    monkeypatch.setenv(PART, "1/100")
    second = free_ports(50)
    assert max(first) < min(second) < LOWEST + 1000


def test_a_reserved_port_is_not_allocated_again_but_can_be_bound_explicitly() -> None:
    with contextlib.ExitStack() as held:
        ports = [held.enter_context(reserved_port()) for _ in range(500)]
        assert len(set(ports)) == 500
        assert free_among([*ports, other := free_port()], 1) == [other]
        for port, is_shared in zip(ports, (False, True), strict=False):
            with socket.create_server(("127.0.0.1", port), reuse_port=is_shared):
                socket.create_connection(("127.0.0.1", port)).close()


@pytest.mark.parametrize(("prefix", "is_routable"), [("fe80", False), ("2001", True)])
def test_a_link_local_address_does_not_make_a_host_dual_stack(
    prefix: str, is_routable: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    table = tmp_path / "if_inet6"
    table.write_text(f"{'0' * 31}1 01 80 10 80 lo\n{prefix}{'0' * 27}1 02 40 20 80 eth0\n")
    monkeypatch.setattr("dp.ports.ADDRESSES_IPV6", table)
    assert has_routable_ipv6() == is_routable
