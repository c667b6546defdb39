"""Real replicas in network namespaces, with injected faults: tests/faults/test_replicas.py."""
