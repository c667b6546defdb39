"""Who may set each field of a Dataplane, ZoneIngress or ZoneEgress that a proxy registers itself.

The checks find the fields through this table. A test compares it with the declarations
of the kinds, so a new field needs a row.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from enum import Enum
from types import MappingProxyType
from typing import Any


class Rule(Enum):
    """Who sets a field. The values are shown in the documentation."""

    TOKEN = "the token"
    ADDRESS = "the proxy; no local address"
    LISTEN_ADDRESS = "the proxy; no local address, but it may be unspecified"
    PROXY = "the proxy"
    CONTROL_PLANE = "the control plane"


def _rows(rule: Rule, prefix: str, names: str) -> dict[str, Rule]:
    return {prefix + name: rule for name in names.split()}


_INBOUND, _LISTENER = "networking.inbound[].", "networking.listeners[]."
_OF_ZONE_PROXIES = {
    **_rows(Rule.PROXY, "", "name labels networking.port networking.admin"),
    "zone": Rule.TOKEN,
}

FIELDS: Mapping[str, Mapping[str, Rule]] = MappingProxyType(
    {
        "Dataplane": {
            **_rows(Rule.TOKEN, "", "mesh name labels"),
            **_rows(Rule.TOKEN, "networking.", "inbound[].tags gateway.tags gateway.type listeners[].type"),
            **_rows(Rule.ADDRESS, "networking.", "address advertisedAddress listeners[].address"),
            _INBOUND + "address": Rule.LISTEN_ADDRESS,
            **_rows(Rule.PROXY, _INBOUND, "port name protocol state health"),
            **_rows(Rule.PROXY, _INBOUND, "serviceAddress servicePort serviceProbe"),
            **_rows(Rule.PROXY, _LISTENER, "port name state"),
            **_rows(Rule.PROXY, "networking.", "outbound transparentProxying admin"),
            **_rows(Rule.PROXY, "", "metrics probes"),
        },
        "ZoneIngress": {
            **_OF_ZONE_PROXIES,
            "networking.address": Rule.LISTEN_ADDRESS,
            "networking.advertisedAddress": Rule.ADDRESS,
            "networking.advertisedPort": Rule.PROXY,
            "availableServices": Rule.CONTROL_PLANE,
        },
        "ZoneEgress": {**_OF_ZONE_PROXIES, "networking.address": Rule.ADDRESS},
    }
)
"""By kind and path; `[]` stands for each item of a list. A row covers everything below its path."""


def fields_of(document: Mapping[str, Any], rule: Rule) -> Iterator[tuple[str, Any, str]]:
    """(path, object, key) of each field with this rule that a document has, as `to_document` writes it."""
    for path, its_rule in FIELDS[document["type"]].items():
        if its_rule is rule:
            yield from _found(document, path.split("."), "")


def _found(parent: Mapping[str, Any], steps: list[str], where: str) -> Iterator[tuple[str, Any, str]]:
    key, rest = steps[0].removesuffix("[]"), steps[1:]
    if parent.get(key) is None:
        return
    if not rest:
        yield where + key, parent, key
    elif steps[0].endswith("[]"):
        for position, item in enumerate(parent[key]):
            yield from _found(item, rest, f"{where}{key}[{position}].")
    else:
        yield from _found(parent[key], rest, f"{where}{key}.")
