"""Creates certificates: CAs of a mesh, and leaf certificates that name the services of a proxy.

A proxy's certificate names it by URIs, as SPIFFE X.509-SVIDs do (https://github.com/spiffe/spiffe,
standards/X509-SVID.md): exactly what the peer's Envoy matches. Times are Unix seconds, passed by the
caller; everything is PEM.
"""

import warnings
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from cp.auth.private_keys import RSA_BITS_FAST_MAX, load_private_key
from mesh.limits import CERTIFICATES_BYTES_MAX
from raftstore.net.certificate_parts import (
    PrivateKey,
    backdated,
    certificate_builder,
    common_name,
    host_name,
    key_usage,
    new_ec_key,
    private_pem,
)

type KeyType = Literal["ecdsa", "rsa"]

RSA_BITS = 2048
# Clocks differ: certificates are valid from slightly before their creation.
SKEW_S = 10
# Self-signed certificates are not renewed.
SELF_SIGNED_S = 3650 * 86_400

# The builtin CAs of Kuma have the serial number 0, and Envoy accepts them (docs/development/dependencies.md).
warnings.filterwarnings("ignore", message="Parsed a (negative )?serial number")

_PEM = serialization.Encoding.PEM
# RFC 8813 forbids keyEncipherment for elliptic-curve keys.
_TLS_KEY_USAGES = {"ecdsa": ("digital_signature",), "rsa": ("digital_signature", "key_encipherment")}


class InvalidCa(Exception):
    """A certificate and key cannot be used as a CA; the message gives the reason."""


@dataclass(frozen=True, slots=True)
class Pair:
    """A certificate (possibly a chain) and its private key, PEM. The repr does not contain the key."""

    certificate: bytes
    key: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class Leaf:
    """An issued certificate with its key and validity period, in Unix seconds.

    Attributes:
        intermediates_end_s: The earliest expiry of an external CA's intermediates, or 0.
    """

    pair: Pair
    not_before_s: float
    not_after_s: float
    intermediates_end_s: float = 0.0


class Ca:
    """A CA certificate with its private key. The constructor raises InvalidCa if they cannot sign."""

    def __init__(self, pair: Pair) -> None:
        if len(pair.certificate) > CERTIFICATES_BYTES_MAX:
            raise InvalidCa(f"the certificate chain is longer than {CERTIFICATES_BYTES_MAX} bytes of PEM")
        try:
            chain = x509.load_pem_x509_certificates(pair.certificate)
            self.certificate = chain[0]
            certified = self.certificate.public_key()
            key = load_private_key(pair.key)
        except (ValueError, UnsupportedAlgorithm) as error:
            raise InvalidCa(f"a certificate and its private key are required, both PEM: {error}") from None
        if key.public_key() != certified:
            raise InvalidCa("the private key does not match the certificate")
        if not is_ca(self.certificate):
            raise InvalidCa("the certificate is not a CA certificate (basic constraints)")
        self._key = key
        # Whether signing is so slow that it must not delay others.
        self.slow = isinstance(key, rsa.RSAPrivateKey) and key.key_size > RSA_BITS_FAST_MAX
        # What peers trust: the whole given chain. One file may have both it and the key, which they must not get.
        has_key = b"PRIVATE KEY" in pair.certificate
        self.roots = b"".join(link.public_bytes(_PEM) for link in chain) if has_key else pair.certificate
        self.is_self_signed = self.certificate.subject == self.certificate.issuer
        # Sent with each leaf, for peers that only know the root.
        self._intermediates = b"".join(
            certificate.public_bytes(_PEM)
            for certificate in chain
            if certificate.subject != certificate.issuer
        )
        self._key_id = key_id(self.certificate)

    @property
    def not_after_s(self) -> float:
        return self.certificate.not_valid_after_utc.timestamp()

    def issue(
        self,
        now_s: float,
        lifetime_s: float,
        *,
        begin_s: float | None = None,
        uris: Sequence[str] = (),
        dns: str = "",
        key: KeyType = "ecdsa",
    ) -> Leaf:
        """Issue a client and server certificate for these names. It expires with its CA at the latest.

        Args:
            begin_s: The start of its validity, if that is before `now_s`.
        """
        private = new_key(key)
        names: list[x509.GeneralName] = [x509.UniformResourceIdentifier(uri) for uri in uris]
        if dns:
            names.append(x509.DNSName(dns))
        begin, end = (begin_s or now_s) - SKEW_S, min(now_s + lifetime_s, self.not_after_s)
        usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        builder = (
            certificate_builder(x509.Name([]), self.certificate.subject, private.public_key(), begin, end)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(key_usage(*_TLS_KEY_USAGES[key]), critical=True)
            .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
            # Critical, as there is no subject (RFC 5280, 4.2.1.6).
            .add_extension(x509.SubjectAlternativeName(names), critical=True)
        )
        if self._key_id:  # while two CAs of one name are trusted, peers find the issuer by this
            builder = builder.add_extension(
                x509.AuthorityKeyIdentifier(self._key_id, None, None), critical=False
            )
        chain = builder.sign(self._key, hashes.SHA256()).public_bytes(_PEM) + self._intermediates
        return Leaf(Pair(chain, private_pem(private)), begin, end)


def new_ca(
    name: str,
    now_s: float,
    lifetime_s: float,
    *,
    uri: str = "",
    key_type: KeyType = "rsa",
    bits: int = RSA_BITS,
) -> Pair:
    """Return a self-signed CA."""
    key = new_key(key_type, bits)
    subject = x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, "Kuma"),
            x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, "Mesh"),
            x509.NameAttribute(NameOID.COMMON_NAME, name[:64]),
        ]
    )
    builder = (
        certificate_builder(
            subject, subject, key.public_key(), backdated(now_s, lifetime_s, SKEW_S), now_s + lifetime_s
        )
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(key_usage("key_cert_sign", "crl_sign"), critical=True)
    )
    if uri:
        names = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri)])
        builder = builder.add_extension(names, critical=False)
    certificate = builder.sign(key, hashes.SHA256())
    return Pair(certificate.public_bytes(_PEM), private_pem(key, is_traditional=True))


def self_signed(
    name: str,
    names: Sequence[str],
    now_s: float,
    *,
    key_type: KeyType = "ecdsa",
    is_client: bool = False,
) -> Pair:
    """A self-signed certificate of a server or client for these host names and addresses, valid for ten years."""
    key = new_key(key_type)
    subject = common_name(name)
    usage = ExtendedKeyUsageOID.CLIENT_AUTH if is_client else ExtendedKeyUsageOID.SERVER_AUTH
    builder = (
        certificate_builder(
            subject, subject, key.public_key(), backdated(now_s, SELF_SIGNED_S, SKEW_S), now_s + SELF_SIGNED_S
        )
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(key_usage("key_cert_sign", *_TLS_KEY_USAGES[key_type]), critical=True)
        .add_extension(x509.ExtendedKeyUsage([usage]), critical=False)
    )
    if names:
        hosts = x509.SubjectAlternativeName(map(host_name, names))
        builder = builder.add_extension(hosts, critical=False)
    certificate = builder.sign(key, hashes.SHA256())
    return Pair(certificate.public_bytes(_PEM), private_pem(key))


def extension_of[T: x509.ExtensionType](certificate: x509.Certificate, kind: type[T]) -> T | None:
    """Return an extension of a certificate; None if it is absent. Raises ValueError if any is malformed."""
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound:
        return None


def is_ca(certificate: x509.Certificate) -> bool:
    """Return whether its basic constraints allow it to sign certificates."""
    try:
        return certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound, ValueError:
        return False


def host_names(certificate: x509.Certificate) -> list[str]:
    """Return the DNS names and IP addresses for which a certificate is valid."""
    names = extension_of(certificate, x509.SubjectAlternativeName)
    if names is None:
        return []
    addresses = names.get_values_for_type(x509.IPAddress)
    return [*names.get_values_for_type(x509.DNSName), *map(str, addresses)]


def is_issued_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    """Return whether the CA signed the certificate."""
    try:
        certificate.verify_directly_issued_by(authority)
    except ValueError, TypeError, InvalidSignature:
        return False
    return True


def has_root(chain: bytes) -> bool:
    """Return whether a chain (PEM) has a self-signed certificate. Raises ValueError if it has none at all."""
    return any(
        certificate.subject == certificate.issuer for certificate in x509.load_pem_x509_certificates(chain)
    )


def key_id(certificate: x509.Certificate) -> bytes:
    """Return the subject key identifier; b"" without one."""
    try:
        return certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest
    except x509.ExtensionNotFound, ValueError:
        return b""


def new_key(key: KeyType, bits: int = RSA_BITS) -> PrivateKey:
    """Generate a key: P-256 for ECDSA, in a fraction of a millisecond; RSA of `bits` takes a thousand times as long."""
    if key == "ecdsa":
        return new_ec_key()
    return rsa.generate_private_key(public_exponent=65537, key_size=bits)
