"""Proxyless gRPC applications in several languages."""
