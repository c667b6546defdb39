"""The instance status that a runner reports."""
