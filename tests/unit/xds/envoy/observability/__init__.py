"""Envoy's configuration for health checks, probes and telemetry."""
