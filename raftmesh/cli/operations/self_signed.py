"""A self-signed certificate of a server or a client, for `raftmesh generate tls-certificate`."""

from __future__ import annotations

import argparse
import sys
import time
from pathlib import Path

from cp.pki.certificates.x509 import KeyType, self_signed
from raftmesh.cli.errors import CommandError
from raftstore.private_files import write_private

HOST_CHARS_MAX = 253
COMMON_NAME_CHARS_MAX = 64


def save_certificate(args: argparse.Namespace) -> int:
    hosts = [part for each in args.hostname for part in each.split(",") if part]
    if args.type == "server" and not hosts:
        raise CommandError("at least one hostname must be given")
    for host in hosts:
        _check(host)
    common = next((host for host in hosts if len(host) <= COMMON_NAME_CHARS_MAX), "raftmesh")
    key_type: KeyType = "rsa" if args.key_type == "rsa" else "ecdsa"
    pair = self_signed(common, hosts, time.time(), key_type=key_type, is_client=args.type == "client")
    _save(args.key_file, pair.key, 0o600)
    _save(args.cert_file, pair.certificate, 0o644)
    for what, path in (("Private key", args.key_file), ("Certificate", args.cert_file)):
        if path != "-":
            print(f"{what} saved in {path}")
    return 0


def _check(host: str) -> None:
    if not host.isascii() or len(host) > HOST_CHARS_MAX or any(c.isspace() for c in host):
        raise CommandError(f"--hostname {host[:60]!r}: must be a DNS name or an IP address")


def _save(path: str, content: bytes, mode: int) -> None:
    if path == "-":
        sys.stdout.write(content.decode())
        return
    try:
        write_private(Path(path), content, mode=mode)
    except OSError as error:
        raise CommandError(f"{path}: cannot write: {error.strerror}") from None
