"""The output of `raftmesh inspect` and `raftmesh top`."""
