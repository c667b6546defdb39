"""The runner of a proxyless gRPC workload: it writes the files that gRPC reads, and relays xDS (ADR 132)."""
