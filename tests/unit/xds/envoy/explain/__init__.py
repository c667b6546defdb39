"""Tracing a value in Envoy's configuration to its policy."""
