"""Quarantine of the resources from which no proxy configuration can be derived (ADR 68)."""
