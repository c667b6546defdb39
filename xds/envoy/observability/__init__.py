"""Generate the Envoy resources for a proxy's admin interface, health checks, probes, metrics and telemetry export."""
