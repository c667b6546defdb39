"""The replica checks of `raftmesh doctor`."""
