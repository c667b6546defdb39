"""Zones that have a MeshIdentity each, and refuse each other's certificates (docs/identity.md, "Zones")."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from mesh.formats.pem import certificates_in
from mesh.kinds.security.meshidentity import MeshTrust
from mesh.kinds.security.transition import transition_of
from mesh.kinds.services.meshservice import MESH_SERVICE
from mesh.reader import Reader
from mesh.resource import Resource


def untrusted_domains(reader: Reader, mesh: str, own_zone: str) -> Iterator[tuple[str, str]]:
    """(zone, trust domain) of the proxies whose certificates another zone refuses. own_zone: "" on Global.

    None during a transition, which writes the MeshTrusts itself.
    """
    trusts = reader.list("MeshTrust", mesh)
    if trusts and transition_of(reader, mesh) is None:
        found = _in_zone(reader, mesh, own_zone, trusts) if own_zone else _on_global(reader, mesh, trusts)
        yield from sorted(set(found))


def _on_global(reader: Reader, mesh: str, trusts: Sequence[Resource[MeshTrust]]) -> Iterator[tuple[str, str]]:
    """A zone trusts the CAs of its own MeshTrusts, and those of Global's. It has a CA also without any proxy."""
    trusted: dict[str, set[tuple[str, bytes]]] = {}
    for trust in trusts:
        pems = (bundle.pem.value.encode() for bundle in trust.spec.ca_bundles if bundle.pem is not None)
        cas = {(trust.spec.trust_domain, each) for each in certificates_in(*pems)}
        trusted.setdefault(trust.zone if trust.origin == "zone" else "", set()).update(cas)
    shared = trusted.pop("", set())
    by_all = shared | set.intersection(*trusted.values()) if trusted else shared
    for zone, own in trusted.items():
        if own - by_all and any(each.zone == zone for each in reader.list("Dataplane", mesh)):
            yield from ((zone, domain) for domain, _ in own - by_all)


def _in_zone(
    reader: Reader, mesh: str, zone: str, trusts: Sequence[Resource[MeshTrust]]
) -> Iterator[tuple[str, str]]:
    """A zone knows the other zones' trust domains from their services, but not their CAs."""
    known = {trust.spec.trust_domain for trust in trusts}
    for service in MESH_SERVICE.list(reader, mesh):
        ids = (each.value for each in service.spec.identities or () if each.type == "SpiffeID")
        domains = {each.removeprefix("spiffe://").partition("/")[0] for each in ids}
        if service.zone not in ("", zone) and known.isdisjoint(domains):
            yield from ((service.zone, domain) for domain in domains)
