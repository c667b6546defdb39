"""The self-signed certificate of a single replica, which is written to the log before a backup.

Its proxies trust this certificate alone. If the disk is lost, `raftmesh restore` writes it to the new data directory,
and they reconnect by themselves. Replicas of a cluster have certificates of its CA instead, see
docs/operations/cluster.md.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from cp.pki.certificates.server_tls import existing_files, self_signed_files, write_pair
from cp.pki.certificates.x509 import Pair
from cp.runtime.settings.schema import Config
from mesh.documents.codec import decode_value
from mesh.records import SERVER_CERTIFICATE
from mesh.resource import ResourceKey
from raftstore.types import Record

_END = b"-----END CERTIFICATE-----\n"


def kept_certificate(config: Config) -> dict[str, Any] | None:
    """Return the document that keeps the certificate; None if the replica has none that is self-signed. Reads files."""
    files = self_signed_files(config)
    if config.raft.tls_dir or existing_files(config) != files:
        return None
    certificate, key = (path.read_bytes() for path in files)
    return SERVER_CERTIFICATE.document(
        (certificate + key).decode(), hashlib.sha256(certificate).hexdigest()[:16]
    )


def restore_certificate(records: Iterable[Record], data_dir: Path) -> Path | None:
    """Write the newest certificate among the records of a backup to a data directory. Returns its path, or None."""
    kept = [each for each in records if SERVER_CERTIFICATE.matches(each.key)]
    if not kept:
        return None
    newest = max(kept, key=lambda record: record.version)
    resource = decode_value(ResourceKey(*newest.key), newest.value, newest.version, 0, 0)
    certificate, end, key = (SERVER_CERTIFICATE.value_of(resource) or "").encode().partition(_END)
    cert_path = data_dir / "tls" / "server.pem"
    write_pair(cert_path, cert_path.with_suffix(".key"), Pair(certificate + end, key))
    return cert_path
