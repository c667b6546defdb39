"""The rule that every kind and feature is tested under faults."""
