"""Settings of a replica: what cannot be is named."""

from typing import Any

import pytest

from raftstore.settings import BadConfig, StoreConfig, parse_address

LEAST: dict[str, Any] = {"node_id": "n1", "data_dir": "/data"}
PEERS = {"n1": "h1:1", "n2": "h2:2", "n3": "[::1]:3"}


def test_three_heartbeats_fit_into_a_short_election_timeout() -> None:
    config = StoreConfig(
        **LEAST, peers=PEERS, tls_dir="/tls", election_timeout_min_s=0.16, election_timeout_max_s=0.32
    )
    assert config.raft().heartbeat_s * 3 <= 0.16


def test_initial_voters_are_the_peers_plus_this_node_unless_it_is_joining() -> None:
    config = StoreConfig(**LEAST, peers=PEERS, tls_dir="/tls")
    assert config.others() == {"n2": ("h2", 2), "n3": ("::1", 3)}
    assert config.first_voters() == ["n1", "n2", "n3"]
    without = StoreConfig(**LEAST, peers={"n2": "h2:2"}, tls_dir="/tls")
    assert without.first_voters() == ["n1", "n2"]
    joining = StoreConfig(**LEAST, peers=PEERS, tls_dir="/tls", join=True)
    assert joining.first_voters() == ["n2", "n3"]
    assert StoreConfig(**LEAST).first_voters() == ["n1"]


@pytest.mark.parametrize(
    ("changed", "why"),
    [
        ({"node_id": "-"}, "node id '-'"),
        ({"peers": {"a/b": "h:1"}, "tls_dir": "x"}, "node id 'a/b'"),
        ({"peers": {"n2": "h"}, "tls_dir": "x"}, r"peers\[n2\]: 'h' is not HOST:PORT"),
        ({"peers": {"n2": "h:1"}}, "tls_dir"),
        ({"data_dir": ""}, "data_dir"),
        ({"listen": "h:70000"}, "listen"),
    ],
)
def test_invalid_settings_are_rejected_with_the_reason(changed: dict[str, Any], why: str) -> None:
    with pytest.raises(BadConfig, match=why):
        StoreConfig(**LEAST | changed)


def test_host_port_addresses_are_parsed_and_malformed_ones_rejected() -> None:
    assert parse_address("x", "[::1]:80") == ("::1", 80)
    assert parse_address("x", "h:0") == ("h", 0)
    for text in ("h", "h:", ":x", "h:-1", "h:٣", "h:" + "9" * 5000, "h" * 300 + ":80"):
        with pytest.raises(BadConfig, match="x: "):
            parse_address("x", text)
