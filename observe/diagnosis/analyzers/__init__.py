"""The analyzers that need a control plane. Each module registers its own when it is imported."""
