"""Learns the replicas of the control plane while the proxy runs, and passes them on to Envoy (ADR 193)."""
