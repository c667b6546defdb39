"""Backups, the store process and its wire format."""
