"""Snapshot transfer between replicas."""
