"""The runner's log pipe."""
