"""Provides the runner's small HTTP client and server, for calls to Envoy and the control plane, probes and scrapes."""
