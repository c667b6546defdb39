"""TLS for servers: handshakes within limits, and the reasons of those that fail."""
