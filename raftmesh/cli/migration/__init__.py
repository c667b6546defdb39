"""Implement `raftmesh migrate kuma`, which copies a running Kuma's resources or takes over its control plane."""
