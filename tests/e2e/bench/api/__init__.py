"""The HTTP API benchmark."""
