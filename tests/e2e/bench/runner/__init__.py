"""The benchmark of the sidecar's runner."""
