"""The Raft node and its engine."""
