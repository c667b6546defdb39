"""Compare the CPU time of a proxyless gRPC call with that of a call through two sidecars."""
