"""Log compaction and purging."""
