"""Zones and Global together: synchronization, identities, restarts and cross-zone traffic."""
