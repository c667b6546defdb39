"""The delta and state-of-the-world xDS protocols."""
