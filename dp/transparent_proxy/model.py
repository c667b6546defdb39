"""Rules of a packet filter, independent of the program that installs them."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Literal

Family = Literal["ipv4", "ipv6"]

# The queue of port_probes.py, and the firewall marks of a probe, of a SYN to refuse, and of a SYN to queue.
PROBE_QUEUE = 1500
PROBE_MARK = 0x1501
REFUSED_MARK = 0x1502
QUEUED_MARK = 0x1503


@dataclass(frozen=True, slots=True)
class Rule:
    """What matches all conditions that are set goes to `target`: a chain, or one of iptables' targets with its options.

    why: an explanation for whoever lists the rules. sport, dport: a port. dports: several, as iptables writes them:
    `53,3000:5000`. owner: a UID or a range of UIDs. is_open: only packets that open no connection. is_reopening:
    only packets that open a connection which is tracked already, without a changed destination. is_local: only packets
    for an address of this host. is_remote: only packets for other addresses. at_top: before the rules that others
    have made. ttl, hop_limit: of an IPv4 and an IPv6 packet. mark, connection_mark: firewall marks.
    is_opening: only packets that open a connection. not_translated_to: only connections whose destination was
    changed, to another port than this one. is_accepting: only packets that accept a connection (SYN-ACK).
    """

    target: str
    why: str
    protocol: str = ""
    source: str = ""
    destination: str = ""
    not_destination: str = ""
    arriving_at: str = ""
    not_arriving_at: str = ""
    leaving_by: str = ""
    sport: int = 0
    dport: int = 0
    dports: str = ""
    owner: str = ""
    not_owner: str = ""
    state: str = ""
    is_open: bool = False
    is_opening: bool = False
    is_accepting: bool = False
    is_reopening: bool = False
    is_local: bool = False
    is_remote: bool = False
    ttl: int = 0
    hop_limit: int = 0
    mark: int = 0
    connection_mark: int = 0
    not_translated_to: int = 0
    at_top: bool = False


@dataclass(slots=True)
class Table:
    """own: the names of the chains that the table needs besides the built-in ones. rules: by chain, in their order."""

    name: str
    own: tuple[str, ...] = ()
    rules: dict[str, list[Rule]] = field(default_factory=dict)

    def add(self, chain: str, *rules: Rule) -> None:
        """Add rules to the end of a chain, or before those of others."""
        self.rules.setdefault(chain, []).extend(rules)


def ports_in(lists: Iterable[str]) -> set[int]:
    """The ports in lists as iptables and nft print them, such as `53,3000:5000` or `{ 53, 3000-5000 }`."""
    ranges = (each for text in lists for each in re.findall(r"(\d+)(?:[:-](\d+))?", text))
    return {port for first, last in ranges for port in range(int(first), int(last or first) + 1)}
