"""Pushing the control plane's metrics."""
