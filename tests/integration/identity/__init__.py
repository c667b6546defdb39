"""Mutual TLS with real Envoys: identities, trust domains, denials and revocations."""
