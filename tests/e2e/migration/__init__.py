"""Traffic during a migration from Kuma."""
