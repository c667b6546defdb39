"""The repository's own rules: architecture, documentation, dependencies, CI and stored schemas."""
