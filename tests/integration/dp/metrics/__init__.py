"""The runner's metrics endpoint."""
