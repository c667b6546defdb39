"""Implements the Kuma Discovery Service (KDS), so that a raftmesh zone or global control plane can work with Kuma.

It syncs resources in both directions, and carries Global's requests for a proxy's configuration and statistics.
"""
