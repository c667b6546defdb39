"""Simulate a cluster's clock, network, disks and clients around real replica code, and check its invariants."""
