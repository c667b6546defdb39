"""Provides exponential back-off, token buckets, concurrent asyncio tasks, and the release of free memory.

They are in `mesh` so that cp, kds, xds and dp can all import them.
"""
