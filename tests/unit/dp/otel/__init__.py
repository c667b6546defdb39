"""OpenTelemetry variables and export targets."""
