"""mTLS: the certificates that proxies present, and the identities that they accept."""
