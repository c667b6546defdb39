"""The actor, request id and timestamp of what the control plane writes on its own behalf."""

from __future__ import annotations

import secrets
import time

from mesh.documents.codec import rfc3339

ACTOR = "mesh-system:control-plane"
# The authors of copies from other clusters begin with one of these. A copy cannot be undone: it would be written again.
OTHER_CLUSTERS = ("mesh-system:global", "mesh-system:zone/", "mesh-system:zone-link")


def request_id() -> str:
    """Return a new request id. The store applies a transaction only once for each id."""
    return secrets.token_hex(12)


def wall_time() -> str:
    """Return the current system time in RFC 3339 format."""
    return rfc3339(int(time.time() * 1000))
