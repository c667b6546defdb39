"""A replica's processes: startup, supervision, listeners and diagnostics."""
