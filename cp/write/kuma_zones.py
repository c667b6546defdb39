"""What zones of Kuma will not get of a resource that is written on Global, as sentences for its author."""

from __future__ import annotations

from collections.abc import Iterator

from kds.rules.outgoing import ToZone
from kds.rules.policies_3_0 import inbound_part
from kds.rules.receiver import (
    HASH_SUFFIX,
    MULTI_ZONE_HOSTNAMES,
    OPTIONAL_TARGET_REF,
    Receiver,
    Withheld,
    parse_version,
)
from kds.rules.rewriting import SLASH, accepted_by_zones
from mesh.reader import Reader
from mesh.records import LINK_STATUS
from mesh.registry import POLICY_KINDS
from mesh.resource import Resource, is_binding

ZONES_NAMED = 3
# Those of both Kuma versions; the record of a link does not say which ones its zone has announced.
_FEATURES = frozenset({HASH_SUFFIX, MULTI_ZONE_HOSTNAMES, OPTIONAL_TARGET_REF})


def not_for_kuma(resource: Resource, reader: Reader) -> Iterator[str]:
    """One sentence for each reason why zones that ran Kuma at their last connection get less than the resource."""
    zones: dict[str, list[str]] = {}
    for zone in reader.list("Zone", ""):
        link = LINK_STATUS.get(reader, zone.name)
        if link is not None and link.protocol == "kds":
            receiver = Receiver(name=zone.name, version=parse_version(link.peer_version), features=_FEATURES)
            for loss in dict.fromkeys(_losses(resource, reader, receiver)):
                zones.setdefault(loss, []).append(zone.name)
    for loss, names in zones.items():
        more = f" and {len(names) - ZONES_NAMED} more" if names[ZONES_NAMED:] else ""
        yield f"zones of Kuma ({', '.join(names[:ZONES_NAMED])}{more}) {loss}"


def _losses(resource: Resource, reader: Reader, receiver: Receiver) -> Iterator[str]:
    if resource.kind in POLICY_KINDS and not POLICY_KINDS[resource.kind].in_kumactl:
        yield f"do not get it, so their proxies do not enforce it: Kuma has no {resource.kind}"
        return
    if is_binding(resource.labels):
        yield "let other policies override it: Kuma has no binding policies"
    for part in filter(None, (resource, inbound_part(resource) if receiver.abilities.is_3_0 else None)):
        copy = ToZone(receiver).convert(part, reader)
        if isinstance(copy, Withheld):
            yield f"do not get {'it' if part is resource else 'its `from`'}: {copy.reason}"
        elif (
            copy is not None and part.kind == "MeshTrafficPermission" and accepted_by_zones(part) is not part
        ):
            yield f"get a form that denies more: {SLASH}"
