"""A Mesh with mTLS, which denies traffic by default."""

from __future__ import annotations

MTLS = {"enabledBackend": "ca-1", "backends": [{"name": "ca-1", "type": "builtin"}]}
SHOP = {"type": "Mesh", "name": "shop", "mtls": MTLS}
