"""Certificates and keys: CAs, external CAs, encryption at rest, and the controllers of identities and mTLS."""
