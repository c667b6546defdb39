"""Manage the control plane's certificates and keys: its own CAs, external CAs, and encryption at rest."""
