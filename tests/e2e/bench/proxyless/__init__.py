"""The proxyless gRPC benchmark."""
