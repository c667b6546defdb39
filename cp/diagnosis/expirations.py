"""The list of certificates and tokens that expire, and of when an operator must act (ADR 61).

`doctor`, the web page and the metrics all show parts of it. The certificates of proxies are not listed: they are
renewed until their CA expires, and mesh/analysis/proxy_state.py reports one that is not.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import Literal, NamedTuple

from cryptography import x509

from cp.auth.tokens import of_proxies, read_revocations
from cp.diagnosis.worker import Worker
from cp.enrollment.problems import describe_join_token, join_tokens_in_use
from cp.pki.certificates.ca_backends import ReadFile
from cp.pki.certificates.issuer import backend_of_issuer
from cp.pki.certificates.server_tls import existing_files
from cp.pki.certificates.x509 import InvalidCa
from cp.runtime.settings.data_source_files import Unreadable
from cp.runtime.settings.schema import Config
from cp.zones.links import known_links
from mesh.analysis.diagnostic import Diagnostic, diagnostic
from mesh.kinds.mesh import MESH
from mesh.kinds.security.meshidentity import MESH_IDENTITY
from mesh.kinds.security.secrets import GLOBAL_SECRET
from mesh.proxies.credential import credential_in
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.reader import Reader
from raftstore.net.certificates import CA_CERT
from xds.model.identity.admin_tls import ADMIN_CA

# The shipped alerts have the same times.
CERTIFICATE_NOTICE_S = 30 * 86_400
TOKEN_NOTICE_S = 14 * 86_400
# A token is renewed with half of its lifetime left; with less than this share, its renewal has failed.
OVERDUE_SHARE = 0.25
_LAST_S = (
    253_402_214_400  # the end of the year 9999; the times of tokens and of other zones can be any number
)


class Expiration(NamedTuple):
    """The expiry of a certificate, CA or token.

    Attributes:
        type: The kind of the resource that has the credential, or "Replica" for a certificate file.
        name: The name of that resource, or the replica's ID.
        expires_s: The expiry time, in Unix seconds.
        notice_s: How many seconds before the expiry to start warning, or None for a revoked token.
        renews: Whether the token is renewed automatically.
        source: The certificate's file, the CA's backend name, or a description of the join token.
    """

    credential: Literal["certificate", "ca", "token"]
    type: str
    mesh: str
    name: str
    expires_s: float
    notice_s: float | None = CERTIFICATE_NOTICE_S
    renews: bool = False
    source: str = ""

    def is_announced(self, now_s: float) -> bool:
        return self.notice_s is not None and self.expires_s - now_s < self.notice_s

    def describe(self, now_s: float) -> str:
        """Return a phrase such as "expires in 20 days (2027-01-31 12:00 UTC)", as of the Unix time `now_s`."""
        left_s, end = self.expires_s - now_s, datetime.fromtimestamp(self.expires_s, UTC)
        units = ((86_400, "days"), (3600, "hours"), (60, "minutes"))
        size, unit = next((each for each in units if left_s >= 2 * each[0]), (1, "seconds"))
        state = "has expired" if left_s <= 0 else f"expires in {int(left_s // size)} {unit}"
        return f"{state} ({end:%Y-%m-%d %H:%M} UTC)"


def expirations(worker: Worker, reader: Reader) -> Iterator[Expiration]:
    """Yield the expiry of all CAs and tokens, and of this replica's certificate files. Unreadable ones are skipped."""
    for path in certificate_files(worker.config):
        with contextlib.suppress(OSError, ValueError):
            yield of_file(worker.config.raft.node_id, path, path.read_bytes())
    yield from of_resources(worker, reader)


def of_resources(worker: Worker, reader: Reader) -> Iterator[Expiration]:
    """Yield the expiry of the cluster-wide credentials: CAs, and the tokens for proxies, joining and zones."""
    yield from _of_cas(reader, worker.source_files.read)
    # Tokens are renewed without a quorum too, but that cannot be recorded.
    yield from (each for each in _of_proxies(reader) if not (each.renews and worker.live.stale_reason))
    yield from _of_join_tokens(reader)
    for link in known_links(worker.config, reader):
        if link.token_expires_s:  # a connected zone that renews may have a token for a minute
            notice_s = 0 if link.token_renews and link.connected else TOKEN_NOTICE_S
            yield Expiration(
                "token", "Zone", "", link.zone, _bounded(link.token_expires_s), notice_s, link.token_renews
            )


def diagnose_expirations(expirations: Iterable[Expiration], now_s: float) -> Iterator[Diagnostic]:
    """Yield a diagnostic for each CA or token that has expired or is about to, as of the Unix time `now_s`."""
    for expiration in expirations:
        if not expiration.is_announced(now_s):
            continue
        subject = (
            expiration.type,
            expiration.mesh,
            expiration.name,
            expiration.name if expiration.type == "Zone" else "",
        )
        state, is_over = expiration.describe(now_s), expiration.expires_s <= now_s
        if expiration.type == "GlobalSecret":
            yield diagnostic("admin-ca-expiring", subject, f"has a CA that {state}")
        elif expiration.credential == "ca":
            yield diagnostic(
                "authority-expired" if is_over else "authority-expiring", subject, f"has a CA that {state}"
            )
        elif expiration.type == "Mesh":
            yield diagnostic(
                "join-token-ending", subject, f"has a join token that {state}", expiration.source
            )
        else:
            why = "was not renewed" if expiration.renews else "is not renewed automatically"
            code = "token-expired" if is_over else "token-expiring"
            yield diagnostic(code, subject, f"has a token that {why}, and {state}")


# --- certificates ---------------------------------------------------------------------------


def certificate_files(config: Config) -> dict[Path, str]:
    """Map the path of each certificate file of a replica to the name of the setting that configures it."""
    https, dp_server, raft = config.api_server.https, config.dp_server, config.raft
    files: dict[Path, str] = {}
    if raft.tls_dir:
        files[Path(raft.tls_dir) / f"{raft.node_id}.pem"] = "raft.tlsDir"
        files[Path(raft.tls_dir) / CA_CERT] = "raft.tlsDir"
    servers = [("dpServer.tlsCertFile", dp_server.tls_cert_file, dp_server.tls_key_file)]
    if https.enabled:
        servers.append(("apiServer.https.tlsCertFile", https.tls_cert_file, https.tls_key_file))
    if config.mode == "global" and (kds := config.multizone.global_.kds).tls_enabled:
        servers.append(("multizone.global.kds.tlsCertFile", kds.tls_cert_file, kds.tls_key_file))
    for setting, cert, key in servers:
        if existing := existing_files(config, cert, key):
            files.setdefault(existing[0], setting)
    return files


def of_file(replica: str, path: Path, pem: bytes) -> Expiration:
    """Return the expiry of the first certificate in `pem`, read from `path`. Raise ValueError if it is invalid."""
    return Expiration("certificate", "Replica", "", replica, _end_s(pem), source=str(path))


def _of_cas(reader: Reader, read_file: ReadFile) -> Iterator[Expiration]:
    for owner in (*MESH.list(reader), *MESH_IDENTITY.list(reader)):
        with contextlib.suppress(InvalidCa, Unreadable, ValueError):
            if backend := backend_of_issuer(reader, f"{owner.mesh}/{owner.name}".lstrip("/"), read_file):
                mesh, end_s = owner.mesh or owner.name, _end_s(backend.pair.certificate)
                yield Expiration("ca", owner.kind, mesh, owner.name, end_s, source=backend.name)
    if admin := GLOBAL_SECRET.get(reader, "", ADMIN_CA):
        with contextlib.suppress(ValueError):
            yield Expiration("ca", *admin.key, _end_s(admin.spec.value()), source=ADMIN_CA)


def _end_s(pem: bytes) -> float:
    """Return the expiry of the first certificate in `pem`, in Unix seconds. Raise ValueError if it is invalid."""
    return x509.load_pem_x509_certificate(pem).not_valid_after_utc.timestamp()


# --- tokens ---------------------------------------------------------------------------------


def _of_proxies(reader: Reader) -> Iterator[Expiration]:
    revocations = cache(lambda mesh: read_revocations(reader, of_proxies(mesh)))
    for kind, insight_kind in INSIGHT_OF_KIND.items():
        for insight in reader.list(insight_kind):
            token = credential_in(insight)
            if token.expires is None:
                continue
            renews = token.renewed_for > 0
            notice_s = min(token.renewed_for * OVERDUE_SHARE, TOKEN_NOTICE_S) if renews else TOKEN_NOTICE_S
            subject = kind, insight.mesh, insight.name
            is_revoked = revocations(insight.mesh).covers(token.claims)
            yield Expiration(
                "token", *subject, _bounded(token.expires), None if is_revoked else notice_s, renews
            )


def _of_join_tokens(reader: Reader) -> Iterator[Expiration]:
    for token_id, uses in join_tokens_in_use(reader):
        if uses.count < uses.limit:
            notice_s = min((uses.expires_s - uses.issued_s) * OVERDUE_SHARE, TOKEN_NOTICE_S)
            source = describe_join_token(token_id, uses)
            yield Expiration(
                "token", "Mesh", uses.mesh, uses.mesh, _bounded(uses.expires_s), notice_s, source=source
            )


def _bounded(time_s: float) -> float:
    return min(time_s, _LAST_S) if time_s > 0 else 0
