"""The certificates of gateways, which users store as Secrets of a mesh, or in the MeshGateway itself."""

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from xds.engine import Context, derivation
from xds.envoy.messages.secrets import certificate_secret
from xds.envoy.resources.backends import Item
from xds.model.inputs.secret_material import from_base64, secret_value, split_pem
from xds.types import SECRET, Encoded

_EC_PUBLIC_KEY = bytes.fromhex("2a8648ce3d0201")  # the object identifier in a key of this type
_DIGITS = 16


class Certificate(NamedTuple):
    """A gateway certificate with its private key, given as a Secret's name or as inline PEM."""

    secret: str = ""
    pem: bytes = b""


def certificates_of(sources: Iterable[Mapping[str, Any]]) -> Iterator[Certificate]:
    """Yield the certificates in data sources. Files on the control plane are not read."""
    for source in sources:
        if name := source.get("secret"):
            yield Certificate(secret=str(name))
        elif text := source.get("inlineString"):
            yield Certificate(pem=str(text).encode())
        elif encoded := source.get("inline"):
            yield Certificate(pem=from_base64(str(encoded)))


@derivation
def certificate_pem(ctx: Context, mesh: str, certificate: Certificate) -> bytes:
    """Return a gateway certificate's chain and key in PEM, from its Secret or inline data; b"" if it is missing."""
    return secret_value(ctx, mesh, certificate.secret) if certificate.secret else certificate.pem


@derivation
def certificate_name(ctx: Context, mesh: str, certificate: Certificate) -> str:
    """Return a gateway certificate's SDS name, built from its key type and its Secret's name or content hash."""
    _, keys = split_pem(certificate_pem(ctx, mesh, certificate))
    kind = "ecdsa" if keys and _is_elliptic(keys[0]) else "rsa"
    if certificate.secret:
        return f"cert.{kind}:secret:{certificate.secret}"
    return f"cert.{kind}:inline:{hashlib.sha256(certificate.pem).hexdigest()[:_DIGITS]}"


def _is_elliptic(key: bytes) -> bool:
    if b"BEGIN EC " in key:
        return True
    lines = [line.strip() for line in key.splitlines() if b"-----" not in line]
    return _EC_PUBLIC_KEY in from_base64(b"".join(lines).decode(errors="replace"))


def secret_items(ctx: Context, mesh: str, certificates: Iterable[Certificate]) -> Iterator[Item]:
    """Yield the plan items for the SDS secrets with a gateway's certificates."""
    for certificate in certificates:
        yield Item(
            SECRET, certificate_name(ctx, mesh, certificate), user_certificate.query(mesh, certificate)
        )


@derivation
def user_certificate(ctx: Context, mesh: str, certificate: Certificate) -> Encoded | None:
    """Return the SDS secret with a user-provided gateway certificate and its key; None if it is missing."""
    pem = certificate_pem(ctx, mesh, certificate)
    if not pem:
        return None
    certificates, keys = split_pem(pem)
    return certificate_secret(
        certificate_name(ctx, mesh, certificate), b"".join(certificates), b"".join(keys)
    )
