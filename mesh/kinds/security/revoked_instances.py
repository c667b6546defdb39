"""The instance ID in each proxy certificate, and the list of revoked instances.

A revoked instance is an entry in the token revocation list of its mesh (cp/auth/revocations.py), so it reaches other
zones like a revoked token. Kuma treats it as an unknown token ID.

In a certificate with tags, the ID is one more `kuma://` URI, which external CAs already sign. Applications see it in
`x-forwarded-client-cert`.

An entry is `instance:ZONE:NAME:POD_UID:close`, or ends in `:keep` if open connections are kept. Its parts are
percent-encoded. `:owner` is appended if its author is not an administrator.
"""

import hashlib
import re
from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple
from urllib.parse import quote, unquote

from mesh.kinds.proxies.pods import KUBERNETES, POD_UID
from mesh.kinds.security.secrets import GLOBAL_SECRET, SECRET
from mesh.reader import Reader
from mesh.resource import ENV

INSTANCE_ID = re.compile(r"instance-[0-9a-f]{32}")
# The list is limited, because the configuration of every inbound in the mesh contains all of it.
REVOKED_INSTANCES_MAX = 100
# Mesh owners can fill only this many places, so that they cannot block an administrator.
OF_OWNERS_MAX = 50
_ENTRY = re.compile(r"instance:([^:,\s]*):([^:,\s]+):([^:,\s]*):(close|keep)(:owner)?")


class Instance(NamedTuple):
    """A machine or pod with a Dataplane.

    Attributes:
        name: The Dataplane's name in its own zone.
        pod_uid: Empty for a machine.
    """

    mesh: str
    zone: str
    name: str
    pod_uid: str = ""

    @property
    def id(self) -> str:
        """The instance ID, which all of its certificates contain, whichever replica and CA issued them."""
        # A pod that replaces another under the same name, as in a StatefulSet, is another instance.
        own = f"pod/{self.pod_uid}" if self.pod_uid else self.name
        return instance_id(self.mesh, self.zone, own)


def instance_id(*parts: str) -> str:
    """Return an ID that matches INSTANCE_ID, as a hash of some lines."""
    return f"instance-{hashlib.sha256('\n'.join(parts).encode()).hexdigest()[:32]}"


class RevokedInstance(NamedTuple):
    """An entry of the revocation list that revokes an instance.

    Attributes:
        keeps_connections: Whether its open connections are kept. Servers then only refuse its new connections and
            requests.
        is_by_owner: Whether its author is not an administrator, so that the mesh owner may remove it.
        spared_mark: If set, its certificates with this mark stay valid (revoked_certificates.py).
    """

    instance: Instance
    keeps_connections: bool = False
    is_by_owner: bool = False
    spared_mark: str = ""

    def encode(self) -> str:
        """Return the entry as it is written in the revocation list."""
        parts = (self.instance.zone, self.instance.name, self.instance.pod_uid)
        quoted = ":".join(quote(part, safe="") for part in parts)
        connections = "keep" if self.keeps_connections else "close"
        author = ":owner" if self.is_by_owner else ""
        return f"instance:{quoted}:{connections}{author}"


def instance_of(mesh: str, zone: str, name: str, labels: Mapping[str, str]) -> Instance:
    """Return the identity by which a Dataplane can be revoked: its mesh, zone, name and, on Kubernetes, pod UID."""
    # Outside Kubernetes, a proxy with an unbound token could change its ID by claiming a UID.
    is_on_kubernetes = labels.get(ENV) == KUBERNETES
    return Instance(mesh, zone, name, labels.get(POD_UID, "") if is_on_kubernetes else "")


def revocation_list_name(mesh: str) -> str:
    """Return the name of the Secret that lists a mesh's revoked tokens and instances."""
    return f"dataplane-token-revocations-{mesh}"


def zone_list_name(mesh: str) -> str:
    """Return the name of the GlobalSecret with the instances that a zone has revoked itself. KDS ignores its prefix."""
    return f"user-token-revocations-instances-{mesh}"


def revoked_instances(reader: Reader, mesh: str) -> Mapping[str, RevokedInstance]:
    """Return the revoked instances of a mesh by their IDs."""
    lists = (
        SECRET.get(reader, mesh, revocation_list_name(mesh)),
        GLOBAL_SECRET.get(reader, "", zone_list_name(mesh)),
    )
    return parse_instances(mesh, b",".join(secret.spec.value() for secret in lists if secret is not None))


@lru_cache(maxsize=32)
def parse_instances(mesh: str, value: bytes) -> Mapping[str, RevokedInstance]:
    """Parse the contents of a revocation list, and return its revoked instances by their IDs."""
    revoked: dict[str, RevokedInstance] = {}
    for *parts, connections, author in sorted(_ENTRY.findall(value.decode(errors="replace"))):
        instance = Instance(mesh, *map(unquote, parts))
        entry = RevokedInstance(instance, connections == "keep", is_by_owner=bool(author))
        # Lists that were merged after a restore may have several forms of an entry. An administrator's wins, and
        # then "close", which sorts first.
        earlier = revoked.get(instance.id)
        if earlier is None or (earlier.is_by_owner and not entry.is_by_owner):
            revoked[instance.id] = entry
    return revoked
