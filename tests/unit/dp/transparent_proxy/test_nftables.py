"""Reading the output of `nft list ruleset`."""

from dp.transparent_proxy.nftables import forwarded_ports

LISTED = """
tcp dport 80 counter packets 0 bytes 0 dnat to 172.17.0.2
tcp dport 81 dnat ip6 to [fd00::2]:80
tcp dport { 82, 83 } dnat ip to tcp dport map { 82 : 10.0.0.1 . 80 }
tcp dport 15006 tcp flags syn / syn,ack ct status dnat reject with tcp reset
"""


def test_a_port_is_forwarded_by_a_dnat_statement_and_not_by_a_dnat_condition() -> None:
    assert forwarded_ports(LISTED) == {80, 81, 82, 83}
