"""The xDS resources of proxyless gRPC workloads."""
