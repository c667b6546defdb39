"""Provide in-memory replacements of the disk and the store, and an xDS admission without checks, for tests."""
