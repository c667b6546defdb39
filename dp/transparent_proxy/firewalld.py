"""Hosts with firewalld. Each of its reloads deletes all rules of iptables, and installs those of its file direct.xml.
It leaves tables of nft alone that are not its own."""

import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

from dp.errors import BadInput
from dp.transparent_proxy.iptables import COMMENT
from dp.transparent_proxy.model import Family
from dp.transparent_proxy.programs import CannotInstall, Filter, Iptables, call

PATH = "/etc/firewalld/direct.xml"
# Lower numbers come first. Rules that are inserted at the top get the first one.
PRIORITY, PRIORITY_AT_TOP = "3", "0"
_NEW = re.compile(r"(?:-N|--new-chain)\s+(\S+)")
_APPEND = re.compile(r"(?:-A|--append)\s+(\S+)\s+(.*)")
_INSERT = re.compile(r"(?:-I|--insert)\s+(\S+)\s+(?:\d+\s+)?(.*)")


class Entry(NamedTuple):
    """A chain, or one of its rules."""

    tag: str
    attributes: tuple[tuple[str, str], ...]
    text: str = ""


def active_rules(filters: Iterable[Filter]) -> str:
    """Return the rules of a firewalld that runs, as iptables or nft print them; "" if there is none."""
    for packet_filter in filters:
        if isinstance(packet_filter, Iptables):
            if ":INPUT_direct " in packet_filter.saved:
                return packet_filter.saved
        elif "table inet firewalld\n" in call([packet_filter.command, "list", "tables"]):
            return call([packet_filter.command, "list", "table", "inet", "firewalld"])
    return ""


def check_ipv6(rules: str) -> None:
    """Raises CannotInstall if these active rules reject what is redirected to ::1, as they do by default
    (tests/findings/firewalld-rejects-redirected-ipv6.sh)."""
    if " ::/96" in rules:
        raise CannotInstall(
            "firewalld would reject all redirected IPv6 connections of this host; set RFC3964_IPv4=no in "
            "/etc/firewalld/firewalld.conf, and run `firewall-cmd --reload`"
        )


def remove_stored() -> None:
    """Remove our rules from the file, so that no reload brings them back. Raises BadInput."""
    path = Path(PATH)
    if path.exists() and "KUMA_MESH_" in (text := path.read_text()):
        path.write_text(without_ours(text))


def direct_xml(rules: dict[Family, str], existing: str = "") -> str:
    """Return the file with the rules, given as input of iptables-restore for each family. What it had before is kept.

    Raises BadInput if the existing file is not valid.
    """
    entries = list(_existing(existing))
    for family, text in rules.items():
        entries += _entries(text, family)
    unique = dict.fromkeys(entries)
    return _document(sorted(unique, key=lambda entry: entry.tag != "chain"))


def without_ours(existing: str) -> str:
    """Return the file without our chains and rules."""
    return _document(
        entry
        for entry in _existing(existing)
        if "KUMA_MESH_" not in f"{entry.attributes}{entry.text}" and COMMENT not in entry.text
    )


def _document(entries: Iterable[Entry]) -> str:
    root = ElementTree.Element("direct")
    for entry in entries:
        ElementTree.SubElement(root, entry.tag, dict(entry.attributes)).text = entry.text
    ElementTree.indent(root)
    return '<?xml version="1.0" encoding="UTF-8"?>\n' + ElementTree.tostring(root, encoding="unicode") + "\n"


def _existing(text: str) -> Iterator[Entry]:
    if not text.strip():
        return
    try:
        root = ElementTree.fromstring(text)
    except ElementTree.ParseError as error:
        raise BadInput(f"{PATH}: invalid XML: {error}; correct or remove the file") from None
    for element in root:
        yield Entry(element.tag, tuple(element.attrib.items()), (element.text or "").strip())


def _entries(text: str, family: Family) -> Iterator[Entry]:
    table = ""
    for line in text.splitlines():
        if line.startswith("*"):
            table = line.strip("* ")
        where = (("ipv", family), ("table", table))
        if match := _NEW.match(line):
            yield Entry("chain", (*where, ("chain", match[1])))
        elif match := _APPEND.match(line):
            yield Entry("rule", (*where, ("chain", match[1]), ("priority", PRIORITY)), match[2])
        elif match := _INSERT.match(line):
            yield Entry("rule", (*where, ("chain", match[1]), ("priority", PRIORITY_AT_TOP)), match[2])
