"""What the insight of a proxy records about its token, so that every replica knows it. Never the token itself."""

from __future__ import annotations

from typing import Literal

import msgspec

from mesh.resource import CREDENTIAL, Resource

Binding = Literal["dataplane", "claims", "none"]
IGNORED_MAX = 10


class Credential(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """The entry `credential` of an insight's metadata.

    id: the token's claim `jti`. expires: Unix seconds. binding: as it applies here; None for the token of a zone.
    name, issued: the Dataplane or zone that it was issued for, and when, by which it can be revoked too.
    registered_bytes: the size of the resource that the proxy registered, if the token has no name.
    ignored: labels and tags that were left out of it, as `name=value`; at most IGNORED_MAX.
    overruled: the proxy sent another resource than the one that an operator wrote.
    renewed_for: the lifetime in seconds of a token that the runner renews, otherwise 0. Each renewal moves `expires`.
    admits_zone: the token of a zone proxy also has the scope `cp`.
    used_by: the name of the proxy, if the token has none. Global has no other source for it.
    key_id: of the key that signed it. cas: the fingerprints of the CAs by which the runner verifies the control plane;
    they are only recorded while keys are being replaced.
    """

    id: str = ""
    expires: float | None = None
    binding: Binding | None = None
    registered_bytes: int = 0
    ignored: tuple[str, ...] = ()
    overruled: bool = False
    renewed_for: int = 0
    admits_zone: bool = False
    name: str = ""
    issued: float | None = None
    used_by: str = ""
    key_id: str = ""
    cas: tuple[str, ...] = ()

    @property
    def claims(self) -> dict[str, object]:
        """The claims by which the token can be revoked."""
        return {"jti": self.id, "iat": self.issued, "Name": self.name}


def credential_in(insight: Resource | None) -> Credential:
    """Return the record in an insight; an empty one if there is none, or an invalid one from another zone."""
    metadata = (insight.spec.metadata if insight is not None else None) or {}
    try:
        return msgspec.convert(metadata.get(CREDENTIAL, {}), Credential, strict=False)
    except msgspec.ValidationError:
        return Credential()
