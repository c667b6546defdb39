"""The proxy as a systemd service of a host."""
