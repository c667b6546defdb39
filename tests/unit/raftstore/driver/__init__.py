"""The driver that runs the store's procedures."""
