"""The Raft store's codec, settings and guarantees."""
