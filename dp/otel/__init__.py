"""OpenTelemetry collectors as the variables OTEL_* of this host describe them (ADR 35)."""
