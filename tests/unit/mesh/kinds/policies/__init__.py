"""The validation of inbound, telemetry and other policies."""
