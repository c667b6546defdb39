"""The incremental computation engine."""
