"""Unit tests of xds/server/addresses.py."""

from __future__ import annotations

from xds.server.addresses import network_of


def test_clients_that_share_a_limit() -> None:
    assert network_of("::ffff:10.0.0.7") == network_of("10.0.0.7") != network_of("::ffff:10.0.0.8")
    assert network_of("2001:db8::7") == network_of("2001:db8::8") != network_of("2001:db8:0:1::7")
