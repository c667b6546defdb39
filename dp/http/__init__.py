"""Provides the runner's small HTTP client and server, for calls to Envoy and the control plane, probes and scrapes.

aiohttp would add 10 MB to each runner, and its import would delay each start.
"""
