"""Kuma's own kumactl against raftmesh."""
