"""The write-ahead log: format, group commit and crash recovery."""
