"""The format in which the injector tells a sidecar which probes and hooks its pod declares (ADR 254).

    /8080/healthz?full=1#headers=DIGEST,DIGEST

A header may hold a credential, so only its digest is declared. Sidecars of 0.3.0 ignore the fragment.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

_FRAGMENT = "#headers="


def declaration(path: str, headers: Iterable[tuple[str, str]]) -> str:
    """Return the declaration of a probe, from its escaped path and the names and values of its headers."""
    digests = (_digest(name, value.encode()) for name, value in headers)
    return path.partition("#")[0] + _FRAGMENT + ",".join(digests)


def lists_headers(declared: str) -> bool:
    """Return whether a declaration restricts the headers. Those of an injector of 0.3.0 do not."""
    return _FRAGMENT in declared


def has_header(declared: str, name: str, value: bytes) -> bool:
    """Return whether a declaration lists a header with exactly this value."""
    return _digest(name, value) in declared.partition(_FRAGMENT)[2].split(",")


def _digest(name: str, value: bytes) -> str:
    return hashlib.sha256(name.lower().encode() + b":" + value.strip()).hexdigest()[:32]
