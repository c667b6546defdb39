"""The proxy's runner: its lifecycle, Envoy, probes and control-plane requests."""
