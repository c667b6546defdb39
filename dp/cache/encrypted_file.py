"""A file that only this host can read: libsodium's secretstream (XChaCha20-Poly1305), in chunks.

    FORMAT, the stream's header, then for each chunk: its length (4 bytes), its ciphertext

The key is derived from a secret in a file and the ID of the machine (ADR 37).
"""

from __future__ import annotations

import contextlib
import hashlib
import hmac
import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import IO, Final

from nacl.bindings import crypto_secretstream as sodium
from nacl.exceptions import CryptoError

from dp.errors import BadInput
from dp.options import TOKEN_FILE_BYTES_MAX, read_limited
from raftstore.private_files import private_file, remove_unfinished

FORMAT: Final = b"raftmesh proxy cache 1\n"
MACHINE_ID: Final = Path("/etc/machine-id")
SECRET_BYTES: Final = 32
_FINAL: Final = sodium.crypto_secretstream_xchacha20poly1305_TAG_FINAL
_UNREADABLE: Final = "is damaged, or was written on another host or with another key"


def host_key(secret_path: Path) -> bytes:
    """The key for this host; a container without a machine ID is known by its name. Raises BadInput."""
    secret = read_limited(str(secret_path), TOKEN_FILE_BYTES_MAX, "--cache-key-file")
    if len(secret) < SECRET_BYTES:
        raise BadInput(f"--cache-key-file {secret_path}: must hold at least {SECRET_BYTES} random bytes")
    host = b""
    with contextlib.suppress(FileNotFoundError):
        host = MACHINE_ID.read_bytes().strip()
    return hmac.digest(secret, FORMAT + (host or os.uname().nodename.encode()), hashlib.sha256)


def create_secret(path: Path) -> Path:
    """Create a secret unless it exists. Returns its path. Raises OSError."""
    if not path.exists():
        with _replacing(path) as file:
            file.write(os.urandom(SECRET_BYTES))
    return path


def write(path: Path, key: bytes, chunks: Iterable[bytes]) -> None:
    """Replace the file. After a failure or a power loss it is the old one or the new one. Raises OSError."""
    state = sodium.crypto_secretstream_xchacha20poly1305_state()
    with _replacing(path) as file:

        def push(chunk: bytes, tag: int = 0) -> None:
            encrypted = sodium.crypto_secretstream_xchacha20poly1305_push(state, chunk, tag=tag)
            file.write(len(encrypted).to_bytes(4) + encrypted)

        file.write(FORMAT + sodium.crypto_secretstream_xchacha20poly1305_init_push(state, key))
        for chunk in chunks:
            push(chunk)
        push(b"", _FINAL)


def read(path: Path, key: bytes) -> Iterator[bytes]:
    """The chunks. Raises OSError; ValueError, at the latest after the last chunk, unless they are all as written."""
    state = sodium.crypto_secretstream_xchacha20poly1305_state()
    with open(path, "rb") as file, contextlib.suppress(CryptoError):
        if file.read(len(FORMAT)) != FORMAT:
            raise ValueError("is damaged, or has the format of another release")
        header = file.read(sodium.crypto_secretstream_xchacha20poly1305_HEADERBYTES)
        sodium.crypto_secretstream_xchacha20poly1305_init_pull(state, header, key)
        while (size := int.from_bytes(file.read(4))) <= os.fstat(file.fileno()).st_size - file.tell():
            chunk, tag = sodium.crypto_secretstream_xchacha20poly1305_pull(state, file.read(size))
            if tag == _FINAL:
                return
            yield chunk
    raise ValueError(_UNREADABLE)


def _replacing(path: Path) -> contextlib.AbstractContextManager[IO[bytes]]:
    remove_unfinished(path)
    return private_file(path)
