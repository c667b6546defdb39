"""The cost of counting traffic, and of diagnosing it."""
