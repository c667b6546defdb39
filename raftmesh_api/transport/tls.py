"""Verifies a control plane's certificate by the same rules on every version of Python."""

from __future__ import annotations

import ssl


def verifying_context(*, ca_pem: str | None = None, ca_file: str | None = None) -> ssl.SSLContext:
    """Return a client's context that trusts only these certificates; without any, the authorities of the system.

    Raises:
        OSError: The certificates cannot be loaded.
        TypeError: `ca_pem` is not ASCII.
    """
    context = ssl.create_default_context(cadata=ca_pem, cafile=ca_file)
    # With an operator's own certificate, a join token may have the server's chain without its root.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if ca_pem or ca_file:
        # Unlike Envoy, Python refuses a CA without key usage, as `openssl req` creates it.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
