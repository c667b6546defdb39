"""Writes rules for iptables-restore, and finds ours among those of a host."""

import re
from collections.abc import Iterable, Iterator

from dp.transparent_proxy.model import Rule, Table, ports_in

COMMENT = "kuma/mesh/transparent/proxy/"
COMMENT_MAX = 254
CHAIN = "KUMA_MESH_"
# Rules that were installed without comments, or by old releases of Kuma, only have the names of the chains.
_OURS = re.compile(rf"{COMMENT}|\b{CHAIN}")
# The option for each condition of a Rule, in the order in which they are written.
_CONDITIONS = {
    "protocol": "-p {}",
    "source": "-s {}",
    "destination": "-d {}",
    "not_destination": "! -d {}",
    "arriving_at": "-i {}",
    "not_arriving_at": "! -i {}",
    "leaving_by": "-o {}",
    "sport": "--sport {}",
    "dport": "--dport {}",
    "dports": "-m multiport --dports {}",
    "owner": "-m owner --uid-owner {}",
    "not_owner": "-m owner ! --uid-owner {}",
    "is_open": "! --syn",
    "is_opening": "--syn",
    "is_accepting": "--tcp-flags SYN,ACK SYN,ACK",
    "is_reopening": "--syn -m conntrack ! --ctstate DNAT,UNTRACKED --ctstatus CONFIRMED",
    "not_translated_to": "-m conntrack --ctstate DNAT ! --ctreplsrcport {} --ctdir ORIGINAL",
    "is_local": "-m addrtype --dst-type LOCAL",
    "state": "-m conntrack --ctstate {}",
    "is_remote": "-m addrtype ! --dst-type LOCAL",
    "ttl": "-m ttl --ttl-eq {}",
    "hop_limit": "-m hl --hl-eq {}",
    "mark": "-m mark --mark {}",
    "connection_mark": "-m connmark --mark {}",
}


def restore_text(tables: Iterable[Table], *, comments: bool = True) -> str:
    """Return the input of `iptables-restore --noflush`."""
    lines: list[str] = []
    for table in tables:
        lines.append(f"*{table.name}")
        lines += [f"-N {chain}" for chain in table.own]
        for chain, rules in table.rules.items():
            position = 0
            for rule in rules:
                position += rule.at_top
                where = f"-I {chain} {position}" if rule.at_top else f"-A {chain}"
                lines.append(
                    " ".join([where, *conditions(rule), *_comment(rule, comments), f"-j {rule.target}"])
                )
        lines.append("COMMIT")
    return "".join(f"{line}\n" for line in lines)


def conditions(rule: Rule) -> Iterator[str]:
    """Yield the options of iptables for what a rule matches."""
    for field, option in _CONDITIONS.items():
        if value := getattr(rule, field):
            yield option.format(value)


def _comment(rule: Rule, comments: bool) -> Iterator[str]:
    if comments:
        yield f'-m comment --comment "{(COMMENT + rule.why)[:COMMENT_MAX]}"'


def has_ours(saved: str) -> bool:
    """Return whether `iptables-save` printed rules or chains of ours."""
    return _OURS.search(saved) is not None


def forwarded_ports(saved: str) -> set[int]:
    """Return the TCP ports that are forwarded with DNAT, given the output of `iptables-save`."""
    matches = re.findall(
        r"^-A (?!OUTPUT|DOCKER_OUTPUT).* -p tcp .*--dports? ([\d,:]+) .*-j DNAT ", saved, re.MULTILINE
    )
    return ports_in(matches)


def is_last(saved: str) -> bool:
    """Return whether no rule of others follows ours for inbound traffic in the table nat."""
    nat = saved.partition("*nat\n")[2].partition("\nCOMMIT")[0]
    return all(map(has_ours, re.findall(r"^-A PREROUTING .*", nat, re.MULTILINE)[-1:]))


def join_restore_inputs(removal: str, text: str) -> str:
    """Join two inputs of iptables-restore, so that each table changes in one step, and no connection slips through."""
    tables: dict[str, str] = {}
    for name, lines in re.findall(r"^(\*\w+\n)(.*?)^COMMIT$", removal + text, re.MULTILINE | re.DOTALL):
        tables[name] = tables.get(name, "") + lines
    return "".join(f"{name}{lines}COMMIT\n" for name, lines in tables.items() if lines)


def removal_text(saved: str) -> str | None:
    """Return the input for `iptables-restore --noflush` that removes only our rules and chains; None without any.

    Args:
        saved: The output of `iptables-save`.

    Raises:
        ValueError: Our rules have no comments, so in the built-in chains they look like those of other programs.
    """
    if not _OURS.search(saved):
        return None
    if COMMENT not in saved:
        raise ValueError("the rules were installed without comments")
    lines: list[str] = []
    own: list[str] = []
    for line in saved.splitlines():
        if line.startswith("*"):
            lines.append(line)
            own = []
        elif line.startswith(f":{CHAIN}"):
            own.append(line.split()[0][1:])
        elif line.startswith("-A ") and _OURS.search(line) and line.split()[1] not in own:
            lines.append(f"-D {line[3:]}")
        elif line == "COMMIT":
            lines += [f"{action} {chain}" for action in ("-F", "-X") for chain in own]
            lines.append(line)
    return "".join(f"{line}\n" for line in lines)
