"""Reads the content of a mesh's Secrets for proxies."""

import base64
import binascii
from typing import NamedTuple

from mesh.kinds.security.secrets import SECRET
from mesh.signing_secrets import signs
from raftmesh_api.transport.user_files import pem_as_ascii
from xds.engine import Context, derivation

_BEGIN, _END, _KEY = b"-----BEGIN", b"-----END", b"PRIVATE KEY-----"


class PemBlocks(NamedTuple):
    """The blocks of a PEM bundle, in their order."""

    certificates: tuple[bytes, ...]
    keys: tuple[bytes, ...]


def split_pem(pem: bytes) -> PemBlocks:
    """Separates the private keys of a bundle from its certificates."""
    keys: list[bytes] = []
    others: list[bytes] = []
    block: list[bytes] = []
    for line in pem_as_ascii(pem).splitlines(keepends=True):
        block.append(line)
        if line.startswith(_END):
            is_key = any(part.startswith(_BEGIN) and _KEY in part for part in block)
            (keys if is_key else others).append(b"".join(block))
            block = []
    return PemBlocks(tuple(others), tuple(keys))


@derivation
def secret_value(ctx: Context, mesh: str, name: str) -> bytes:
    """The PEM in a Secret for a proxy; b"" if it does not exist, or contains a key that only the control plane
    may use."""
    resource = SECRET.get(ctx, mesh, name)
    return b"" if resource is None or signs(ctx, mesh, name) else pem_as_ascii(resource.spec.value())


def without_private_keys(pem: bytes) -> bytes:
    """Return the public part of a bundle, for resources that all users may read."""
    text = pem_as_ascii(pem)
    return b"".join(split_pem(text).certificates) if b"PRIVATE KEY" in text else text


def from_base64(text: str) -> bytes:
    """Decode a key or certificate that a user wrote; b"" if it is not base64."""
    try:
        return base64.b64decode(text)
    except binascii.Error:
        return b""
