"""The certificates that instances obtained with tokens that have been revoked since.

Servers refuse them by their instance ID, as those of a revoked instance. But the host may return with another token,
and that must not revive a stolen certificate. So each entry has a *mark*, which is added to all certificates that the
instance gets from then on, and servers refuse only those without it.

A list is a secret with entries `ZONE:NAME:MARK:UNTIL`, separated by commas. Zone and name are percent-encoded.
"""

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import NamedTuple
from urllib.parse import quote, unquote

from mesh.kinds.security.revoked_instances import INSTANCE_ID, Instance
from mesh.reader import Reader
from mesh.resource import ResourceKey

_ENTRY = re.compile(rf"([^:,\s]*):([^:,\s]+):({INSTANCE_ID.pattern}):([0-9]{{1,12}})")
# The instance ID and its marks must fit into one DNS name.
_MARKS_MAX = 4


class RevokedCertificates(NamedTuple):
    """An entry that revokes the certificates which an instance has obtained so far.

    Attributes:
        mark: What its later certificates contain. It has the form of an instance ID.
        until_s: When the last of them has expired, in Unix seconds. It is then set to 0, and only the mark remains:
            a server that learns of this later must still accept the instance.
    """

    instance: Instance
    mark: str
    until_s: int


def egress_instance(mesh: str, zone: str, name: str) -> Instance:
    """Return a ZoneEgress as an instance of a mesh whose certificate it has. No Dataplane has such a name."""
    return Instance(mesh, zone, f"zone-egress/{name}")


def list_of_global(mesh: str) -> ResourceKey:
    """Return the key of the list that Global writes for the instances of all zones."""
    return ResourceKey("Secret", mesh, f"certificate-token-revocations-{mesh}")


def list_of_zone(mesh: str) -> ResourceKey:
    """Return the key of the list that a zone writes for its own instances. KDS ignores its prefix."""
    return ResourceKey("GlobalSecret", "", f"user-token-revocations-certificates-{mesh}")


def revoked_certificates(reader: Reader, mesh: str) -> list[RevokedCertificates]:
    """Return the entries of both lists of a mesh."""
    return [entry for key in (list_of_zone(mesh), list_of_global(mesh)) for entry in read(reader, mesh, key)]


def marks_of(entries: Iterable[RevokedCertificates], instance: Instance) -> tuple[str, ...]:
    """Return the marks that a new certificate of an instance must have."""
    return tuple(sorted({entry.mark for entry in entries if entry.instance == instance}))[:_MARKS_MAX]


def read(reader: Reader, mesh: str, key: ResourceKey) -> tuple[RevokedCertificates, ...]:
    """Return the entries of one list."""
    secret = reader.get(*key)
    return _parse(mesh, secret.spec.value()) if secret is not None else ()


def encode(entries: Iterable[RevokedCertificates]) -> bytes:
    """Return the contents of a list."""
    return ",".join(
        f"{quote(instance.zone, safe='')}:{quote(instance.name, safe='')}:{mark}:{until_s}"
        for instance, mark, until_s in sorted(entries)
    ).encode()


@lru_cache(maxsize=32)
def _parse(mesh: str, value: bytes) -> tuple[RevokedCertificates, ...]:
    return tuple(
        RevokedCertificates(Instance(mesh, unquote(zone), unquote(name)), mark, int(until_s))
        for zone, name, mark, until_s in _ENTRY.findall(value.decode(errors="replace"))
    )
