"""Collects, filters and merges the metrics of Envoy, the runner and the applications behind a proxy.

It serves the result to Prometheus, or pushes it to OpenTelemetry collectors.
"""
