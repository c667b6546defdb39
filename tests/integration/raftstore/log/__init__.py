"""The data directory, its supported formats, and disk access."""
