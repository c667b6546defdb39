"""Certificates in PEM texts that users wrote."""

from __future__ import annotations

import re

_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]*-----END CERTIFICATE-----")


def certificates_in(*texts: bytes) -> list[bytes]:
    """The readable certificates, each once and in canonical PEM, so that they can be compared and concatenated."""
    from cryptography import x509  # most commands never need it
    from cryptography.hazmat.primitives.serialization import Encoding

    certificates: dict[bytes, None] = {}
    for block in _CERTIFICATE.findall(b"\n".join(texts)):
        try:
            certificates[x509.load_pem_x509_certificate(block).public_bytes(Encoding.PEM)] = None
        except (ValueError, x509.InvalidVersion):
            continue
    return list(certificates)
