"""The analyzers that need only resources. Each module registers its own when it is imported."""
