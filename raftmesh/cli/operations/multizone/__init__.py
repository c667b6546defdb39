"""Implement `raftmesh zone`, which names zones, joins them to Global, and manages their links and permissions."""
