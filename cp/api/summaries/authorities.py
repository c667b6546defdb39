"""Authorities of meshes that end soon. The certificates of proxies do not tell: they are renewed to the last."""

from __future__ import annotations

from collections.abc import Iterator

from cryptography import x509

from cp.api.administration.checks import EXPIRES_SOON_DAYS
from cp.certificates.issuer import backend_of_issuer
from cp.certificates.x509 import NoAuthority
from mesh.health.troubles import Trouble, trouble
from mesh.reader import Reader


def ending_authorities(reader: Reader, now_s: float) -> Iterator[Trouble]:
    """The troubles of Meshes and MeshIdentities whose authority is in the log, not in a file. now_s: Unix seconds."""
    for owner in (*reader.list("Mesh"), *reader.list("MeshIdentity")):
        try:
            backend = backend_of_issuer(reader, f"{owner.mesh}/{owner.name}".lstrip("/"), _no_file)
            end = (
                x509.load_pem_x509_certificate(backend.pair.certificate).not_valid_after_utc
                if backend
                else None
            )
        except (NoAuthority, ValueError):
            continue
        if end is not None and end.timestamp() - now_s < EXPIRES_SOON_DAYS * 86_400:
            subject = owner.kind, owner.mesh or owner.name, owner.name, ""
            yield trouble(
                "authority-expiring", subject, f"has a CA that is valid only until {end:%Y-%m-%d %H:%M} UTC"
            )


def _no_file(path: str) -> bytes:
    raise NoAuthority("files are not read for a summary")
