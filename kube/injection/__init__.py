"""Adds the sidecar to new pods (ADR 110), and says why a pod has none."""
