"""Incremental updates of the diagnosis, and sharing it between workers."""
