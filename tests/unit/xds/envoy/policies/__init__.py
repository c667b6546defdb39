"""The Envoy configuration that each policy produces."""
