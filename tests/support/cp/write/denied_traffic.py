"""Documents and rigs that the tests of denied traffic share with others."""

from __future__ import annotations

MTLS = {"enabledBackend": "ca-1", "backends": [{"name": "ca-1", "type": "builtin"}]}
SHOP = {"type": "Mesh", "name": "shop", "mtls": MTLS}
