"""Lets a cert-manager issuer act as a mesh's certificate authority, through CertificateRequest objects (ADR 230)."""
