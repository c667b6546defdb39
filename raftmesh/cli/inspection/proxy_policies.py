"""The policies of a proxy, grouped by where they apply: `raftmesh inspect dataplane NAME`, from `_rules`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

Document = Mapping[str, Any]


def policies_text(rules: Document) -> str:
    """Return the policies of a proxy, by scope: the whole proxy, an inbound, or a destination."""
    scopes: dict[str, dict[str, list[str]]] = {}
    for rule in rules["rules"]:
        for scope, origins in _scopes(rule):
            names = scopes.setdefault(scope, {}).setdefault(rule["type"], [])
            names += [name for name in map(_origin_name, origins) if name not in names]
    return "\n".join(
        f"{scope}:\n"
        + "".join(f"  {kind}\n" + "".join(f"    {name}\n" for name in names) for kind, names in kinds.items())
        for scope, kinds in scopes.items()
    )


def _scopes(rule: Document) -> Iterator[tuple[str, Sequence[Document]]]:
    if proxy := rule.get("proxyRule"):
        yield "DATAPLANE", proxy["origin"]
    for field in ("inboundRules", "fromRules"):
        for inbound in rule.get(field) or ():
            service = (inbound["inbound"].get("tags") or {}).get("kuma.io/service", "")
            for entry in inbound["rules"]:
                yield f"INBOUND {inbound['inbound']['port']}({service})", entry["origin"]
    for entry in rule.get("toResourceRules") or ():
        meta, section = entry["resourceMeta"], entry.get("resourceSectionName") or ""
        yield f"OUTBOUND {meta['type']} {meta['name']}{':' if section else ''}{section}", entry["origin"]
    for entry in rule.get("toRules") or ():
        matchers = [f"{'!' if m['not'] else ''}{m['key']}={m['value']}" for m in entry["matchers"]]
        yield f"OUTBOUND {', '.join(matchers) or '*'}", entry["origin"]


def _origin_name(origin: Document) -> str:
    return str(origin.get("resourceMeta", origin)["name"])
