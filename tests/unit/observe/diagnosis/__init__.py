"""Expiring credentials and silenced problems."""
