"""The discovery of Prometheus targets."""
