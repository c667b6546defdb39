"""The server from which Prometheus discovers its targets."""
