"""Crosses outages with the kind of workload, its credential, and the active features (docs/fault-matrix.md)."""
