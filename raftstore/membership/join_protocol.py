"""The protocol by which a new replica gets its certificate: a join token, one request, one response.

    rmj1.<id>.<secret>.<cluster id>

The log contains the token's id, a hash of its secret, its expiry and what it permits.
The hash is also the key with which both sides authenticate their messages (HMAC-SHA256). So the secret itself is never
sent, and an attacker on the network can neither change a request nor impersonate the cluster.
The new replica sends a certificate request, so its private key is not sent either. It
accepts a response only if its MAC is valid, the hash of its CA is the cluster id in the
token, and the certificate is signed by that CA for its own key (as with kubeadm's discovery
tokens). So plain HTTP is sufficient.

A token admits one replica. It is marked as used in the transaction that registers the replica. If the
response is lost, the same request gets its certificate again.
"""

from __future__ import annotations

import hashlib
import hmac
import json
import re
import secrets
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from raftstore import build
from raftstore.errors import StoreError, Unavailable
from raftstore.net.certificate_parts import common_name
from raftstore.net.certificates import CA_CERT, CA_KEY, BadCertificate, check_node_id, sign_request
from raftstore.state.membership_record import OWN_KIND, Refused
from raftstore.types import Key

_TOKEN = re.compile(r"rmj1\.([0-9a-f]{16})\.([0-9a-f]{64})\.([0-9a-f]{32})")
VALID_S_MAX = 7 * 24 * 3600
# A certificate request, or a response with a few certificates, has about 2 KB.
MESSAGE_BYTES_MAX = 64 * 1024


class BadResponse(StoreError):
    """The response is not from the token's cluster."""


@dataclass(frozen=True, slots=True)
class Token:
    """What the operator copies from the cluster to the new replica."""

    id: str
    secret: str
    cluster_id: str

    def text(self) -> str:
        return f"rmj1.{self.id}.{self.secret}.{self.cluster_id}"

    @property
    def key(self) -> str:
        """The hash of the secret, as stored in the log."""
        return hashlib.sha256(self.secret.encode()).hexdigest()


@dataclass(frozen=True, slots=True)
class Grant:
    """A token as stored in the log. node_id: "" for any. used_by: hash of the request that used it, or "".

    replaces: the member that the new replica replaces as a voter, or "".
    """

    key: str
    expires_ms: int
    voter: bool
    node_id: str = ""
    used_by: str = ""
    replaces: str = ""

    def encode(self) -> bytes:
        return json.dumps(asdict(self), sort_keys=True).encode()

    @classmethod
    def decode(cls, value: bytes) -> Grant:
        return cls(**json.loads(value))


def new_token(cluster: str, secret: Callable[[int], bytes] = secrets.token_bytes) -> Token:
    """secret(n): returns n unpredictable bytes."""
    return Token(secret(8).hex(), secret(32).hex(), cluster)


def parse_token(text: str) -> Token:
    """Raises Refused."""
    match = _TOKEN.fullmatch(text.strip())
    if match is None:
        raise Refused("join token: invalid format; create one with `raftmesh cluster token`")
    return Token(*match.groups())


def grant_key(token_id: str) -> Key:
    return Key(OWN_KIND, "", f"join-token-{token_id}")


# --- the new replica -----------------------------------------------------------------------------


def make_request(token: Token, node_id: str, address: str, key: ec.EllipticCurvePrivateKey) -> dict[str, Any]:
    """Return the request to send. address: "host:port" at which the other replicas reach the new one."""
    check_node_id(node_id)
    csr = (
        x509.CertificateSigningRequestBuilder().subject_name(common_name(node_id)).sign(key, hashes.SHA256())
    )
    return sealed_request(token, node_id, address, csr.public_bytes(serialization.Encoding.PEM).decode())


def sealed_request(token: Token, node_id: str, address: str, csr: str) -> dict[str, Any]:
    """Like make_request, for a certificate request in PEM."""
    request = {"token": token.id, "node": node_id, "address": address, "csr": csr, "version": build.VERSION}
    return _sealed(token.key, request)


def check_response(
    token: Token, node_id: str, key: ec.EllipticCurvePrivateKey, response: Mapping[str, Any]
) -> tuple[bytes, bytes, dict[str, str]]:
    """(ca.pem, certificate, voters: id -> address) of a valid response. Raises BadResponse."""
    if not _is_sealed(token.key, response):
        raise BadResponse("the response is not from the join token's cluster: do not trust that address")
    try:
        ca, certificate = str(response["ca"]).encode(), str(response["certificate"]).encode()
        voters = {str(k): str(v) for k, v in dict(response["voters"]).items()}
        cas = x509.load_pem_x509_certificates(ca)
        leaf = x509.load_pem_x509_certificate(certificate)
    except (KeyError, ValueError, TypeError) as error:
        raise BadResponse(f"the response cannot be read ({error!r})") from error
    if _fingerprint(cas[0]) != token.cluster_id:
        raise BadResponse("the CA in the response is not the join token's: do not trust that address")
    if leaf.public_key() != key.public_key() or not any(_signed_by(leaf, one) for one in cas):
        raise BadResponse(f"the certificate in the response is not issued by that CA for {node_id}")
    return ca, certificate, voters


# --- the cluster ----------------------------------------------------------------------------------


def check_request(request: Mapping[str, Any], grant: Grant | None, now_ms: int) -> tuple[str, str, str]:
    """(node id, address, hash of the request) of a request that the token permits. Raises Refused."""
    if grant is None or not _is_sealed(grant.key, request):
        raise Refused("join token: unknown, or the request was not authenticated with it; create another one")
    node_id, address = str(request.get("node", "")), str(request.get("address", ""))
    try:
        check_node_id(node_id)
    except BadCertificate as error:
        raise Refused(str(error)) from error
    mark = hashlib.sha256(str(request["mac"]).encode()).hexdigest()
    if grant.used_by and grant.used_by != mark:
        raise Refused("join token: already used; create one for each replica")
    if not grant.used_by and now_ms > grant.expires_ms:
        raise Refused("join token: expired; create another one with `raftmesh cluster token`")
    if grant.node_id not in ("", node_id):
        raise Refused(f"join token: valid for {grant.node_id}, not for {node_id}")
    return node_id, address, mark


def check_version(request: Mapping[str, Any], cluster_version: int) -> None:
    """Raise Refused unless the build that sent a request supports the cluster version."""
    newest = request.get("version")
    if type(newest) is not int or newest < cluster_version:
        raise Refused(
            f"the new replica supports cluster versions up to {newest!r:.20}, and the cluster is at version "
            f"{cluster_version}: install raftmesh {build.RELEASE} on it; the join token remains valid"
        )


def sign(tls_dir: str, request: Mapping[str, Any], node_id: str) -> tuple[str, str]:
    """(ca.pem, certificate) for the request, signed by this replica's CA key. Blocks. Raises Refused, Unavailable."""
    directory = Path(tls_dir)
    if not tls_dir or not (directory / CA_KEY).exists():
        raise Unavailable(
            f"this replica has no {CA_KEY} in its raft.tlsDir, so it cannot issue certificates: ask a replica that "
            "has one, or create the certificate with `raftmesh cert node` where the key is"
        )
    try:
        csr = str(request.get("csr", "")).encode(errors="replace")
        host = str(request.get("address", "")).rpartition(":")[0].strip("[]")
        certificate = sign_request(directory, node_id, csr, [host] if host else [])
    except BadCertificate as error:
        raise Refused(str(error)) from error
    except ValueError as error:  # a host name that is not in ASCII
        raise Refused(f"address: no certificate can have the host {host[:60]!a}: {error}") from error
    return (directory / CA_CERT).read_text(), certificate.decode()


def make_response(
    grant: Grant, ca: str, certificate: str, voters: Mapping[str, str], settings: str = ""
) -> dict[str, Any]:
    """settings: text that the new replica gets, authenticated like the rest, but not encrypted."""
    response = {"ca": ca, "certificate": certificate, "voters": dict(voters)}
    return _sealed(grant.key, response | ({"settings": settings} if settings else {}))


def used(grant: Grant, mark: str) -> Grant:
    return replace(grant, used_by=mark)


# --- both -------------------------------------------------------------------------------------------


def _mac(key: str, message: Mapping[str, Any]) -> str:
    said = json.dumps({k: v for k, v in message.items() if k != "mac"}, sort_keys=True, separators=(",", ":"))
    return hmac.new(bytes.fromhex(key), said.encode(), hashlib.sha256).hexdigest()


def _sealed(key: str, message: dict[str, Any]) -> dict[str, Any]:
    return {**message, "mac": _mac(key, message)}


def _is_sealed(key: str, message: Mapping[str, Any]) -> bool:
    said = str(message.get("mac", "")).encode(errors="replace")  # JSON may contain an unpaired surrogate
    return hmac.compare_digest(said, _mac(key, message).encode())


def _fingerprint(certificate: x509.Certificate) -> str:
    return hashlib.sha256(certificate.public_bytes(serialization.Encoding.DER)).hexdigest()[:32]


def _signed_by(leaf: x509.Certificate, authority: x509.Certificate) -> bool:
    try:
        leaf.verify_directly_issued_by(authority)
    except (ValueError, TypeError, InvalidSignature):
        return False
    return True
