"""`raftmesh inspect` and `raftmesh explain`."""
