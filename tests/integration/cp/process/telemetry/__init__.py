"""The export of the control plane's own telemetry."""
