"""Determine the mTLS identities that proxies present, and the identities and server names that they accept."""
