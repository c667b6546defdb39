"""Writing received resources to the log, and holding mass deletions."""
