"""Terminate TLS for the control plane's servers, limit each client's handshakes, and tell it why one has failed."""

ALPN = ("http/1.1", "h2")
"""The ALPN protocols of a port that serves both HTTP and gRPC, in order of preference."""
