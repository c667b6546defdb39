"""`raftmesh doctor` and its support bundle."""
