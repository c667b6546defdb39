"""The connections that are reset after a repair of the rules."""

from __future__ import annotations

from dp.host.connections import bypassing

BYPASSING = """\
ESTAB 0 0 [::ffff:10.0.0.8]:80 [::ffff:10.0.0.9]:4000
ESTAB 0 0 [fe80::8]%eth0:80 [fe80::9]:4001
"""
FROM_ENVOY = """\
ESTAB 0 0 10.0.0.8:80 127.0.0.6:4002
ESTAB 0 0 [::ffff:10.0.0.8]:80 [::ffff:10.0.0.9]:4003
FIN-WAIT-2 0 0 10.0.0.9:4003 10.0.0.8:80
"""
EXCLUDED = "ESTAB 0 0 10.0.0.8:80 10.9.0.1:4004\n"
OUTGOING = "ESTAB 0 0 10.0.0.8:4005 10.0.0.9:80\n"


def test_only_connections_that_bypass_the_proxy_are_found() -> None:
    found = bypassing(BYPASSING + FROM_ENVOY + EXCLUDED + OUTGOING, [80], ["10.9.0.0/16"])
    assert [(port, str(peer)) for port, peer in found] == [(80, "10.0.0.9:4000"), (80, "[fe80::9]:4001")]
