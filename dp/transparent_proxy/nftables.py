"""Writes the same rules for nft, for hosts without iptables. They are in tables of their own.

Chains of other tables are asked after ours: a `return` hands a packet on to them, to Docker's name server for example.
Only the rules for inbound traffic that iptables would append come after them, so that published ports stay.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace

from dp.transparent_proxy.model import Family, Rule, Table, ports_in

TABLE = "kuma_mesh"
_FAMILIES = {"ipv4": "ip", "ipv6": "ip6"}
# Just before the chains of iptables.
_HOOKS = {
    ("raw", "PREROUTING"): "type filter hook prerouting priority -301;",
    ("raw", "OUTPUT"): "type filter hook output priority -301;",
    ("mangle", "PREROUTING"): "type filter hook prerouting priority -151;",
    ("mangle", "INPUT"): "type filter hook input priority -151;",
    ("mangle", "OUTPUT"): "type route hook output priority -151;",
    ("mangle", "POSTROUTING"): "type filter hook postrouting priority -151;",
    ("nat", "PREROUTING"): "type nat hook prerouting priority -101;",
    ("nat", "PREROUTING_LAST"): "type nat hook prerouting priority 100;",
    ("nat", "OUTPUT"): "type nat hook output priority -101;",
    ("nat", "POSTROUTING"): "type nat hook postrouting priority 99;",
}
# The expression for each condition of a Rule, in the order in which they are written.
_CONDITIONS = {
    "protocol": "meta l4proto {}",
    "source": "{ip} saddr {}",
    "destination": "{ip} daddr {}",
    "not_destination": "{ip} daddr != {}",
    "arriving_at": 'iifname "{}"',
    "not_arriving_at": 'iifname != "{}"',
    "is_local": "fib daddr type local",
    "leaving_by": 'oifname "{}"',
    "sport": "{protocol} sport {}",
    "dport": "{protocol} dport {}",
    "dports": "{protocol} dport {{ {} }}",
    "owner": "meta skuid {}",
    "not_owner": "meta skuid != {}",
    "is_open": "tcp flags & (fin | syn | rst | ack) != syn",
    "is_opening": "tcp flags & (fin | syn | rst | ack) == syn",
    "is_accepting": "tcp flags & (syn | ack) == syn | ack",
    "is_reopening": "tcp flags & (fin | syn | rst | ack) == syn ct status & (confirmed | dnat) == confirmed",
    "not_translated_to": "ct status dnat ct direction original ct reply proto-src != {}",
    "state": "ct state {}",
    "is_remote": "fib daddr type != local",
    "ttl": "ip ttl {}",
    "hop_limit": "ip6 hoplimit {}",
    "mark": "meta mark {}",
    "connection_mark": "ct mark {}",
}
_TARGETS_WITH_VALUE = {
    "REDIRECT": "redirect to :{}",
    "NFQUEUE": "queue num {} bypass",
    "SNAT": "snat to {}",
    "MARK": "meta mark set {}",
    "CONNMARK": "ct mark set {}",
}
_TARGETS = {"RETURN": "return", "DROP": "drop", "DOCKER_OUTPUT": "return"}


def ruleset(
    tables: Iterable[Table], family: Family, table_name: str = TABLE, *, is_owned: bool = False
) -> str:
    """Return the input for `nft -f -` that replaces our table.

    Args:
        is_owned: Whether the table belongs to the process that loads it; see dp/host/owned_table.py.
    """
    name = f"{_FAMILIES[family]} {table_name}"
    header = f"table {name} {{ flags owner;" if is_owned else f"table {name} {{"
    lines = [f"{header} }}", f"delete table {name}", header]
    for table in tables:
        for chain in table.own:
            lines.append(f"  chain {chain} {{ }}")
        for chain, rules in _chains(table):
            hook = _HOOKS.get((table.name, chain))
            lines.append(f"  chain {f'{table.name}_{chain}'.lower() if hook else chain} {{")
            lines += [f"    {hook}"] if hook else []
            lines += [f"    {_rule(rule, family)}" for rule in rules]
            lines.append("  }")
    return "".join(f"{line}\n" for line in [*lines, "}"])


def _chains(table: Table) -> Iterator[tuple[str, list[Rule]]]:
    for chain, rules in table.rules.items():
        if (table.name, chain) == ("nat", "PREROUTING"):
            yield chain, [rule for rule in rules if rule.at_top]
            yield "PREROUTING_LAST", [rule for rule in rules if not rule.at_top]
        else:
            yield chain, rules


def forwarded_ports(listed: str) -> set[int]:
    """Return the TCP ports that are forwarded with DNAT, given the output of `nft list ruleset`."""
    # The condition `ct status dnat` forwards nothing.
    statement = r"dnat (?:ip6? (?:prefix |addr \. port )?)?to"
    matches = re.findall(rf"tcp dport ([\d-]+|\{{[\d, -]+\}}) .*\b{statement} ", listed)
    return ports_in(matches)


def removal(family: Family) -> str:
    """Return the input of `nft -f -` that removes our table, whether it exists or not."""
    name = f"{_FAMILIES[family]} {TABLE}"
    return f"table {name}\ndelete table {name}\n"


def _rule(rule: Rule, family: Family) -> str:
    ip = _FAMILIES[family]
    return " ".join([*_conditions(rule, ip), _statement(rule.target, ip), f'comment "{rule.why}"'])


def _conditions(rule: Rule, ip: str) -> Iterator[str]:
    # A rule has these values in the syntax of iptables.
    rule = replace(
        rule,
        arriving_at=rule.arriving_at.replace("+", "*"),
        dports=rule.dports.replace(":", "-").replace(",", ", "),
        state=rule.state.lower(),
    )
    for field, expression in _CONDITIONS.items():
        if value := getattr(rule, field):
            yield expression.format(value, ip=ip, protocol=rule.protocol)


def _statement(target: str, ip: str) -> str:
    name, *options = target.split()
    if name == "ACCEPT":  # only a translation keeps the chains of other tables from making theirs
        return f"dnat to {ip} daddr"
    if name in _TARGETS_WITH_VALUE:
        return _TARGETS_WITH_VALUE[name].format(options[-1])
    if name == "CT":
        return f"ct {'original ' * (options[0] == '--zone-orig')}zone set {options[-1]} return"
    if name == "LOG":
        return f'log prefix "{options[-1]}" level debug'
    return _TARGETS.get(name, f"jump {name}")
