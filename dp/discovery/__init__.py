"""Polls the control plane for the addresses of its replicas, and passes them to the running Envoy (ADR 193)."""
