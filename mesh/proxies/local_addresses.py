"""Local addresses: those that lead every client to its own machine or link, wherever the proxy is that names them.

A zone ingress, a gateway, Prometheus and the replicas connect to the addresses that a proxy registers. With a local
one, the proxy would direct them to services that trust their own machine.
"""

from __future__ import annotations

from collections.abc import Iterator

from mesh.kinds.proxies.addresses import is_local
from mesh.proxies.host_addresses import ip_of
from mesh.proxies.self_registration import Rule, fields_of, outline
from mesh.records.record import HasRecords
from mesh.resource import Resource

_UNSPECIFIED = ("0.0.0.0", "::")


def local_addresses(reader: HasRecords, proxy: Resource) -> Iterator[tuple[str, str]]:
    """(field, address) of the local addresses at which others would connect to a proxy; host names by their record."""
    document = outline(proxy)
    # Otherwise clients are sent to the address at which it listens.
    is_advertised = proxy.kind == "ZoneIngress" or "advertisedAddress" in document.get("networking", ())
    for rule in (Rule.ADDRESS, Rule.LISTEN_ADDRESS):
        for path, parent, key in fields_of(document, rule):
            address = parent[key]
            if rule is Rule.LISTEN_ADDRESS and is_advertised and address in _UNSPECIFIED:
                continue
            if is_local(address) or is_local(ip_of(reader, address)):
                yield path, address
