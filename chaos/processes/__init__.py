"""Inject process, clock, disk and network faults into real replicas, for tests/faults/test_replicas.py."""
