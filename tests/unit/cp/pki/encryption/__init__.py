"""Encryption at rest: envelopes, master keys and their rotation."""
