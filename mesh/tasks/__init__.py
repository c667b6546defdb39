"""Provides exponential back-off, token buckets and helpers that run asyncio tasks concurrently.

They are in `mesh` so that cp, kds, xds and dp can all import them.
"""
