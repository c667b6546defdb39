"""Crosses outages with workload kinds, credentials, and active features (docs/development/faults.md)."""
