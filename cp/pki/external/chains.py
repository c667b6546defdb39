"""Signing requests, and the verification of what an external CA returns. Pure; now_s: Unix seconds.

A new certificate replaces one that works. So it is only accepted if peers will accept it, as the proxy that it is for.
"""

from collections.abc import Sequence

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID

from cp.pki.certificates.x509 import Leaf, Pair, extension_of, is_issued_by
from cp.pki.external.interface import ExternalError
from raftstore.net.certificate_parts import PrivateKey, key_usage, private_pem

CHAIN_LENGTH_MAX = 10
# The CA's clock may be ahead by this much; the caller waits until the certificate is valid.
AHEAD_S_MAX = 5.0
_USAGES = {ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH}


def signing_request(key: PrivateKey, uris: Sequence[str], *, with_usage: bool = False) -> bytes:
    """PEM of a request that has these names, and no subject. Raises ValueError for an invalid name.

    Args:
        with_usage: Whether to also ask for the key usage of an X.509-SVID, for a CA that copies the extensions.
    """
    names = x509.SubjectAlternativeName(map(x509.UniformResourceIdentifier, uris))
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    builder = builder.add_extension(names, critical=True)
    if with_usage:
        builder = builder.add_extension(key_usage("digital_signature"), critical=True)
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)


def check_svid(leaf: Leaf) -> None:
    """Raise ExternalError if Envoy's SPIFFE validator, which the peers of a MeshIdentity use, would reject a leaf."""
    usage = extension_of(x509.load_pem_x509_certificate(leaf.pair.certificate), x509.KeyUsage)
    if usage is None or usage.key_cert_sign or usage.crl_sign:
        raise ExternalError(
            "the certificate must have the extension keyUsage, without keyCertSign and cRLSign"
        )


def roots_of(chain: bytes, now_s: float) -> bytes:
    """Return the roots (PEM) of a CA's chain, so that intermediates can be renewed freely. Raises ExternalError."""
    certificates = _parsed(chain, "the CA's chain")
    roots = [cert for cert in certificates if is_issued_by(cert, cert)] or certificates[-1:]
    usable = [root for root in roots if _may_sign(root, 0) and _is_valid(root, now_s)]
    if not usable:
        raise ExternalError("the CA's chain does not end with a valid CA certificate")
    return _pem(usable)


def verify_chain(response: bytes, key: PrivateKey, uris: Sequence[str], roots: bytes, now_s: float) -> Leaf:
    """Verify a certificate from an external CA, and return it with its intermediates and their common validity.

    Raises:
        ExternalError: It does not match the request, or peers would reject it. The message has the remedy.
    """
    leaf, *others = _parsed(response, "the response")
    if leaf.public_key() != key.public_key():
        raise ExternalError("the certificate's key does not match the request")
    names = extension_of(leaf, x509.SubjectAlternativeName)
    given = names.get_values_for_type(x509.UniformResourceIdentifier) if names else []
    if different := sorted(set(given) ^ set(uris)):
        raise ExternalError(f"the CA must copy the URIs of the request; these differ: {', '.join(different)}")
    constraints = extension_of(leaf, x509.BasicConstraints)
    if constraints is not None and constraints.ca:
        raise ExternalError("the certificate is a CA certificate; the CA must issue leaf certificates")
    usages, usage = extension_of(leaf, x509.ExtendedKeyUsage), extension_of(leaf, x509.KeyUsage)
    if (usages is not None and not set(usages) >= _USAGES) or (
        usage is not None and not usage.digital_signature
    ):
        raise ExternalError("the certificate must allow digitalSignature, serverAuth and clientAuth")
    if not _is_valid(leaf, now_s):
        period = f"{leaf.not_valid_before_utc} to {leaf.not_valid_after_utc}"
        raise ExternalError(f"the certificate is valid only from {period}; check the clocks")
    path = _path(leaf, others, _parsed(roots, "what the mesh trusts (conf.cert)"), now_s)
    return Leaf(
        Pair(_pem(path[:-1]), private_pem(key)),
        max(certificate.not_valid_before_utc for certificate in path).timestamp(),
        min(certificate.not_valid_after_utc for certificate in path).timestamp(),
        min((issuer.not_valid_after_utc.timestamp() for issuer in path[1:-1]), default=0.0),
    )


def _path(
    leaf: x509.Certificate, others: list[x509.Certificate], roots: list[x509.Certificate], now_s: float
) -> list[x509.Certificate]:
    """The certificates from the leaf to a root."""
    path = [leaf]
    while True:
        candidates = (cert for cert in (*roots, *others) if cert not in path and _is_valid(cert, now_s))
        issuers = (
            cert for cert in candidates if _may_sign(cert, len(path) - 1) and is_issued_by(path[-1], cert)
        )
        issuer = next(issuers, None)
        if issuer is None:
            raise ExternalError(
                "the certificate does not chain to a valid root that the mesh trusts; if the CA has a new root, "
                "switch to it with `raftmesh mesh rotate-ca`"
            )
        path.append(issuer)
        if issuer in roots:
            return path


def _parsed(pem: bytes, what: str) -> list[x509.Certificate]:
    try:
        certificates = x509.load_pem_x509_certificates(pem)
    except ValueError:
        raise ExternalError(f"{what} contains no PEM certificates") from None
    if len(certificates) > CHAIN_LENGTH_MAX:
        raise ExternalError(f"{what} contains more than {CHAIN_LENGTH_MAX} certificates")
    return certificates


def _may_sign(certificate: x509.Certificate, intermediates_below: int) -> bool:
    constraints = extension_of(certificate, x509.BasicConstraints)
    usage = extension_of(certificate, x509.KeyUsage)
    if constraints is None or not constraints.ca or (usage is not None and not usage.key_cert_sign):
        return False
    return constraints.path_length is None or constraints.path_length >= intermediates_below


def _is_valid(certificate: x509.Certificate, now_s: float) -> bool:
    begin, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    return begin.timestamp() - AHEAD_S_MAX <= now_s < end.timestamp()


def _pem(certificates: Sequence[x509.Certificate]) -> bytes:
    return b"".join(certificate.public_bytes(Encoding.PEM) for certificate in certificates)
