"""Forwards a proxy's telemetry to OpenTelemetry collectors (ADR 35).

It combines the control plane's settings with the host's `OTEL_EXPORTER_OTLP_*` variables, whose values are never sent
to the control plane.
"""
