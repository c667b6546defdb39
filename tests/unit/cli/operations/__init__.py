"""`raftmesh generate`."""
