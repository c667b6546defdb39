"""Find the certificates that resources contain, or refer to in Secrets. Pure.

They are recognized by their contents, so a new kind or field needs no declaration.

A marker on each field could be forgotten. An expired certificate is not refused, because that would block a restore.

The intermediates of an external CA are known only from the insights of the proxies for which they have signed. Asking
the CA would not do: Vault returns the chain of its default issuer, which a role need not use.
"""

import base64
import contextlib
import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec

from mesh.documents.json_form import plain, texts_in
from mesh.formats.pem import Chain, chains_in
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.reader import Reader
from mesh.redaction import secret_references
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey

SECRET_KINDS = ("Secret", "GlobalSecret")
# These change with every deployment. A test checks that they have no field for a certificate.
_OF_WORKLOADS = (*INSIGHT_OF_KIND, "MeshService", "Workload")
WATCHED_KINDS = tuple(
    name for name, kind in KINDS.items() if kind.example and name not in (*SECRET_KINDS, *_OF_WORKLOADS)
)
"""The kinds that users write. A Secret is watched through the resources that use it."""

# The word CERTIFICATE, and its three forms in base64.
_SIGN = re.compile("CERTIFICATE|Q0VSVElGSUNB|RVJUSUZJQ0FU|UlRJRklDQVRF")
_LAST_INDEX = re.compile(r"\[\d+\](?=[^\[]*$)")


class Found(NamedTuple):
    """The certificates in one field.

    Attributes:
        path: The field, such as "conf.listeners[0].tls.certificates[0].secret".
        secret: The name of the Secret that has them, or "" if they are in the field itself.
    """

    path: str
    secret: str = ""
    chains: tuple[Chain, ...] = ()

    @property
    def source(self) -> str:
        """The certificates' location, for messages. It reveals nothing that a reader of the resource cannot see."""
        return f"Secret {self.secret} in {self.path}" if self.secret else self.path

    @property
    def bundle(self) -> str:
        """A key that is equal for the entries of one list, such as the CA bundles of a MeshTrust."""
        return _LAST_INDEX.sub("", self.path)


def certificates_of(resource: Resource, reader: Reader) -> list[Found]:
    """Return the fields of a resource that have certificates."""
    return CertificateIndex().resolve(reader, resource.mesh or resource.name, _fields_of(resource))


class CertificateIndex:
    """The certificates of all resources. It only reads the resources and Secrets that have changed."""

    def __init__(self) -> None:
        self._lists: dict[str, Sequence[Resource]] = {}
        self._fields: dict[str, dict[ResourceKey, tuple[Resource, list[Found]]]] = {}
        self._holders: dict[str, list[tuple[Resource, list[Found]]]] = {}
        self._secrets: dict[ResourceKey, tuple[Resource, tuple[Chain, ...]]] = {}

    def find(self, reader: Reader) -> Iterator[tuple[Resource, list[Found]]]:
        """Yield each resource that has certificates, with its fields that have them."""
        self._secrets = {key: known for key, known in self._secrets.items() if reader.get(*key) is known[0]}
        for kind in WATCHED_KINDS:
            self._update(kind, reader.list(kind))
            for resource, fields in self._holders[kind]:
                if found := self.resolve(reader, resource.mesh or resource.name, fields):
                    yield resource, found

    def resolve(self, reader: Reader, mesh: str, fields: Sequence[Found]) -> list[Found]:
        """Read the Secrets that some fields name, and return the fields that have certificates."""
        resolved = []
        for field in fields:
            chains = field.chains
            if field.secret and (secret := reader.get("Secret", mesh, field.secret)):
                if secret.key not in self._secrets:
                    self._secrets[secret.key] = secret, chains_in(secret.spec.value())
                _, chains = self._secrets[secret.key]
            if chains:
                resolved.append(field._replace(chains=chains))
        return resolved

    def _update(self, kind: str, resources: Sequence[Resource]) -> None:
        if resources == self._lists.get(kind):
            return
        former = self._fields.get(kind, {})
        present = {}
        for resource in resources:
            known = former.get(resource.key)
            present[resource.key] = (
                known if known and known[0] is resource else (resource, _fields_of(resource))
            )
        self._fields[kind] = present
        self._holders[kind] = [(resource, fields) for resource, fields in present.values() if fields]
        self._lists[kind] = resources


def _fields_of(resource: Resource) -> list[Found]:
    """Return the fields that contain certificates, and those that name a Secret."""
    fields = [Found(path, name) for path, name in secret_references(resource)]
    # Most policies are ruled out without a walk.
    if _SIGN.search(msgspec.json.encode(resource.spec).decode()):
        fields += _inline(resource)
    return fields


def _inline(resource: Resource) -> Iterator[Found]:
    for path, text in texts_in(plain(resource.spec), "spec" if KINDS[resource.kind].wrapped else ""):
        if not _SIGN.search(text):
            continue
        # In embedded JSON, line breaks are escaped.
        chains = chains_in(text.replace("\\n", "\n").encode())
        with contextlib.suppress(ValueError):
            chains = chains or chains_in(base64.b64decode(text))
        if chains:
            yield Found(path, chains=chains)
