"""Reads a token file of the first format, so that an upgraded runner keeps its renewed token.

That format was libsodium's secretstream with one chunk: a header of 24 bytes, the chunk's length, and the chunk.
Source: https://doc.libsodium.org/secret-key_cryptography/secretstream, "Algorithm".
"""

from __future__ import annotations

import struct

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms
from cryptography.hazmat.primitives.poly1305 import Poly1305

FORMAT = b"raftmesh proxy cache 1\n"


def _chacha20(key: bytes, counter_and_nonce: bytes, data: bytes) -> bytes:
    return Cipher(algorithms.ChaCha20(key, counter_and_nonce), None).encryptor().update(data)


def read_first_chunk(content: bytes, key: bytes) -> bytes:
    """Return the first chunk of what follows FORMAT in a file. Raises ValueError unless it is as it was written."""
    header, chunk = content[:24], content[28 : 28 + int.from_bytes(content[24:28])]
    tag, ciphertext, mac = chunk[:1], chunk[1:-16], chunk[-16:]
    # HChaCha20 is the first and the last four words of a block, before the input is added to them.
    block = _chacha20(key, header[:16], bytes(64))
    words = zip(
        struct.unpack("<8I", block[:16] + block[48:]),
        struct.unpack("<8I", b"expand 32-byte k" + header[:16]),
        strict=True,
    )
    subkey = struct.pack("<8I", *((output - added) % 2**32 for output, added in words))
    stream = _chacha20(subkey, struct.pack("<II", 0, 1) + header[16:], bytes(128) + ciphertext)
    lengths = struct.pack("<QQ", 0, 64 + len(ciphertext))
    try:
        Poly1305.verify_tag(
            stream[:32], tag + stream[65:128] + ciphertext + bytes(len(ciphertext) % 16) + lengths, mac
        )
    except InvalidSignature:
        raise ValueError("is corrupt, or was written on another host or with a different key") from None
    return stream[128:]
