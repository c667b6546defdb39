"""The event-based KDS protocol between raftmesh control planes."""
