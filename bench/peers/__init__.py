"""Whole control planes side by side: raftmesh, a former build of it, and Kuma with PostgreSQL."""
