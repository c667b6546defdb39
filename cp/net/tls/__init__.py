"""TLS for servers: handshakes within limits, and the reasons of those that fail."""

ALPN = ("http/1.1", "h2")
"""The protocols of a port that serves both HTTP and gRPC."""
