"""Benchmarks of `raftmesh compose`."""
