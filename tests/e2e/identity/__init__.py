"""Workload identities with SPIRE and with kuma-dp 3."""
