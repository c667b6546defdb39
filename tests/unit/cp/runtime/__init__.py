"""Background tasks, queries between workers, shared services and the audit log."""
