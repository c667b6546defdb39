"""The port settings."""
