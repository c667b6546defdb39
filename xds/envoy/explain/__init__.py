"""Explain a proxy's Envoy configuration: find the resources, policies and commits that determine each value."""
