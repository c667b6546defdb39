"""Proxy runners as real processes: telemetry, scripts and control-plane outages."""
