"""A worker's live view of the log: catching up, history and unreadable records."""
