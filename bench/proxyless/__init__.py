"""Proxyless gRPC compared with sidecars."""
