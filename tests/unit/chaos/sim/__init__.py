"""The Raft simulator."""
