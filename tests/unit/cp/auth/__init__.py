"""Tokens, roles, revocations and access rules."""
