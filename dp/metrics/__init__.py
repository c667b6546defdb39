"""Collects, filters and merges the metrics of Envoy, the runner and the applications behind a proxy.

It serves the result to Prometheus, or pushes it to OpenTelemetry collectors.

The parser of prometheus-client is not used: it renames Envoy's counters to `…_total`, and gives up at the first
invalid line.
"""
