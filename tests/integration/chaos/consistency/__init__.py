"""A trial run of the store's client workload."""
