"""The observability kinds: access logs, metrics, traces, insights, service profiles and silences."""
